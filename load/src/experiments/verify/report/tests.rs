//! Tests of the JSON schema, the text and the exit codes.

use serde_json::json;

use super::super::finding::AffectedRequests;
use super::*;

fn report(findings: Vec<Finding>) -> VerifyReport {
    VerifyReport {
        schema: SCHEMA,
        scenario: "tickets".to_owned(),
        target: "http://127.0.0.1:8080".to_owned(),
        seed: 7,
        build: None,
        placements: vec!["together".to_owned(), "apart".to_owned()],
        visits: 20,
        requests: 120,
        findings,
        shared_tables: BTreeMap::new(),
        notes: vec!["a remark".to_owned()],
    }
}

fn finding(kind: FindingKind) -> Finding {
    Finding {
        kind,
        placement: "apart".to_owned(),
        requests: Some(AffectedRequests {
            operation: "buy a ticket".to_owned(),
            first: "POST /tickets".to_owned(),
            trace_id: None,
            affected: 19,
            compared: 20,
        }),
        call: Some("booth -> office.print".to_owned()),
        expected: "1 call".to_owned(),
        found: "2 calls".to_owned(),
        remedy: kind.remedy(),
    }
}

#[test]
fn exit_code_tells_whether_there_are_findings() {
    assert_eq!(report(Vec::new()).exit_code(), 0);
    assert_eq!(report(vec![finding(FindingKind::Order)]).exit_code(), 6);
}

#[test]
fn json_has_stable_names() {
    let json: serde_json::Value =
        serde_json::from_str(&report(vec![finding(FindingKind::InstanceState)]).to_json()).unwrap();
    assert_eq!(json["schema"], json!(1));
    let found = &json["findings"][0];
    assert_eq!(found["kind"], json!("instance-state"));
    assert_eq!(found["requests"]["affected"], json!(19));
    assert!(
        found["remedy"]
            .as_str()
            .is_some_and(|remedy| remedy.contains("wasi:keyvalue"))
    );
}

#[test]
fn text_names_both_placements_and_the_remedy() {
    let text = report(vec![finding(FindingKind::Duplicate)])
        .to_document()
        .to_text();
    for part in [
        "1 difference between `together` and `apart`",
        "POST /tickets (19 of 20 are affected)",
        "together  1 call",
        "apart     2 calls",
        "remedy    ",
        "A remark.",
    ] {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
    let text = report(Vec::new()).to_document().to_text();
    assert!(
        text.starts_with("No differences between `together` and `apart`"),
        "{text}"
    );
}
