//! Every route of the API that can change something is used during a comparison.

use cleave_protocol::api::deployment::WasmForm;
use cleave_protocol::api::endpoint::Route;
use cleave_protocol::api::endpoints::{self, ROUTES};
use serde_json::{Value, json};

use super::{TestLease, new_version};
use crate::call_measurements::PUBLIC_CATALOG;
use crate::support::{Home, Req, wait_for};

/// A request on each line, in an order in which each is possible. After `=>` follows the cause with which the comparison
/// ends, or one of these words:
///
/// - `harmless`: the request succeeds, and the node serves as before.
/// - `counted`: the same, and it is one request of other traffic.
/// - `refused`: the same, but the request fails, because this node has no cluster, labs, users or such an object.
const REQUESTS: &str = r#"
    PUT /placement {"mode":"groups","groups":[["ad"]]} => the placement was changed
    PUT /placement {"mode":"groups","groups":[["nobody"]]} => refused
    PATCH /placement {"replicas":{"ad":1}} => the number of replicas was changed
    POST /nodes/ad/drain {} => node `ad` was drained
    POST /nodes/ad/kill {} => node `ad` was killed
    PUT /placement {"mode":"together"} => the placement was changed
    PUT /handlers/ad a => a new version of `ad` was deployed
    PATCH /handlers c => a new version of `ad` was deployed
    POST /handlers/ad/restart {} => `ad` was restarted
    POST /handlers/ad/stop {} => `ad` was stopped
    POST /handlers/ad/start {} => `ad` was started
    PUT /canaries/ad?share=0.1 b => a canary of `ad` was started
    PATCH /canaries/ad {"share":0.5} => PATCH /api/v1/canaries/ad
    POST /canaries/ad/rollback {} => the canary of `ad` was ended
    PUT /canaries/ad?share=0.1 b => a canary of `ad` was started
    POST /canaries/ad/promote {} => a new version of `ad` was deployed
    PUT /faults/ad {"delay_ms":1,"expires_in_ms":600000} => a fault was injected into `ad`
    DELETE /faults/ad - => a fault of `ad` was ended
    POST /faults {"items":[{"handler":"ad","fault":{"delay_ms":1,"expires_in_ms":600000}}]} => injected into `ad`
    DELETE /faults - => all faults were ended
    POST /faults/ad/kill {} => `ad` was killed
    DELETE /handlers/ad - => `ad` was removed
    PUT /policies {"shedding":false} => the policies were changed
    PUT /policies/edge {"edge":"frontend -> currency","breaker":{}} => the policy of an edge was changed
    PUT /policies/route {"route":"/","rate_limit":{"calls":999,"period_ms":1000,"burst":999}} => a rate limit
    POST /queues/checkout.email/consumers {"stop_when_empty":true} => /consumers
    DELETE /queues/checkout.email/consumers/99 - => refused
    PUT /edges/delivery {"edge":"checkout -> email","via":"call"} => the delivery of an edge was changed
    POST /call/currency/supported-currencies {} => counted
    POST /call/shop:currency/currency/supported-currencies {} => counted
    POST /handlers/currency/parts {} => refused
    POST /handlers/currency/runs {} => refused
    POST /call-measurements {"protocol":"json","interface":"shop:catalog/catalog","function":"list-products"} => /call-
    POST /queues/notes/messages {"text":"a"} => counted
    POST /topics/news/messages {"text":"a"} => counted
    PUT /queues/notes/paused {"paused":true} => queue `notes` was paused
    PATCH /queues/notes/messages/1 {"priority":2} => /messages/1
    POST /queues/notes/messages/count {"all":true} => harmless
    POST /queues/notes/messages/select {"all":true} => harmless
    POST /queues/notes/messages/retry {"all":true} => /messages/retry
    POST /queues/notes/messages/delete {"all":true} => /messages/delete
    POST /queues/reader/replay "earliest" => /reader/replay
    POST /queues/notes/move {"to":"nowhere"} => refused
    POST /map/layout {"width":1000,"box_width":200,"boxes":[{"name":"a"}],"lines":[]} => harmless
    POST /predictions {} => harmless
    POST /traces/import [{"traceId":"00000000000000a1","id":"00000000000000a1","timestamp":1,"duration":1}] => /import
    POST /doctor {} => /doctor
    POST /stores/accept-loss {"store":"blobs"} => refused
    POST /load-tests {"rate_per_s":20,"duration_s":1,"more_options":{"no-save":"","warmup":"120s"}} => harmless
    POST /load-tests/call-tokens {"owner":"currency","function":"supported-currencies"} => harmless
    POST /load-tests/secrets {"text":"/cart"} => harmless
    DELETE /load-tests - => harmless
    DELETE /load-runs/999999 - => refused
    POST /experiments {"kind":"comparison","title":"second"} => refused
    PATCH /experiments/other {"progress":""} => refused
    PUT /experiments/other/overlay {} => refused
    DELETE /experiments/other - => refused
    PUT /lessons/tour {"expires_in_ms":90000} => harmless
    POST /lessons/tour/changes {"place":{"mode":"together"}} => the tour or a lab changed the node
    DELETE /lessons/tour - => the changes of the tour or a lab ended
    DELETE /lessons/tour - => refused
    PUT /labs/raft - => refused
    DELETE /labs/raft - => refused
    DELETE /machines/b - => refused
    PUT /machines/b/draining {"draining":true} => refused
    POST /machine-tokens {} => refused
    DELETE /machine-tokens/other - => refused
    POST /tokens {"name":"other","role":"view"} => harmless
    DELETE /tokens/other - => refused
"#;

fn is_of(route: &Route, method: &str, path: &str) -> bool {
    let [patterns, segments] = [route.path, path].map(|path| Vec::from_iter(path.split('/')));
    let fits = |(pattern, segment): (&&str, &&str)| pattern.starts_with('{') || pattern == segment;
    route.method == method && patterns.len() == segments.len() && patterns.iter().zip(&segments).all(fits)
}

/// Returns all that decides how the node serves a request.
fn settings(home: &Home) -> Value {
    let versions = Vec::from_iter(home.handlers().into_iter().map(|handler| handler.version));
    let faults = home.api.fetch(&endpoints::FAULTS).items.len();
    json!([
        home.placement().generation,
        home.api.fetch(&endpoints::POLICIES),
        versions,
        faults
    ])
}

/// Sends a request during a comparison. Returns the cause of its end, or one of the three words.
fn effect_of(home: &Home, request: Req, may_end: bool) -> String {
    wait_for("all processes", || {
        home.placement().settled.then_some(()).ok_or_else(String::new)
    });
    let lease = TestLease::begin(home);
    let requests = || home.api.fetch(&endpoints::STATUS).requests.expect("a count");
    let before = (settings(home), requests());

    let response = std::thread::scope(|scope| {
        let sending = scope.spawn(|| home.api.send(request));
        lease.wait_until("the response", || sending.is_finished());
        sending.join().expect("the node responds")
    });
    if may_end && response.status.is_success() {
        lease.wait_until("the end of the comparison", || lease.renew().has_ended);
    }

    let effect = match lease.renew().changes.pop() {
        Some(cause) => cause.text,
        None if settings(home) != before.0 => "changed silently".to_owned(),
        None if response.status.is_client_error() => format!("refused: {}", response.text()),
        None if requests() == before.1 + 1 => "counted".to_owned(),
        None => "harmless".to_owned(),
    };
    lease.end();
    effect
}

#[test]
fn each_changing_route_is_harmless_or_named() {
    let home = Home::shop()
        .more_rules(PUBLIC_CATALOG)
        .more_rules("[queue.reader]\ntopic = 'news'")
        .start();
    let mut unused = Vec::from_iter(ROUTES.iter().filter(|route| route.method != "GET"));
    let mut wrong = Vec::new();

    for line in REQUESTS.trim().lines() {
        let (request, expected) = line.trim().split_once(" => ").unwrap();
        let [method, path, body] = Vec::from_iter(request.splitn(3, ' ')).try_into().unwrap();
        let path = format!("/api/v1{path}");
        unused.retain(|route| !is_of(route, method, &path));

        let request = Req::new(method.parse().unwrap(), &path);
        let request = match body.as_bytes() {
            b"-" => request,
            [version] if method == "PATCH" => {
                let form = WasmForm::new(7);
                let body = form.encode(&[("ad".parse().unwrap(), new_version("ad", *version))]);
                request.body(&form.content_type(), body)
            }
            [version] => request.body("application/wasm", new_version("ad", *version)),
            json => request.body("application/json", json),
        };
        let effect = effect_of(
            &home,
            request,
            !["harmless", "counted", "refused"].contains(&expected),
        );
        if !effect.contains(expected) || effect.starts_with("refused") != (expected == "refused") {
            wrong.push(format!("{line}, but {effect}"));
        }
    }
    assert!(
        wrong.is_empty() && unused.is_empty(),
        "{wrong:#?}, unused: {unused:#?}"
    );
}
