//! Secrets in every place of a scenario.

use cleave_protocol::api::load_requests::{RequestLine, scenario_for};
use cleave_protocol::url::encode;

use super::*;

const SCENARIO: &str = r#"
headers = { Authorization = "Bearer {token}", X-Tenant = "SECRET-1", Accept = "text/html" }
[[setup]]
method = "POST"
path = "/login?code=SECRET-2"
json = { u = "SECRET-3", p = "{word}", n = 777001 }
capture = { token = { json = "/data/token" } }
[variables]
word = { values = ["SECRET-4"] }
accessToken = { values = ["SECRET-5"] }
in_form = { values = ["SECRET-6"] }
in_query = { values = ["SECRET-7"] }
in_header = { values = ["SECRET-8"] }
in_text = { values = ["SECRET-9"] }
typed = { values = [777002] }
marked = { values = ["SECRET-10"], secret = true }
colour = { values = ["green"] }
[[operations]]
name = "pay"
steps = [
  { method = "POST", path = "/a?page=2&api_key=SECRET-11&token={in_query}", form = { user = "ann", password = "x{in_form}" } },
  { path = "/{marked}", headers = { Cookie = "a={in_header}" }, json = { c = "{colour}", a = [{ pin = "{typed:number}" }] } },
  { path = "/b", json = '{"password": "SECRET-12"}', check = { "/user/password" = "SECRET-13" } },
  { path = "/b", json = '{"a": {"password": "{in_text}"}}' },
  { path = "/c", json = { query = 'login(password: "SECRET-14")' } },
  { path = "/d", body = "<p>SECRET-15</p>" },
  { method = "POST", path = "/e", multipart = { secret = ["SECRET-16"] } },
]
"#;

#[test]
fn shop_has_no_secrets() {
    let redacted = redact(include_str!("../../../scenarios/shop.toml"));
    assert_eq!(redacted.names, Vec::<String>::new());
    assert!(redacted.toml.contains("data-product"));
    assert_eq!(redact(&redacted.toml), redacted);
}

#[test]
fn secrets_are_replaced_wherever_they_are() {
    Scenario::parse(SCENARIO).unwrap();
    let text = redact(SCENARIO).toml;
    assert!(!text.contains("SECRET") && !text.contains("77700"), "{text}");
    for kept in [
        "text/html",
        "Bearer {token}",
        "/data/token",
        "page=2",
        "token={in_query}",
        "ann",
        "green",
    ] {
        assert!(text.contains(kept), "{kept}: {text}");
    }
}

#[test]
fn form_without_values_has_none_under_any_name() {
    let file = r#"
        headers = { Referer = "/a?b=SEK" }
        variables.word = { values = ["SEK", 4711] }
        variables.id.discover = { path = "/list?appid=SEK", attribute = "data-id" }
        [[operations]]
        name = "all"
        steps = [
          { path = "/a/{id};m=SEK?appid=SEK&SEK&w={word}&x=SEK{word}", contains = "SEK", check = { "/a" = 4711 } },
          { method = "POST", path = "/b", json = { passwort = "SEK", a = [{ b = 4711 }] } },
          { method = "POST", path = "/c", json = '{"a": "SEK"}' },
          { method = "POST", path = "/d", form = { a = "SEK" } },
          { method = "POST", path = "/e", multipart = { a = "SEK" } },
          { call = "users log-in", json = ["SEK", 4711] },
        ]
    "#;
    Scenario::parse(file).unwrap();

    let public = without_values(file);
    assert!(
        !public.toml.contains("SEK") && !public.toml.contains("4711"),
        "{public:?}"
    );
    for kept in ["/a/{id};m=", "w={word}", "passwort", "data-id", "users log-in"] {
        assert!(public.toml.contains(kept), "{kept}: {public:?}");
    }
    assert!(is_original(file, &public.toml), "{public:?}");
    assert_eq!(without_values(&public.toml), public);
}

#[test]
fn files_and_environment_need_the_original() {
    let scenario = r#"
        variables = { row = { csv = "a.csv" }, host = "env:HOST" }
        [[operations]]
        steps = [{ path = "/{env:ID}", body = { file = "b.bin" } }, { multipart = { c = { file = "c.png" } } }]
    "#;
    assert_eq!(
        redact(scenario).names,
        ["a.csv", "b.bin", "c.png", "env:HOST", "env:ID"]
    );
}

#[test]
fn original_may_differ_only_in_replaced_values() {
    let stored = redact(SCENARIO).toml;
    assert!(is_original(&SCENARIO.replace("SECRET", "other"), &stored));
    // An earlier version has replaced fewer values.
    assert!(is_original(SCENARIO, &SCENARIO.replace("SECRET-11", REDACTED)));
    for (old, new) in [("page=2", "page=3"), ("green", "red"), ("SECRET-11", "1&more=2")] {
        assert!(!is_original(&SCENARIO.replace(old, new), &stored), "{new}");
    }
}

#[test]
fn responses_hide_what_they_repeat() {
    let scenario = Scenario::parse(SCENARIO).unwrap();
    let value = |variable: &scenario::Variable| scenario::Value::text(format!("<{}/\">", variable.name));
    let values: Vec<_> = scenario.variables.iter().map(value).collect();
    let secrets = Secrets::of(&scenario);
    let hidden = secrets.hide(
        r#"<token/"> <word/\"> %3Cmarked%2F%22%3E SECRET-3 <colour/">"#,
        &values,
    );
    assert_eq!(
        hidden,
        r#"[redacted] [redacted] [redacted] [redacted] <colour/">"#
    );
    let [a, b] = ["a", "b"].map(|end| secrets.hide(&format!("set-cookie: id=0123456789abcde{end}"), &[]));
    assert!(a != b && !a.contains("01234"), "{a}");
    assert_eq!(
        secrets.hide_in_path("/a?key=1&page=2"),
        "/a?key=[redacted]&page=[redacted]"
    );
}

#[test]
fn token_in_a_query_is_a_secret_under_any_name() {
    let stored = redact("path = '/back?code=9f8e7d6c5b4a39281706f5e4d3c2b1a0&page=2'").toml;
    assert!(stored.contains("/back?code=[redacted]&page=2"), "{stored}");
}

#[test]
fn names_are_read_word_by_word() {
    for name in ["Set-Cookie", "api_key", "csrfToken", "PASSWORD", "x-auth"] {
        assert!(is_secret_name(name), "{name}");
    }
    for name in ["author", "monkey", "tokenize", "card_number", ""] {
        assert!(!is_secret_name(name), "{name}");
    }
}

#[test]
fn json_has_no_value_below_a_secret_name() {
    let json = r#"{"tokens":{"access":"a","refresh":["b",7]},"user":{"pin":1,"name":"Ada"},"id":3}"#;
    let expected = r#"{"tokens":{"access":"*","refresh":["*","*"]},"user":{"pin":"*","name":"Ada"},"id":3}"#;
    assert_eq!(hide_in_json(json), expected.replace('*', REDACTED));
}

#[test]
fn each_value_of_secret_json_text_is_a_secret() {
    let (_, found) = Found::search("[[setup]]\njson = '{\"login\":\"{user}\",\"kennwort\":\"hunter22x\"}'");
    assert!(found.literals.contains("hunter22x"), "{found:?}");
}

#[test]
fn page_after_a_login_stays_readable() {
    let (_, found) = Found::search("[[setup]]\nform = { next = '/admin/', csrfmiddlewaretoken = '/abcdef' }");
    assert_eq!(Vec::from_iter(found.literals), ["/abcdef"]);
}

#[test]
fn proposals_and_plans_hide_the_same_parameters() {
    for name in "code session sid sig session_id sessionId SID PHPSESSID jsessionid".split(' ') {
        let path = format!("/a?side=1&zip_code=2&design=2&{name}=SECRET");
        let hidden = path.replace("SECRET", REDACTED);
        assert_eq!(without_secret_parameters(&path, false).unwrap(), hidden);

        let file = format!("[[operations]]\nsteps = [{{ path = '{path}' }}]");
        let stored = redact(&file).toml;
        assert!(stored.contains(&hidden), "{stored}");
        assert!(is_original(&file, &stored), "{stored}");
    }
}

#[test]
fn secret_of_a_url_is_hidden_in_each_place_and_encoding() {
    let urls = [
        "postgres://u:hunter2@db/x",
        "postgres://u:hunter2@db/x?ssl=1",
        "/a?token=hunter2",
        "/a?n=1&sid=hunter2",
        "/a?code=hunter2",
        "/a;password=hunter2",
        "/a;jsessionid=hunter2/b",
        "/a?user%5Bpin%5D=hunter2",
    ];
    let places = [
        "GET /cb?to=*",
        "GET /cb?n=1;to=*",
        "GET /cb?*",
        "GET /cb;to=*",
        "GET /cb;n=1/*",
        "GET /cb/*",
        r#"POST /cb {"to":"*"}"#,
    ];

    for url in urls {
        for written in [url.to_owned(), encode(url), encode(&encode(url))] {
            for place in places {
                let line: RequestLine = place.replace('*', &written).parse().unwrap();
                let file = scenario_for(std::slice::from_ref(&line));
                let stored = redact(&file).toml;
                assert!(is_original(&file, &stored), "{line}: {stored}");

                let scenario = Scenario::parse(&file).unwrap();
                let label = &scenario.operations[0].steps[0].label;
                let others = match &line {
                    RequestLine::Send { body, .. } => without_secret_values(&body.to_string()),
                    RequestLine::Get(path) => {
                        let remembered = without_secret_parameters(path, false).unwrap_or_default();
                        remembered + &Secrets::of(&scenario).hide_in_path(path)
                    }
                    RequestLine::Call { .. } => unreachable!("each place has a path"),
                };
                let shown = format!("{stored} {label} {others}");
                assert!(!shown.contains("hunter2"), "{line}: {shown}");
            }
        }
    }
}

#[test]
fn url_without_a_secret_stays_readable() {
    for path in [
        "/cb?next=%2Fa%3Fpage%3D2&debug",
        "/cb?to=https://example.com/@ann&mail=ann%40example.com",
        "/cars;colour=red/{id}?",
    ] {
        assert_eq!(
            redact(&format!("path = '{path}'")).names,
            Vec::<String>::new(),
            "{path}"
        );
    }
}
