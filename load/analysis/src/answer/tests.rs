//! Comparisons of pages with changing parts.

use cleave_load_model::schedule::splitmix64;
use http::StatusCode;

use super::*;

/// Returns an answer with this text. All answers have taken 30 ms.
fn page(text: &str) -> AnswerResult {
    answer(200, &[], text.as_bytes())
}

fn answer(status: u16, headers: &[(&'static str, &str)], body: &[u8]) -> AnswerResult {
    let headers = headers
        .iter()
        .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
    let response = Response {
        body_bytes: 0,
        status: StatusCode::from_u16(status).unwrap(),
        grpc_status: None,
        headers: headers.collect(),
    };
    Ok(ComparableAnswer::new(&response, body, Duration::from_millis(30)))
}

fn compare_all(expected: &[AnswerResult], found: &[AnswerResult]) -> Comparison {
    let [expected, found] = [expected, found].map(|outcomes| outcomes.iter().collect::<Vec<_>>());
    compare(&expected, &found)
}

/// Compares a page of the first placement with one of the other, three times each. `{id}` is different in each replay.
fn compare_pages(expected: &str, found: &str) -> Option<(FindingKind, String, String)> {
    let replays = |text: &str, from: u64| {
        let ids = (from..from + 3).map(|replay| format!("{:016x}", splitmix64(7, replay)));
        ids.map(|id| page(&text.replace("{id}", &id))).collect::<Vec<_>>()
    };
    let change = compare_all(&replays(expected, 0), &replays(found, 3)).change?;
    Some((change.kind, change.expected, change.found))
}

#[test]
fn changes_have_kinds() {
    let page = "<p>Ballet from 21 €</p> <p>Circus from 18 €</p> <small>answer {id}</small>";
    assert_eq!(compare_pages(page, page), None);
    for (kind, from, to) in [
        (FindingKind::Answer, "21", "about 20"),
        (FindingKind::Answer, "<p>Circus from 18 €</p>", ""),
        (
            FindingKind::Duplicate,
            "<p>Circus",
            "<p>Ballet from 21 €</p> <p>Circus",
        ),
        (
            FindingKind::Duplicate,
            "18 €</p>",
            "18 €</p> <p>Circus from 18 €</p>",
        ),
    ] {
        let (found, ..) = compare_pages(page, &page.replace(from, to)).unwrap();
        assert_eq!(found, kind, "{from} → {to}");
    }
    let turned = "<p>Circus from 18 €</p> <p>Ballet from 21 €</p> <small>answer {id}</small>";
    let (kind, expected, found) = compare_pages(page, turned).unwrap();
    assert_eq!(kind, FindingKind::Order);
    assert!(
        expected.contains("Ballet from 21") && found.contains("Circus from 18"),
        "{expected} {found}"
    );
}

#[test]
fn change_between_many_ids_is_found() {
    let rows: String = (0..600).map(|row| format!("<li>{{id}}-{row}</li>")).collect();
    let page = format!("{rows}<p>21 €</p>{}", rows.replace("}-", "}-0"));
    assert_eq!(compare_pages(&page, &page), None);

    let (kind, _, found) = compare_pages(&page, &page.replace("21 €", "20 €")).unwrap();
    assert_eq!(kind, FindingKind::Answer);
    assert!(found.contains("20 €"), "{found}");
}

#[test]
fn measured_duration_is_no_change() {
    for (expected, found) in [
        (r#"{"total":7,"took-ms":0}"#, r#"{"total":7,"took-ms":24}"#),
        (
            r#"{"queryTimeMillis": 0, "hits": 0}"#,
            r#"{"queryTimeMillis": 3, "hits": 0}"#,
        ),
        (
            r#"{"elapsed":{"secs":0,"nanos":0}}"#,
            r#"{"elapsed":{"secs":0,"nanos":24000000}}"#,
        ),
        (r#"{"took":0}"#, r#"{"took":24000}"#),
        (r#"{"time": 0.0}"#, r#"{"time": 0.024}"#),
        (r#"["PT0S", "0:00:00"]"#, r#"["PT0.024S", "0:00:00.024000"]"#),
        ("7 results (0.00 seconds)", "7 results (0.02 seconds)"),
        ("served in 90 µs, db:0ms", "served in 24.5 ms, db:21ms"),
        ("<td>Duration</td><td>0</td>", "<td>Duration</td><td>31</td>"),
    ] {
        assert_eq!(compare_pages(expected, found), None);
    }

    let with = |time: &str| vec![answer(200, &[("x-response-time", time)], b""); 3];
    assert_eq!(compare_all(&with("0"), &with("24")), Comparison::default());
}

#[test]
fn other_numbers_are_still_compared() {
    for (expected, found) in [
        (r#"{"took-ms":0,"total":7}"#, r#"{"took-ms":24,"total":0}"#),
        (r#"{"timeout_ms":5000}"#, r#"{"timeout_ms":0}"#),
        (r#"{"duration":90}"#, r#"{"duration":0}"#),
        (r#"{"sales_us":12}"#, r#"{"sales_us":0}"#),
        ("after 0 ms, 7 items", "after 0 ms, 6 items"),
        ("retry in 2 s", "retry in 0 s"),
    ] {
        let (kind, _, excerpt) = compare_pages(expected, found).expect(found);
        assert_eq!(kind, FindingKind::Answer);
        assert!(found.contains(&excerpt), "{excerpt}");
    }
}

#[test]
fn failures_are_errors() {
    let fine = page("fine");
    let broken = answer(503, &[], b"\n The office took too long.\n");
    let found = compare_all(&vec![fine.clone(); 3], &vec![broken.clone(); 3])
        .change
        .unwrap();
    assert_eq!(found.kind, FindingKind::Error);
    assert_eq!(found.found, "status 503: The office took too long.");
    let lost = compare_all(&vec![fine.clone(); 3], &vec![Err(Failure::Timeout); 3])
        .change
        .unwrap();
    assert_eq!(
        (lost.kind, lost.found.as_str()),
        (FindingKind::Error, "no response in time")
    );
    let moved = compare_all(&vec![fine.clone(); 3], &vec![answer(404, &[], b""); 3])
        .change
        .unwrap();
    assert_eq!(moved.kind, FindingKind::Answer);
    // One failure can have any cause.
    let mixed = [fine.clone(), broken, fine.clone()];
    assert_eq!(compare_all(&vec![fine.clone(); 3], &mixed).change, None);
    let unstable = compare_all(&mixed, &vec![fine; 3]);
    assert_eq!((unstable.change, unstable.noise.len()), (None, 2));
}

#[test]
fn sampling_changes_no_answer() {
    let recorded = answer(200, &[(cleave_protocol::http_call::TRACE_RECORDED, "true")], b"");
    assert_eq!(recorded, answer(200, &[], b""));
}

#[test]
fn headers_are_compared_except_those_of_the_moment() {
    let with = |date: &str, location: &str| answer(303, &[("date", date), ("location", location)], b"");
    let expected = vec![with("today", "/cart"); 3];
    assert_eq!(
        compare_all(&expected, &vec![with("tomorrow", "/cart"); 3]),
        Comparison::default()
    );
    let found = compare_all(&expected, &vec![with("today", "/login"); 3])
        .change
        .unwrap();
    assert!(
        found.expected.contains("cart") && found.found.contains("login"),
        "{found:?}"
    );
}

#[test]
fn long_and_binary_bodies_are_compared() {
    let long = "é ".repeat(BODY_BYTES_MAX);
    let Ok(cut) = answer(200, &[], long.as_bytes()) else {
        panic!("an answer")
    };
    assert!(cut.is_cut && cut.body.len() <= BODY_BYTES_MAX + 2);
    let picture = |last: u8| vec![answer(200, &[], &[0xff, 0xd8, 0xff, last]); 3];
    assert_eq!(compare_all(&picture(1), &picture(1)), Comparison::default());
    let change = compare_all(&picture(1), &picture(2)).change.unwrap();
    assert!(change.found.contains("binary"), "{change:?}");
}
