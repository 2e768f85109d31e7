//! Reports about two handlers with a known number of queries, one loop and one shared table.

use std::time::Instant;

use cleave_protocol::Transport;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::map::MapLayout;
use serde_json::{Value, json};

use crate::support::{CommandOutput, Home, Req, cleave, wait_for};

const RULES: &str = r#"
[ingress]
root = "web"
[traces]
sampling = "all"
[database.shop]
[handler.web]
databases = ["shop"]
[handler.stock]
databases = ["shop"]
"#;

/// In each request, `web` runs 7 statements, 6 of them in a loop, and `stock` runs 2. Both use `items`.
const SCENARIO: &str = r#"
[[operations]]
name = "buy"
[[operations.steps]]
method = "POST"
path = "/"
status = 200
body = """
sqlite shop
SELECT count(*) FROM carts
repeat 6 SELECT n FROM items WHERE id = 4711
call stock
sqlite shop
UPDATE items SET n = 0
SELECT count(*) FROM depots
"""
"#;

fn start(placement: &str) -> Home {
    let builder = Home::with(&[]).copies("guests/sql-client", &["web", "stock"]);
    let home = builder.rules(RULES).placement(placement).start();
    let tables =
        ["carts", "items", "depots"].map(|name| format!("CREATE TABLE {name} (id INTEGER, n INTEGER)"));
    let script = format!("sqlite shop\n{}", tables.join("\n"));
    let created = home
        .ingress
        .send(Req::new(http::Method::POST, "/").body("text/plain", script));
    assert_eq!(created.status, 200, "{}", created.text());
    std::fs::write(home.data().join("scenario.toml"), SCENARIO).expect("the scenario is written");
    home
}

fn run(home: &Home, line: &str) -> CommandOutput {
    let server = home.url();
    let scenario = home.data().join("scenario.toml").display().to_string();
    let target = format!("http://{}", home.ingress.address());
    let common = ["--server", &server, "--target", &target, "--scenario", &scenario];
    cleave(&line.split(' ').chain(common).collect::<Vec<_>>())
}

fn check_counts_and_loop(queries: &Value) {
    let pick = |list: &str, keys: &[&str]| {
        let entries = queries[list]
            .as_array()
            .unwrap_or_else(|| panic!("no {list}: {queries}"));
        Value::from_iter(
            entries
                .iter()
                .map(|entry| Value::from_iter(keys.iter().map(|key| entry[key].clone()))),
        )
    };
    assert_eq!(
        (
            pick("edges", &["handler", "database", "per_request"]),
            &queries["per_request"]
        ),
        (json!([["stock", "shop", 2.0], ["web", "shop", 7.0]]), &json!(9.0))
    );
    assert_eq!(
        pick("loops", &["handler", "text", "repeats_per_call", "traces"]),
        json!([["web", "SELECT n FROM items WHERE id = ?", 6.0, queries["traces"]]])
    );
}

fn check_shared_table(tables: &Value) {
    let traces = &tables[0]["users"][0]["traces"];
    let users = json!([
        { "handler": "stock", "node": "stock", "reads": false, "writes": true, "traces": traces },
        { "handler": "web", "node": "web", "reads": true, "writes": false, "traces": traces },
    ]);
    assert_eq!(
        *tables,
        json!([{ "database": "shop", "table": "items", "users": users }])
    );
}

#[test]
#[ignore = "needs components"]
fn load_test_counts_queries_exactly_in_child_processes() {
    let home = start("apart");
    let report = run(
        &home,
        "load --no-save --rate 20 --duration 1s --warmup 300ms --json -",
    )
    .json();
    let measured = &report["placements"]["apart"];
    check_counts_and_loop(&measured["queries"]);
    check_shared_table(&measured["queries"]["shared_tables"]);
    assert!(
        !measured["calls"].to_string().contains("db:"),
        "{}",
        measured["calls"]
    );

    let edges = home.api.fetch(&endpoints::EDGES).items;
    let statements = edges.iter().filter(|edge| edge.callee.is_external());
    assert_eq!(
        Vec::from_iter(statements.map(|edge| edge.transport)),
        [Transport::External; 2]
    );
    let map: MapLayout = home.api.fetch(&endpoints::MAP.with("width", 1_000));
    let lines = map
        .lines
        .iter()
        .map(|line| format!("{} {}", line.caller, line.callee));
    assert_eq!(
        Vec::from_iter(lines),
        ["stock db:shop", "web db:shop", "web stock"]
    );
    assert_eq!((map.handlers.len(), map.externals.len()), (2, 1));
    for target in ["db:shop", "web --from db:shop"] {
        let line = format!("fault set {target} --delay 1s --server {}", home.url());
        let refused = cleave(&line.split(' ').collect::<Vec<_>>()).failed(1);
        assert!(refused.stderr.contains("not a handler"), "{}", refused.stderr);
    }
}

#[test]
#[ignore = "needs components"]
fn verification_and_prediction_name_the_shared_table() {
    let home = start("apart");
    home.place(&json!({"mode": "together"}));
    let placed = Instant::now();
    let report = run(&home, "load --verify together,apart --visits 16 --json -")
        .ok()
        .json();
    let tables = &report["shared_tables"];
    assert_eq!(
        (&tables["together"], &report["findings"]),
        (&json!([]), &json!([]))
    );
    check_shared_table(&tables["apart"]);

    // The age leaves out the request that has created the tables.
    let predict = || {
        let since = format!("--since={}ms", placed.elapsed().as_millis());
        cleave(&[
            "predict",
            "--split",
            "stock",
            &since,
            "--json",
            "--server",
            &home.url(),
        ])
    };
    let refusal = predict().failed(1).stderr;
    assert!(
        refusal.contains("0 usable requests"),
        "those of sides do not count: {refusal}"
    );

    let report = wait_for("enough stored requests", || {
        run(&home, "load --no-save --rate 100 --duration 500ms --warmup 0s");
        let ran = predict();
        if ran.stdout.is_empty() { Err(ran.stderr) } else { Ok(ran.json()) }
    });
    assert_eq!(report["shared_tables"][0]["table"], "items", "{report}");
    assert!(!report["edges"].to_string().contains("db:"), "{report}");
}

#[test]
#[ignore = "soak: a comparison takes half a minute"]
fn comparison_has_the_queries_of_each_placement() {
    let home = start("together");
    let line = "load --no-save --compare together,apart --rate 20 --duration 1s --warmup 300ms --json -";
    let count = std::env::var("CLEAVE_COMPARISONS").map_or(1, |count| count.parse().expect("a number"));
    for _ in 0..count {
        let report = run(&home, line).json();
        let [together, apart] = ["together", "apart"].map(|name| &report["placements"][name]["queries"]);
        check_counts_and_loop(together);
        check_counts_and_loop(apart);
        assert_eq!(together["shared_tables"], json!([]));
        check_shared_table(&apart["shared_tables"]);
        for (name, is_remote) in [("together", false), ("apart", true)] {
            let edges = report["placements"][name]["calls"]["edges"].as_array().unwrap();
            assert!(
                edges.iter().all(|edge| (edge["remote"] == true) == is_remote),
                "{edges:?}"
            );
        }
        assert!(report["bare_round_trip_ns"].is_u64(), "{}", report["notes"]);
    }
}
