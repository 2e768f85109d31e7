//! Recordings of browsers and shells, and the scenarios that they give.

use cleave_common::splitmix64::mix;
use cleave_common::test_seed;
use serde_json::{Value as Json, json};

use super::*;
use crate::scenario::{Inputs, Scenario};

mod logins;
mod round_trip;

struct AnyInput;

impl Inputs for AnyInput {
    fn bytes(&self, _: &str) -> Result<Vec<u8>, cleave_protocol::InvalidInput> {
        Ok(Vec::new())
    }

    fn text(&self, _: &str) -> Result<String, cleave_protocol::InvalidInput> {
        Ok(String::new())
    }

    fn environment(&self, _: &str) -> Result<String, cleave_protocol::InvalidInput> {
        Ok("1".to_owned())
    }
}

/// Converts a recording, and returns the result with its parsed text. That is a valid scenario without secrets.
#[track_caller]
fn converted(text: &str) -> (Converted, Json) {
    let converted = convert(text, "recorded", None).unwrap();
    let toml = &converted.toml;
    Scenario::parse_with(toml, &AnyInput).unwrap_or_else(|problems| panic!("{problems}\n{toml}"));
    assert!(!format!("{converted:?}").contains("SECRET-"), "{toml}");
    let parsed = toml::from_str(toml).unwrap();
    (converted, parsed)
}

fn pairs(pairs: &[(&str, &str)]) -> Json {
    pairs
        .iter()
        .map(|(name, value)| json!({ "name": name, "value": value }))
        .collect()
}

/// Returns an entry of a HAR file. `request` is the method and the URL.
fn entry(request: &str, headers: &[(&str, &str)], body: Json, status: u16, answer: &str) -> Json {
    let (method, url) = request.split_once(' ').unwrap();
    let media_type = if answer.starts_with('<') { "text/html" } else { "application/json" };
    json!({
        "request": { "method": method, "url": url, "headers": pairs(headers), "postData": body },
        "response": { "status": status, "headers": [], "content": { "mimeType": media_type, "text": answer } },
    })
}

fn json_body(body: Json) -> Json {
    json!({ "mimeType": "application/json", "text": body.to_string() })
}

fn har(entries: &[Json]) -> String {
    format!("{:#}", json!({ "log": { "version": "1.2", "entries": entries } }))
}

fn api_recording() -> String {
    let user = [
        (":authority", "api.tasks.example"),
        ("authorization", "Bearer SECRET-token-1"),
        ("accept", "*/*"),
        ("sec-fetch-mode", "cors"),
        ("accept-encoding", "gzip"),
        ("cookie", "sid=SECRET-2"),
        ("referer", "https://www.tasks.example/"),
    ];
    let api = |request: &str, body, status, answer| {
        entry(
            &request.replace(' ', " https://api.tasks.example"),
            &user,
            body,
            status,
            answer,
        )
    };
    let login = json_body(json!({ "user": "ann", "password": "SECRET-3" }));
    let tracker = entry("POST https://stats.example/hit", &user[6..], Json::Null, 204, "");
    let mut entries = vec![tracker; 12];
    entries.extend([
        entry("GET https://www.tasks.example/", &[], Json::Null, 200, "<html>"),
        entry("GET data:image/png;base64,AAAA", &[], Json::Null, 200, ""),
        api("GET /app.js?v=2", Json::Null, 200, ""),
        api("GET /me", Json::Null, 401, ""),
        entry(
            "OPTIONS https://api.tasks.example/login",
            &[("Access-Control-Request-Method", "POST")],
            Json::Null,
            204,
            "",
        ),
        entry(
            "POST https://api.tasks.example/login",
            &[],
            login,
            200,
            r#"{"data":{"token":"SECRET-token-1"},"user":{"id":1}}"#,
        ),
        api("GET /tasks?page=1", Json::Null, 200, "[]"),
        api(
            "POST /tasks",
            json_body(json!({ "title": "a {b}", "count": 1, "user_id": 1 })),
            201,
            r#"{"id":1}"#,
        ),
        api("GET /tasks?page=1", Json::Null, 304, r#"[{"id":1}]"#),
        api(
            "PATCH /tasks/1",
            json_body(json!({ "id": "1", "due": null })),
            200,
            "{}",
        ),
        api("GET /tasks?page=1", Json::Null, 200, "[]"),
        api("POST /logout", Json::Null, 204, ""),
    ]);
    har(&entries)
}

#[test]
fn recording_of_an_api_gets_a_setup_and_captures() {
    let (converted, scenario) = converted(&api_recording());
    let expected = json!({
        "name": "recorded",
        "headers": { "authorization": "Bearer {token}", "referer": "https://www.tasks.example/" },
        "variables": { "password": "env:LOAD_PASSWORD" },
        "setup": [{
            "method": "POST", "path": "/login", "json": { "user": "ann", "password": "{password}" }, "status": 200,
            "capture": { "token": { "json": "/data/token" }, "id": { "json": "/user/id" } },
        }],
        "operations": [
            { "name": "GET /tasks", "weight": 3, "steps": [{ "path": "/tasks?page=1", "status": 200 }] },
            { "name": "POST /tasks and 1 more", "weight": 1, "steps": [
                {
                    "method": "POST", "path": "/tasks", "json": { "title": "a {{b}}", "count": 1, "user_id": "{id}" },
                    "status": 201, "capture": { "id_2": { "json": "/id" } },
                },
                { "method": "PATCH", "path": "/tasks/{id_2}", "json": r#"{"due":null,"id":"{id_2:string}"}"#, "status": 200 },
            ] },
        ],
    });
    assert_eq!(scenario, expected, "{}", converted.toml);
    assert_eq!(converted.origin, "https://api.tasks.example");
    assert_eq!(converted.environment, ["LOAD_PASSWORD"]);
    let notes = converted.notes.join("\n");
    for note in [
        "static files: 1",
        "failed requests: 1",
        "https://stats.example (12)",
        "logout",
    ] {
        assert!(notes.contains(note), "{notes}");
    }
    let other = convert(&api_recording(), "x", Some("stats.example")).unwrap();
    assert_eq!(other.origin, "https://stats.example");
}

#[test]
fn recording_of_pages_takes_values_from_forms_and_redirects() {
    let page = r#"<p id="9f8e7d6c"><input name="csrf" value="SECRET-4/a+b="></p>"#;
    let form = json!({
        "mimeType": "application/x-www-form-urlencoded",
        "params": pairs(&[("csrf", "SECRET-4/a+b="), ("pw", "SECRET-5"), ("tag", "a"), ("tag", "b")]),
    });
    let upload = json!({
        "mimeType": "multipart/form-data; boundary=XX",
        "text": "--XX\r\nContent-Disposition: form-data; name=\"title\"\r\n\r\nCat\r\n--XX\r\nContent-Disposition: \
                 form-data; name=\"photo\"; filename=\"../cat.png\"\r\nContent-Type: image/png\r\n\r\n\r\n--XX--\r\n",
    });
    let mut entries = [
        entry("GET http://localhost:3000/login", &[], Json::Null, 200, "<"),
        entry("POST http://localhost:3000/login", &[], form, 303, ""),
        entry("POST http://localhost:3000/photos", &[], upload, 303, ""),
        entry("GET http://localhost:3000/photos/17", &[], Json::Null, 200, "<"),
    ];
    let encoded = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, page);
    entries[0]["response"]["content"] =
        json!({ "mimeType": "text/html", "text": encoded, "encoding": "base64" });
    entries[2]["response"]["headers"] = pairs(&[("Location", "/photos/17")]);
    let (converted, scenario) = converted(&har(&entries));
    let found = |capture: &Json, text: &str| {
        let regex = regex::Regex::new(capture["regex"].as_str().unwrap()).unwrap();
        regex.captures(text).unwrap()[1].to_owned()
    };
    let next_page = r#"<p id="1"><input name="q" value="x"><input name="csrf" value="new/1="></p>"#;
    assert_eq!(
        found(&scenario["setup"][0]["capture"]["csrf"], next_page),
        "new/1="
    );
    assert_eq!(
        scenario["setup"][1]["form"],
        json!({ "csrf": "{csrf}", "pw": "{pw}", "tag": ["a", "b"] })
    );
    let steps = &scenario["operations"][0]["steps"];
    assert_eq!(
        steps[0]["multipart"],
        json!({ "title": "Cat", "photo": { "file": "cat.png" } })
    );
    assert_eq!(found(&steps[0]["capture"]["id"], "/photos/2048"), "2048");
    assert_eq!(steps[1]["path"], "/photos/{id}");
    assert!(converted.notes.join("\n").contains("`cat.png`"), "{converted:?}");
}

#[test]
fn curl_options_become_keys_of_steps() {
    let post = |key: &str, body: Json| json!({ "method": "POST", "path": "/a", key: body });
    for (command, expected) in [
        (
            "curl -sS localhost:8080?a=1 -o out | jq .",
            json!({ "path": "/?a=1" }),
        ),
        (
            "$ curl -XPURGE http://h/a 2>&1",
            json!({ "method": "PURGE", "path": "/a" }),
        ),
        (
            "B=http://h\ncurl -G \"$B/$ID\" --data-urlencode 'q=a b' -d n=2",
            json!({ "path": "/{env:ID}?q=a+b&n=2" }),
        ),
        (
            "curl $BASE/a -d a=1 -d 'b=%C3%A9+' # note",
            post("form", json!({ "a": "1", "b": "é " })),
        ),
        (
            "curl h/a \\\r\n  --json '{\"a\":[1.5]}'\r\n",
            json!({ "method": "POST", "path": "/a", "headers": { "Accept": "application/json" }, "json": { "a": [1.5] } }),
        ),
        (
            r#"curl 'h/a' --data-raw $'{"a":"it\'s\u0021\041"}' ;"#,
            post("json", json!({ "a": "it's!!" })),
        ),
        (
            "curl ^\"h/a^\" ^\n  --data-raw ^\"^{^\\^\"a^\\^\":^\\^\"^$b^\\^\"^}^\"",
            post("json", json!({ "a": "$b" })),
        ),
        (
            "curl h/a -F a=b -F 'c=@d.png;type=image/png'",
            post("multipart", json!({ "a": "b", "c": { "file": "d.png" } })),
        ),
        (
            r#"curl h/a -F 'z=say "hi"' --form 'c=@"d.png"' --form 'a="{\"b\"}"'"#,
            post(
                "multipart",
                json!([{ "z": "say \"hi\"" }, { "c": { "file": "d.png" } }, { "a": "{{\"b\"}}" }]),
            ),
        ),
        (
            r"curl h/a -d $'a=\xc3\xa9\U0001F600\q'",
            post("form", json!({ "a": "é😀\\q" })),
        ),
        (
            r"curl -g 'h/a\[' -e http://h/b",
            json!({ "path": r"/a\[", "headers": { "referer": "{target.origin}/b" } }),
        ),
        (
            "curl -T a.bin h/a",
            json!({ "method": "PUT", "path": "/a", "body": { "file": "a.bin" } }),
        ),
    ] {
        assert_eq!(
            converted(command).1["operations"][0]["steps"][0],
            expected,
            "{command}"
        );
    }
}

const COMMANDS: &str = r#"
curl -u ann:SECRET-1 'http://h/a?api_key=SECRET-2&q=1' -b 'sid=SECRET-3' -H 'X-Session: SECRET-4'
curl http://bo:SECRET-5@h/token/SECRET-6 -H "X-Auth: $KEY"
curl h/b -e 'https://other.example/back?token=SECRET-10'
curl h/c -H 'Content-Type: text/xml' -d '<a><password>SECRET-7</password></a>'
curl h/d --json '{"query":"mutation { login(password: \"SECRET-8\") }","auth":{"a":["SECRET-9"]},"b":"SECRET-2"}'
"#;

#[test]
fn secrets_become_environment_variables() {
    let (converted, scenario) = converted(COMMANDS);
    assert_eq!(
        scenario["operations"][0]["steps"][0]["path"],
        "/a?api_key={api_key}&q=1"
    );
    for name in ["KEY", "LOAD_API_KEY", "LOAD_BASIC_AUTH", "LOAD_COOKIE"] {
        assert!(
            converted.environment.iter().any(|known| known == name),
            "{converted:?}"
        );
    }
}

#[test]
fn each_basic_login_has_its_own_variable() {
    let commands = "curl -u ann:first http://h/a\ncurl http://bo:second@h/b\ncurl -u ann:first http://h/c\n\
                    curl -u \"$NAME:third\" http://h/d";

    let (converted, _) = converted(commands);
    assert_eq!(converted.environment.len(), 3, "{converted:?}");
    for password in ["first", "second", "third"] {
        assert!(!converted.toml.contains(password), "{converted:?}");
    }
}

#[test]
fn password_of_a_url_in_a_body_becomes_a_variable() {
    let (converted, _) = converted(r#"curl http://h/ --json '{"db":"postgres://app:s3c@ret@db/shop"}'"#);
    assert_eq!(converted.environment, ["LOAD_PASSWORD"]);
    assert!(
        converted.toml.contains("postgres://app:{password}@db/shop"),
        "{converted:?}"
    );
}

#[test]
fn random_value_becomes_a_variable_unless_its_field_is_an_id() {
    let places = [
        "http://h/reset/@",
        "http://h/?state=@",
        "http://h/?session_id=@",
        "http://h/ -d invitation=@",
        r#"http://h/ --json '{"invitation":"@"}'"#,
        r#"http://h/ --json '{"callback":"https://chat.example/hooks/@"}'"#,
    ];
    for value in [
        "k7Rw2ZpQx94LmB3vTn8c",
        "3f2b8c1e-7d4a-4e9b-a6c5-0d1e2f3a4b5c",
        "507f1f77bcf86cd799439011",
    ] {
        for place in places {
            let (converted, _) = converted(&format!("curl {}", place.replace('@', value)));
            assert_eq!(converted.environment.len(), 1, "{converted:?}");
            assert!(!converted.toml.contains(value), "{converted:?}");
        }

        let (converted, _) = converted(&format!("curl http://h/findCustomerById?customer_id={value}"));
        assert!(converted.environment.is_empty(), "{converted:?}");
    }
}

#[test]
fn value_with_a_secret_label_becomes_a_variable() {
    for pair in [
        r#""name":"password","value":"SECRET-1""#,
        r#""Value":"SECRET-1","Name":"password""#,
    ] {
        let body = format!(r#"[{{"name":"user","value":"ann"}},{{{pair}}}]"#);
        let (converted, _) = converted(&format!("curl 'http://h/?hmac=SECRET-2' --json '{body}'"));
        assert_eq!(converted.environment, ["LOAD_HMAC", "LOAD_PASSWORD"]);
        assert!(converted.toml.contains("ann"), "{converted:?}");
    }

    let written =
        "[[operations]]\nsteps = [{ path = '/', json = [{ name = 'password', value = 'SECRET-1' }] }]";
    assert!(!crate::secrets::redact(written).toml.contains("SECRET-1"));
}

#[test]
fn recorded_server_cannot_name_environment_variables() {
    let body = json_body(json!({ "a": "\u{fdd0}HOME\u{fdd0}", "b": "{env:HOME}" }));
    let recording = har(&[entry(
        "POST http://h/?a=%EF%B7%90HOME%EF%B7%90",
        &[],
        body,
        200,
        "",
    )]);
    let toml = converted(&recording).0.toml;
    assert!(Scenario::parse(&toml).is_ok(), "{toml}");
}

#[test]
fn text_of_a_scenario_has_only_visible_characters() {
    let body = json!({ "a b\u{202e}": ["\u{9b}2J\u{7f}\0\r\n\t", "'\"\\", "\"\\", "é👩‍🔬"], "": {} });
    let binary = json!({ "mimeType": "application/x-protobuf", "text": "\u{8}\u{1}SECRET-1" });
    let requests = [json_body(body.clone()), binary].map(|body| entry("POST http://h/", &[], body, 200, ""));
    let (converted, scenario) = converted(&har(&requests));
    let steps = &scenario["operations"][0]["steps"];
    assert_eq!(
        (&steps[0]["json"], &steps[1]["body"]),
        (&body, &json!({ "file": "body.bin" }))
    );
    assert!(
        !converted.toml.contains(['\u{202e}', '\u{9b}', '\r']),
        "{converted:?}"
    );
}

#[test]
fn long_recording_stays_within_the_limits_of_a_scenario() {
    let command = |index| format!("curl h/{index}?key=k{index}\ncurl -X PUT h/{index}\n");
    let (converted, scenario) = converted(&(0..100).map(command).collect::<String>());
    assert_eq!(scenario["operations"].as_array().unwrap().len(), 64);
    assert!(
        converted.notes[0].contains("after the first 64 operations"),
        "{converted:?}"
    );
    assert!(
        converted.notes[1].contains("share one variable"),
        "{:?}",
        converted.notes
    );
}

#[test]
fn problems_have_line_and_remedy() {
    let only_static = har(&[entry("GET http://h/a.css", &[], Json::Null, 200, "")]);
    for (text, line, expected) in [
        ("", 1, "begin each command with `curl`"),
        ("{\n\"log\": {\n\"entries\": [", 3, "ends too early"),
        ("{\n\"log\": \"SECRET-1\"}", 2, "export it again"),
        (
            "{\"log\": {\"entries\": [\n{\"request\": {\"method\": \"GET\"}}]}}",
            2,
            "missing field `url`",
        ),
        (&only_static, 0, "record while you use the application"),
        (
            "curl h\ncurl h \\\n --aws-sigv4 x",
            3,
            "`--aws-sigv4` of curl cannot be converted",
        ),
        ("curl h\n -H 'a: b'", 2, "end the line before with"),
        ("\ncurl 'h\n\n", 2, "is not closed"),
        ("curl h/?a=1&b=2", 1, "put the URL in quotes"),
        ("curl h -H", 1, "has no value"),
        ("curl -d a b c", 1, "exactly one URL"),
        ("\nT=$(curl h)", 2, "`capture`"),
    ] {
        let problem = convert(text, "x", None).unwrap_err();
        assert!(
            problem.line == line && problem.reason.contains(expected),
            "{text}: {problem}"
        );
        assert!(!problem.reason.contains("SECRET"), "{problem}");
    }
}

#[test]
fn changed_recordings_give_a_valid_scenario_or_a_problem() {
    let pieces = [
        "{", "}", "\"", "'", "é", "\\", "\n", "=", "/", "?", "&", "$A", "%", "-", " ", "0", "",
    ];
    let recordings = [COMMANDS.to_owned(), api_recording().replace("  ", "")];
    for seed in test_seed::seeds(600) {
        let mut chars: Vec<String> = recordings[usize::from(seed % 4 == 0)]
            .chars()
            .map(String::from)
            .collect();
        for change in 0..1 + seed % 3 {
            let random = mix(seed * 4 + change) as usize;
            let at = random % chars.len();
            pieces[(random >> 32) % pieces.len()].clone_into(&mut chars[at]);
        }
        if let Ok(converted) = convert(&chars.concat(), "x", None) {
            let parsed = Scenario::parse_with(&converted.toml, &AnyInput);
            parsed.unwrap_or_else(|problems| panic!("{problems}\n{}", converted.toml));
        }
    }
}
