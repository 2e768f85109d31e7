//! `cleave load --verify` finds every seeded mistake of `examples/unsafe-split`, and nothing in the demo shop.

use std::collections::BTreeSet;
use std::path::Path;

use cleave_protocol::api::Build;
use serde_json::{Value, json};

use crate::support::{CommandOutput, Home, cleave};

/// Verifies both placements of a running home node with a fixed seed.
fn verify(home: &Home, more: &[&str]) -> CommandOutput {
    let (server, target) = (home.url(), format!("http://{}", home.ingress.address()));
    let common = [
        "load",
        "--verify",
        "together,apart",
        "--seed",
        "7",
        "--server",
        &server,
        "--target",
        &target,
    ];
    cleave(&[&common[..], more].concat())
}

fn read(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../examples/unsafe-split")
        .join(file);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

#[test]
#[ignore = "needs components"]
fn all_mistakes_of_the_unsafe_split_are_found() {
    let home = Home::with(&["examples/booth", "examples/office"])
        .rules(&read("cleave.toml"))
        .start();
    let directory = tempfile::tempdir().expect("a directory for the report");
    let file = directory.path().join("verify.json").display().to_string();
    let scenario = "examples/unsafe-split/scenario.toml";
    let ran = verify(&home, &["--scenario", scenario, "--json", &file, "--details"]).failed(6);
    let json = std::fs::read_to_string(&file).expect("the report was written");
    let report: Value = serde_json::from_str(&json).expect("the report is JSON");
    let findings = report["findings"].as_array().expect("a list of findings");
    let found: BTreeSet<(&str, &str)> = findings
        .iter()
        .map(|finding| {
            let subject = finding["requests"]["operation"]
                .as_str()
                .or_else(|| finding["call"].as_str());
            (
                finding["kind"].as_str().expect("a kind"),
                subject.expect("a subject"),
            )
        })
        .collect();
    let expected = [
        ("answer", "price"),
        ("duplicate", "buy a ticket"),
        ("error", "seats"),
        ("instance-state", "line number"),
        ("no-error-type", "booth -> example:tickets/office.is-open"),
        ("order", "shows"),
    ];
    assert_eq!(
        (found, findings.len()),
        (BTreeSet::from(expected), expected.len()),
        "{}",
        ran.stdout
    );
    let readme = read("README.md");
    let headings: Vec<&str> = ran
        .stdout
        .lines()
        .filter(|line| line.starts_with("── "))
        .collect();
    assert_eq!(headings.len(), expected.len());
    for heading in headings {
        assert!(
            readme.contains(heading),
            "the README shows another result than `{heading}`"
        );
    }
    assert_eq!(home.placement().desired.mode.as_str(), "together");
}

#[test]
fn demo_shop_has_no_findings() {
    let home = Home::shop().start();
    let report: Value = verify(&home, &["--json", "-"]).ok().json();
    assert_eq!((&report["findings"], &report["notes"]), (&json!([]), &json!([])));
    assert_eq!(report["build"], json!(Build::CURRENT));
}
