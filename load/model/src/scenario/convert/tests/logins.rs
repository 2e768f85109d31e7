//! Recordings of forms and logins: CSRF tokens, new ids, and notes on what cannot be captured.

use super::*;

/// Returns an entry for a page of `http://h`, without its text. A `form` makes it a POST.
fn visit(path: &str, form: &str, sent: &[(&str, &str)], received: &[(&str, &str)]) -> Json {
    let (method, body) = match form {
        "" => ("GET", Json::Null),
        _ => (
            "POST",
            json!({ "mimeType": "application/x-www-form-urlencoded", "text": form }),
        ),
    };
    let status = if received.iter().any(|(name, _)| *name == "Location") { 302 } else { 200 };
    let mut entry = entry(&format!("{method} http://h{path}"), sent, body, status, "");
    entry["response"]["headers"] = pairs(received);
    entry["response"]["content"] = json!({ "mimeType": "text/html", "size": 4100 });
    entry
}

/// Returns what the first capture of a step takes from a text.
#[track_caller]
fn captured(step: &crate::scenario::Step, text: &str) -> String {
    let capture = &step.captures[0];
    let groups = capture.regex.as_ref().unwrap().captures(text.as_bytes()).unwrap();
    let found = str::from_utf8(groups.iter().skip(1).flatten().next().unwrap().as_bytes()).unwrap();
    capture.decode.unwrap()(found).into_owned()
}

fn parsed(converted: &Converted) -> Scenario {
    Scenario::parse_with(&converted.toml, &AnyInput).unwrap()
}

/// Returns what the note with these words names.
fn subjects<'c>(converted: &'c Converted, words: &str) -> Option<&'c str> {
    let note = converted.notes.iter().find(|note| note.contains(words))?;
    Some(note.rsplit_once(": ")?.1)
}

#[test]
fn token_of_a_page_without_text_is_captured_by_its_name() {
    let from_login = [("Origin", "http://h"), ("Referer", "http://h/login?next=/")];
    let (converted, scenario) = converted(&har(&[
        visit("/login?next=/", "", &[], &[]),
        visit("/help", "", &[], &[]),
        visit(
            "/login",
            "csrfmiddlewaretoken=SECRET-1&password=SECRET-2",
            &from_login,
            &[("Location", "/")],
        ),
        visit("/", "", &[], &[]),
        visit("/save", "a=1", &[("X-CSRF-Token", "SECRET-3")], &[]),
        visit("/logout", "", &[], &[("Location", "/bye")]),
        visit("/bye", "", &[], &[]),
    ]));
    assert_eq!(converted.environment, ["LOAD_PASSWORD"]);
    assert_eq!(scenario["setup"][0]["path"], "/login?next=/");
    assert_eq!(
        scenario["setup"][1]["headers"],
        json!({ "Origin": "{target.origin}", "Referer": "{target.origin}/login?next=/" })
    );
    assert_eq!(
        subjects(&converted, "lacks the text"),
        Some("POST /login, POST /save")
    );
    let scenario = parsed(&converted);
    assert_eq!(scenario.operation_names(), ["GET /help", "POST /save and 1 more"]);
    for page in [
        r#"<input name="q" value="x"><input name="csrfmiddlewaretoken" type="hidden" value="a&#43;b/">"#,
        "<input value='x' name='q'><input\nvalue='a&#x2B;b/' name='csrfmiddlewaretoken'>",
    ] {
        assert_eq!(captured(&scenario.setup[0], page), "a+b/");
    }
    let page = r#"<meta name="csrf-param" content="x"><meta name="csrf-token" content="new">"#;
    assert_eq!(captured(&scenario.operations[1].steps[0], page), "new");
}

#[test]
fn token_without_a_source_gets_a_note() {
    let (converted, _) = converted(&har(&[visit("/save", "_token=SECRET-1", &[], &[])]));
    assert_eq!(
        subjects(&converted, "no earlier step returns"),
        Some("POST /save")
    );
}

#[test]
fn encoded_tokens_are_decoded() {
    let mut page = visit("/form", "", &[], &[]);
    page["response"]["content"]["text"] = r#"<input name="state" value="SECRET-2&#43;">"#.into();
    let (converted, _) = converted(&har(&[
        visit(
            "/cookie",
            "",
            &[],
            &[("Set-Cookie", "a=1\nXSRF-TOKEN=SECRET-1%3D; Path=/")],
        ),
        page,
        visit(
            "/save",
            "state=SECRET-2%2B",
            &[("X-XSRF-TOKEN", "SECRET-1=")],
            &[],
        ),
    ]));
    let steps = &parsed(&converted).operations[0].steps;
    assert_eq!(captured(&steps[0], "XSRF-TOKEN=a/b%2B%3D; Path=/"), "a/b+=");
    assert_eq!(
        captured(&steps[1], r#"<input name="state" value="a&amp;b">"#),
        "a&b"
    );
    assert!(
        converted.environment.is_empty() && converted.notes.is_empty(),
        "{converted:?}"
    );
}

#[test]
fn new_id_is_captured_from_any_part_of_a_redirect() {
    for location in [
        "/v1/groups/3/change/",
        "http://h/v1/groups/3?saved=1",
        "/v1/groups/?id=3",
    ] {
        let (converted, scenario) = converted(&har(&[
            visit("/v1/groups/add/", "name=a", &[], &[("Location", location)]),
            visit(
                "/v1/groups/3/delete/",
                "post=yes",
                &[("Referer", "http://h/v1/groups/3/")],
                &[],
            ),
        ]));
        let deletion = &scenario["operations"][0]["steps"][1];
        assert_eq!(deletion["path"], "/v1/groups/{id}/delete/");
        assert_eq!(deletion["headers"]["Referer"], "{target.origin}/v1/groups/{id}/");
        let creation = &parsed(&converted).operations[0].steps[0];
        assert_eq!(captured(creation, &location.replace('3', "77")), "77");
        assert_eq!(converted.notes, [""; 0]);
    }
}

#[test]
fn changes_of_existing_data_get_a_note() {
    let api = |request: &str, answer| entry(&request.replace(' ', " http://h"), &[], Json::Null, 200, answer);
    let (converted, _) = converted(&har(&[
        api("GET /tasks", r#"[{"id":4}]"#),
        api("GET /tasks/9", "{}"),
        api("POST /tasks/4/done", "{}"),
        api("PUT /notes/5", r#"{"id":5}"#),
        api("DELETE /notes/5", "{}"),
        api("DELETE /users/bob", "{}"),
        api("GET /remove?id=6", "{}"),
        visit("/groups/", "action=delete_selected&selected=3", &[], &[]),
        visit("/save", "group_id=3", &[], &[]),
        visit("/search", "q=3", &[], &[]),
    ]));
    let expected = "DELETE /notes/{id_2}, DELETE /users/bob, GET /remove, POST /groups/, POST /save, \
                    POST /tasks/{id}/done, PUT /notes/5";
    assert_eq!(subjects(&converted, "has not created"), Some(expected));
}

#[test]
fn id_that_a_response_only_repeats_is_not_new() {
    for body in ["redirect=%2Fissues%2F3", "issue_id=3"] {
        let (converted, _) = converted(&har(&[
            visit("/go", body, &[], &[("Location", "/issues/3")]),
            visit("/issues/3/delete", "post=yes", &[], &[]),
        ]));
        let noted = subjects(&converted, "has not created").unwrap_or_default();
        assert!(
            noted.contains("POST /issues/{id}/delete"),
            "{body}: {converted:?}"
        );
    }
}

#[test]
fn recording_without_responses_converts_like_commands() {
    let requests = [
        json!({ "request": { "method": "GET", "url": "http://h/a", "queryString": pairs(&[("q", "a b")]) } }),
        json!({ "request": { "method": "PUT", "url": "http://h/\u{fdd0}HOME\u{fdd0}" }, "response": { "status": 0 } }),
    ];
    let (converted, scenario) = converted(&har(&requests));
    assert_eq!(
        scenario["operations"][0]["steps"],
        json!([{ "path": "/a?q=a+b" }])
    );
    assert_eq!(Scenario::parse(&converted.toml).unwrap().operations.len(), 2);
}

#[test]
fn each_of_many_ids_gets_its_capture() {
    let ids = Json::from_iter((0..500).map(|id| format!("item-{id:06}")));
    let (_, scenario) = converted(&har(&[
        entry("GET http://h/items", &[], Json::Null, 200, &ids.to_string()),
        entry(
            "POST http://h/read",
            &[],
            json_body(json!({ "ids": ids })),
            200,
            "",
        ),
    ]));
    let steps = &scenario["operations"][0]["steps"];
    assert_eq!(steps[0]["capture"]["value_500"], json!({ "json": "/499" }));
    assert!(steps[1]["json"].to_string().contains("{value_499}"));
}
