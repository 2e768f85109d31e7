//! Snapshot tests of `heat` and `facets`.
//!
//! The test stores a trace a few seconds in the past. Snapshots have 1700000000 in place of that second.

use cleave_common::clock::Clock;
use serde_json::Value;

use super::test_harness::Harness;

#[tokio::test]
async fn heatmap_and_facets_match_snapshots() {
    let harness = Harness::open().await;
    let second = (Clock::system().unix_ns() / 1_000_000_000 - 10).to_string();
    let file = include_str!("compat_tests/trace.json").replace("1700000000", &second);
    let response = harness.json("POST", "/api/v1/traces/import", &file).await;
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());

    let get = async |path: &str| {
        let response = harness.get(&format!("/api/v1/{path}")).await;
        let text = response.text().replace(&second, "1700000000");
        let body: Value = serde_json::from_str(&text).expect("JSON");
        serde_json::json!({ "status": response.status.as_u16(), "body": body })
    };
    insta::assert_json_snapshot!("heat", get("heatmap?columns=40&rows=12&handler=web-shop").await);
    insta::assert_json_snapshot!(
        "heat_none",
        get("heatmap?q=%7B%20handler%20%3D%20nobody%20%7D").await
    );
    insta::assert_json_snapshot!("heat_columns", get("heatmap?columns=many").await);
    insta::assert_json_snapshot!("heat_rows", get("heatmap?rows=61").await);
    insta::assert_json_snapshot!("heat_pages", get("heatmap?limit=5").await);
    insta::assert_json_snapshot!("heat_filter", get("heatmap?colour=red").await);
    insta::assert_json_snapshot!("facets", get("facets?status=error").await);
    insta::assert_json_snapshot!("facets_pages", get("facets?before=5").await);
    insta::assert_json_snapshot!(
        "facets_query",
        get("facets?q=%7B%20duration%20%3E%205%20%7D").await
    );
}
