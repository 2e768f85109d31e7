//! Each field of the form for load tests gets a bad value, whether the page, the node or the load generator refuses it.

use std::collections::BTreeSet;

use cleave_chromium::{Chromium, Page};
use serde_json::json;

use super::experiments::start_node;
use super::gallery::Gallery;
use super::{run_scenario, screenshots_dir};

/// Subject, field, its bad value, and a part of the error.
const CASES: [(&str, &str, &str, &str); 29] = [
    ("current", "rate", "many", "Enter a number"),
    ("current", "seconds", "-1", "Enter a number"),
    ("current", "thresholds", "fast", "write as p99<50ms"),
    ("current", "thresholds", "pay.p99<1s", "no operation"),
    ("current", "name", "12", "cannot be a name"),
    ("current", "baseline", "main", "No stored run"),
    ("current", "tolerance", "5%", "Also enter the run"),
    ("current", "warmup", "soon", "Enter a number"),
    ("current", "users", "0", "“Virtual users” must be from 1"),
    ("current", "seed", "x", "whole number"),
    ("current", "scenario", "x =", "line 1"),
    ("peak", "peak", "1", "above 1"),
    ("peak", "operations", "pay", "no operation pay"),
    ("repeat", "run", "99", "No stored run"),
    ("rank", "size-for", "0", "Enter a number"),
    ("rank", "delay", "far", "Not a delay"),
    ("split", "handlers", "nobody", "No handler is called"),
    ("placements", "placements", "apart, apart", "twice"),
    ("together-apart", "rate", "1,2,3,4,5,6,7,8,9", "at most 8"),
    ("predict", "merge", "api", "at least two"),
    ("predict", "processes", "0", "whole number"),
    ("faults", "faults", "boom", "Use killed"),
    ("faults", "fault-handlers", "nobody", "nobody"),
    ("faults", "seconds", "3000", "at most"),
    ("scale", "scale", "users", "Write HANDLER=N"),
    ("scale", "scale", "nobody=2", "nobody"),
    ("knee", "slo", "errors<1", "not a latency limit"),
    ("verify", "visits", "0", "must be from 1"),
    ("verify", "placements", "apart", "Enter 2 to 4"),
];

#[test]
#[ignore = "needs browser"]
fn bad_value_is_reported_at_its_field() {
    let home = start_node(0);
    run_scenario(async {
        let mut chromium = Chromium::start(screenshots_dir()).await;
        let mut page = chromium.open().await;
        page.goto(&format!("{}/load", home.url())).await;
        let covered = CASES.iter().map(|(_, field, ..)| (*field).to_owned());
        assert_eq!(text_fields(&mut page).await, BTreeSet::from_iter(covered));

        for (subject, field, value, expected) in CASES {
            choose(&mut page, subject).await;
            let selector = format!(".load-form [name='{field}']");
            fill(&mut page, &selector, value).await;
            page.wait_for("[data-action='start-load']:enabled").await;
            page.evaluate("document.querySelector('.load-page form').requestSubmit()")
                .await;

            let error = page
                .text(&format!(
                    "{selector}:focus ~ [role='alert'], {selector}:focus ~ * [role='alert']"
                ))
                .await;
            assert!(error.contains(expected), "{field} = {value}: {error}");
            assert!(
                !error.contains("--") && !error.contains("cleave "),
                "{field}: {error}"
            );
            page.wait_until("no failed test", "!document.querySelector('[data-load]')")
                .await;
            if field == "operations" {
                Gallery::new().take(&mut page, "load-refused").await;
            }
            fill(&mut page, &selector, "").await;
        }
    });
}

/// Choosing a subject also removes the last error.
async fn choose(page: &mut Page, subject: &str) {
    page.select_option("[name='subject']", subject).await;
    page.wait_until("no error", "!document.querySelector('.load-form [role=alert]')")
        .await;
}

/// Enters a text without a click, so that the page itself has to unfold the field.
async fn fill(page: &mut Page, selector: &str, text: &str) {
    let enter = format!(
        "(field => (field.value = {}, field.dispatchEvent(new Event('input', {{ bubbles: true }}))))(document.querySelector({selector:?}))",
        json!(text)
    );
    page.wait_until(&format!("the field {selector}"), &enter).await;
}

/// Returns the names of the text fields of all subjects.
async fn text_fields(page: &mut Page) -> BTreeSet<String> {
    page.wait_for("[name='subject']").await;
    let subjects = page
        .evaluate("[...document.querySelector('[name=subject]').options].map(option => option.value)")
        .await;
    let mut names = BTreeSet::new();
    for subject in subjects.as_array().unwrap() {
        choose(page, subject.as_str().unwrap()).await;
        names.extend(
            page.attributes(".load-form :is(input:not([type]), textarea)", "name")
                .await,
        );
    }
    names
}
