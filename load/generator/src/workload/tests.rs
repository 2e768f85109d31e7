//! Scenarios against a server that records its requests.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cleave_load_model::scenario::Inputs;
use cleave_load_model::schedule::Arrivals;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tokio::task::JoinSet;

use super::*;
use crate::open_loop::{self, OpenLoopPlan};
use crate::progress::Sink;

struct NoMeter;

impl crate::meter::Meter for NoMeter {
    type Reading = ();

    async fn read(&mut self) {}

    async fn read_at_end(&mut self) {}
}

struct Files;

impl Inputs for Files {
    fn bytes(&self, _: &str) -> Result<Vec<u8>, cleave_protocol::InvalidInput> {
        Ok([0xff, 0, b'{'].repeat(100_000))
    }

    fn text(&self, _: &str) -> Result<String, cleave_protocol::InvalidInput> {
        Ok("user;password;age\nann;a\"1;30\nbo;b2;41\ncy;c3;52\n".to_owned())
    }

    fn environment(&self, name: &str) -> Result<String, cleave_protocol::InvalidInput> {
        Ok(format!("value of {name}"))
    }
}

/// A server whose `/login` returns a token for the user, and whose `/busy` sheds. Other paths return the body of the request.
struct Api {
    work: Arc<Workload>,
    requests: Arc<Mutex<Vec<Request<Bytes>>>>,
    _tasks: JoinSet<()>,
}

async fn respond(
    request: Request<Incoming>,
    log: &Mutex<Vec<Request<Bytes>>>,
) -> http::Result<http::Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let mut body = body.collect().await.unwrap().to_bytes();
    let is_login = head.uri.path() == "/login";
    let status = if head.uri.path().starts_with("/busy") { 503 } else { 200 };
    log.lock().push(Request::from_parts(head, body.clone()));
    let mut response = http::Response::builder()
        .status(status)
        .header("location", "https://other.example/items/17?a=b");
    if is_login {
        let user = serde_json::from_slice::<Json>(&body).unwrap()["user"].clone();
        let user = user.as_str().unwrap();
        body = json!({ "data": { "token": format!("token-of-{user}") } })
            .to_string()
            .into();
        response = response.header("set-cookie", format!("user={user}"));
        response = response.status(if user == "nobody" { 401 } else { 200 });
    }
    response.body(Full::new(body))
}

impl Api {
    async fn start(scenario: &str) -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let target = Target::resolve(&format!("http://{}", listener.local_addr().unwrap()))
            .await
            .unwrap();
        let requests = Arc::<Mutex<Vec<_>>>::default();
        let mut tasks = JoinSet::new();
        let log = Arc::clone(&requests);
        tasks.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let log = Arc::clone(&log);
                connections.spawn(async move {
                    let service = hyper::service::service_fn(|request| respond(request, &log));
                    let server = hyper::server::conn::http1::Builder::new();
                    server.serve_connection(TokioIo::new(stream), service).await.ok();
                });
            }
        });
        let scenario = Scenario::parse_with(scenario, &Files).unwrap_or_else(|problems| panic!("{problems}"));
        let values = Arc::new(VariableValues::load(&scenario, &target).await.unwrap());
        let work = Arc::new(Workload {
            target,
            scenario: Arc::new(scenario),
            values,
        });
        Self {
            work,
            requests,
            _tasks: tasks,
        }
    }

    /// Performs the first operation as user 0.
    async fn perform(&self, draw: u64) -> Result<(), String> {
        let arrival = Arrival {
            index: 0,
            at_ns: 0,
            operation: 0,
            draw,
        };
        let mut samples = Vec::new();
        self.work
            .perform(&mut Session::new(0), &arrival, Instant::now(), &mut samples)
            .await;
        samples
            .pop()
            .unwrap()
            .outcome
            .map_err(|failure| failure.to_string())
    }

    fn take(&self) -> Vec<Request<Bytes>> {
        std::mem::take(&mut self.requests.lock())
    }
}

fn operation(steps: &str) -> String {
    format!("\n[[operations]]\nname = \"try\"\nsteps = [{steps}]\n")
}

fn body(request: &Request<Bytes>) -> Json {
    serde_json::from_slice(request.body()).unwrap()
}

#[tokio::test]
async fn rows_in_order_are_used_one_after_the_other() {
    let variables =
        "variables = { row = { csv = 'a.csv', in_order = true }, n = { values = [1, 2], in_order = true } }";
    let steps = "{ path = '/{row.User}/{n}' }, { path = '/', json = '\"{row.AGE:number}\"' }";
    let api = Api::start(&format!("{variables}{}", operation(steps))).await;
    for (path, age) in [("/ann/1", 30), ("/bo/2", 41), ("/cy/1", 52), ("/ann/2", 30)] {
        api.perform(7).await.unwrap();
        let requests = api.take();
        assert_eq!((requests[0].uri().path(), body(&requests[1])), (path, json!(age)));
    }
}

#[tokio::test]
async fn retry_sends_the_same_values() {
    let top = "retries = 1\nvariables = { row = { csv = 'a.csv', in_order = true } }";
    let api = Api::start(&format!("{top}{}", operation("{ path = '/busy/{row.user}' }"))).await;
    for path in ["/busy/ann", "/busy/bo"] {
        api.perform(7).await.unwrap_err();
        let paths = Vec::from_iter(api.take().iter().map(|request| request.uri().to_string()));
        assert_eq!(paths, [path; 2]);
    }
}

#[tokio::test]
async fn user_keeps_the_whole_row_of_its_setup() {
    let setup = "variables = { row = { csv = 'a.csv' } }\nsetup = [{ path = '/{row.user}' }]";
    let api = Api::start(&format!("{setup}{}", operation("{ path = '/{row.age}' }"))).await;
    api.work.set_up_first_user().await.unwrap();
    for draw in 0..10 {
        api.perform(draw).await.unwrap();
        assert_eq!(api.take().pop().unwrap().uri().path(), "/30");
    }
}

#[tokio::test]
async fn pause_is_no_part_of_a_time() {
    let api = Api::start(&operation(
        "{ path = '/' }, { path = '/', pause = ['20ms', '40ms'] }",
    ))
    .await;
    let arrival = Arrival {
        index: 0,
        at_ns: 0,
        operation: 0,
        draw: 1,
    };
    let start = Instant::now();
    let mut samples = Vec::new();
    api.work
        .perform(&mut Session::new(0), &arrival, start, &mut samples)
        .await;
    let pause = samples[1].intended - samples[0].end;
    assert!(pause >= Duration::from_millis(20), "{pause:?}");
    let mut recorder = crate::recorder::Recorder::new(1);
    recorder.record_operation(&samples);
    let duration = &recorder.operations[0].duration;
    let waited = crate::recorder::nanos(samples[1].end - start - pause);
    assert!(duration.equivalent(duration.max(), waited));
    // 100 requests are 50 operations, of which each holds its user for up to 40 ms.
    assert_eq!(api.work.scenario.pausing_users(100.0), 2);
}

#[tokio::test]
async fn json_has_the_types_of_its_variables() {
    let variables = r#"variables = { n = { counter = 5 }, r = { random = [-1, 1] }, id = { uuid = true }, key = "env:KEY", row = { csv = "a.csv" }, v = { values = [2.5] } }"#;
    let steps = r#"
        { method = "PURGE", path = "/", json = { n = "{n}", s = "{n:string}", t = "{{#{n}}}", r = "{r}", id = "{id}", key = "{key}", v = ["{v}", true], row = ["{row.password}", "{row.age:number}"] } },
        { path = "/", json = '{"n": "{n}", "none": null, "env": "{env:X}"}' }"#;
    let api = Api::start(&format!("{variables}{}", operation(steps))).await;
    let mut ids = BTreeSet::new();
    let mut randoms = BTreeSet::new();
    let mut rows = BTreeSet::new();
    let uuid =
        regex::Regex::new("^[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$").unwrap();
    for n in 5..45 {
        api.perform(n / 2 * 100).await.unwrap();
        let requests = api.take();
        assert_eq!(requests[0].method(), "PURGE");
        assert_eq!(requests[0].headers()["content-type"], "application/json");
        let mut first = body(&requests[0]);
        let [id, random, row] =
            ["id", "r", "row"].map(|key| first.as_object_mut().unwrap().remove(key).unwrap());
        let expected = json!({ "n": n, "s": n.to_string(), "t": format!("{{#{n}}}"), "key": "value of KEY", "v": [2.5, true] });
        assert_eq!(first, expected);
        assert_eq!(
            body(&requests[1]),
            json!({ "n": n, "none": null, "env": "value of X" })
        );
        assert!(
            uuid.is_match(id.as_str().unwrap()) && ids.insert(id.to_string()),
            "{id}"
        );
        randoms.insert(random.as_i64().unwrap());
        rows.insert(row.to_string());
    }
    assert_eq!(Vec::from_iter(randoms), [-1, 0, 1]);
    assert_eq!(
        Vec::from_iter(rows),
        [r#"["a\"1",30]"#, r#"["b2",41]"#, r#"["c3",52]"#]
    );
}

/// Stored runs are repeated with their seed, so the choice must never change.
#[tokio::test]
async fn draw_and_position_of_a_variable_select_its_value() {
    let variables =
        r#"variables = { b = { values = ["0", "1", "2", "3", "4"] }, a = { values = ["0", "1", "2"] } }"#;
    let steps = r#"{ method = "POST", path = "/{b}/{session}", form = { z = "{a} é", y = "" } }"#;
    let api = Api::start(&format!("{variables}{}", operation(steps))).await;
    for draw in 0..20 {
        api.perform(draw).await.unwrap();
        let [a, b] = [(0, 3), (1, 5)].map(|(salt, count)| splitmix64(draw, salt) % count);
        let request = api.take().remove(0);
        assert_eq!(request.uri().to_string(), format!("/{b}/0"));
        assert_eq!(*request.body(), format!("y=&z={a}+%C3%A9"));
        assert_eq!(
            request.headers()["content-type"],
            "application/x-www-form-urlencoded"
        );
    }
}

#[tokio::test]
async fn later_steps_use_captured_values() {
    let steps = r#"
        { path = "/", json = { "a/b" = [0, { id = 7, name = "x \"y\"", tags = ["t"] }] }, capture = { id = { json = "/a~1b/1/id" }, name = { json = "/a~1b/1/name" }, tags = { json = "/a~1b/1/tags" }, next = { header = "Location" }, item = { header = "location", regex = '/items/(\d+)' }, word = { regex = 't[a-z]+s' } } },
        { path = "{next}&n={name}", headers = { Host = "api.example", X-Item = "{item} {word}" }, json = ["{id}", "{name}", "{tags}", "{item:number}"], check = { "/0" = 7.0, "/1" = "{name}", "/2" = ["t"] } }"#;
    let api = Api::start(&operation(steps)).await;
    api.perform(0).await.unwrap();
    let second = api.take().remove(1);
    assert_eq!(second.uri(), "/items/17?a=b&n=x%20%22y%22");
    assert_eq!(Vec::from_iter(second.headers().get_all("host")), ["api.example"]);
    assert_eq!(second.headers()["x-item"], "17 tags");
    assert_eq!(body(&second), json!([7, "x \"y\"", ["t"], 17]));
}

#[tokio::test]
async fn failures_name_their_step() {
    for (keys, expected) in [
        (
            r#"check = { "/a" = "1" }"#,
            "check of `/a` failed in step 2 of `try` (GET /x)",
        ),
        (
            r#"check = { "/a/b" = 1 }"#,
            "check of `/a/b` failed in step 2 of `try` (GET /x)",
        ),
        (
            r#"capture = { c = { json = "/none" } }"#,
            "capture of `c` failed in step 2 of `try` (GET /x)",
        ),
        (
            r#"capture = { c = { header = "etag" } }"#,
            "capture of `c` failed in step 2",
        ),
        (
            r#"capture = { c = { regex = "z" } }"#,
            "capture of `c` failed in step 2",
        ),
        (
            r#"headers = { x = "{text}" }"#,
            "`text` in step 2 of `try` (GET /x) has a line break",
        ),
        (r#"status = 201, check = { "/a" = 2 }"#, "status 200"),
    ] {
        let steps = format!(
            r#"{{ path = "/", body = "a\nb", capture = {{ text = {{ regex = '(?s).+' }} }} }},
               {{ path = "/x?key=hidden", json = '{{"a": 1, "none": null}}', {keys} }}, {{ path = "/never" }}"#
        );
        let api = Api::start(&operation(&steps)).await;
        let failure = api.perform(0).await.unwrap_err();
        assert!(failure.starts_with(expected), "{failure}");
        assert!(api.take().iter().all(|request| request.uri() != "/never"));
    }
}

#[tokio::test]
async fn captures_are_decoded_and_fields_keep_their_order() {
    let steps = r#"{ method = "POST", path = "/", body = "a%2B b&amp;", capture = { a = { regex = '(x)|(a\S+)', decode = "percent" }, b = { regex = 'b.*', decode = "html" } } },
        { method = "POST", path = "/", headers = { Origin = "{target.origin}" }, form = [{ z = "{a}" }, { y = "{b}" }, { z = 1 }] }"#;
    let api = Api::start(&operation(steps)).await;
    api.perform(0).await.unwrap();
    let second = api.take().remove(1);
    assert_eq!(*second.body(), "z=a%2B&y=b%26&z=1");
    let host = second.headers()["host"].to_str().unwrap();
    assert_eq!(second.headers()["origin"], format!("http://{host}"));
}

#[tokio::test]
async fn files_are_sent_unchanged() {
    let steps = r#"{ method = "PUT", path = "/", body = { file = "a.pdf" } },
        { method = "POST", path = "/", multipart = { a = { file = "dir/c\"at.PNG" }, z = "user {session}" } }"#;
    let api = Api::start(&operation(steps)).await;
    api.perform(0).await.unwrap();
    let requests = api.take();
    let file = Files.bytes("").unwrap();
    assert!(*requests[0].body() == file && requests[0].headers()["content-type"] == "application/pdf");
    let media_type = requests[1].headers()["content-type"].to_str().unwrap();
    let boundary = media_type.strip_prefix("multipart/form-data; boundary=").unwrap();
    let part = format!("--{boundary}\r\nContent-Disposition: form-data; name=");
    let head = format!(
        "{part}\"z\"\r\n\r\nuser 0\r\n{part}\"a\"; filename=\"c%22at.PNG\"\r\nContent-Type: image/png\r\n\r\n"
    );
    assert!(
        *requests[1].body()
            == [
                head.as_bytes(),
                &file,
                format!("\r\n--{boundary}--\r\n").as_bytes()
            ]
            .concat()
    );
}

const LOGIN: &str = r#"
headers = { Authorization = "Bearer {token}", X-Request-Id = "{id}" }
setup = [{ method = "POST", path = "/login", json = { user = "{row.user}{session}" }, capture = { token = { json = "/data/token" } } }]
variables = { row = { csv = "a.csv" }, id = { counter = 0 } }
[[operations]]
name = "mine"
steps = [{ path = "/{row.user}{session}" }, { path = "/public", headers = { authorization = "" } }]
"#;

async fn run_block(api: &Api) -> anyhow::Result<u64> {
    let plan = OpenLoopPlan {
        work: Arc::clone(&api.work),
        seed: 7,
        arrivals: Arrivals::Constant,
        rate_per_s: 400.0,
        warmup: Duration::ZERO,
        duration: Duration::from_millis(200),
        peak: None,
        turns: None,
        journal: None,
        drain_max: None,
        users: 20,
        adds_users: false,
        threads: 2,
        label: String::new(),
    };
    let sink: Sink = Arc::new(|_| {});
    let outcome = open_loop::run(&plan, &mut NoMeter, &crate::stop::channel().1, &sink).await?;
    assert_eq!(outcome.recorder.failures, BTreeMap::new());
    Ok(outcome.recorder.requests)
}

#[tokio::test]
async fn each_user_logs_in_once_before_all_blocks() {
    let api = Api::start(LOGIN).await;
    let recorded = run_block(&api).await.unwrap() + run_block(&api).await.unwrap();
    let requests = api.take();
    let (logins, others) = requests.split_at(20);
    let users: BTreeSet<String> = logins
        .iter()
        .map(|login| body(login)["user"].to_string())
        .collect();
    let expected = (0..20).map(|user| format!("\"{}{user}\"", ["ann", "bo", "cy"][user % 3]));
    assert_eq!(users, expected.collect());
    assert!(
        logins
            .iter()
            .all(|login| !login.headers().contains_key("authorization"))
    );
    assert_eq!((others.len() as u64, recorded), (156, 156));
    let mut ids = BTreeSet::new();
    for request in others {
        let user = &request.uri().path()[1..];
        let headers = request.headers();
        if user == "public" {
            assert!(!headers.contains_key("authorization"));
        } else {
            assert_eq!(headers["authorization"], format!("Bearer token-of-{user}"));
            assert_eq!(headers["cookie"], format!("user={user}"));
            assert!(ids.insert(&headers["x-request-id"]));
        }
    }
}

#[tokio::test]
async fn failed_setup_ends_the_run_after_one_attempt() {
    let api = Api::start(&LOGIN.replace("user = \"{row.user}{session}\"", "user = \"nobody\"")).await;
    let error = run_block(&api).await.unwrap_err().to_string();
    assert!(
        error.contains("status 401 in step 1 of `setup` (POST /login)"),
        "{error}"
    );
    assert_eq!(api.take().len(), 1);
}

#[tokio::test]
async fn renewed_token_reaches_the_next_block() {
    let login = |user| {
        format!(
            r#"{{ path = "/login", json = {{ user = "{user}" }}, capture = {{ token = {{ json = "/data/token" }} }} }}"#
        )
    };
    let api = Api::start(&format!(
        "setup = [{}]{}",
        login("a"),
        operation(&login("{token}"))
    ))
    .await;
    api.work.set_up_first_user().await.unwrap();
    api.perform(0).await.unwrap();
    api.perform(0).await.unwrap();
    assert_eq!(body(&api.take()[2])["user"], "token-of-token-of-a");
}

#[test]
fn only_the_traced_share_of_the_requests_leaves_the_sampling_to_the_target() {
    let untraced = |share| Vec::from_iter((0..10_000).filter_map(|number| untraced_parent(number, share)));
    assert!(untraced(1.0).is_empty());

    // The standard deviation is 30.
    let parents = untraced(0.1);
    assert!((8_850..9_150).contains(&parents.len()), "{}", parents.len());
    assert!(parents[0] != parents[1] && parents[0].as_bytes().ends_with(b"-00"));
}
