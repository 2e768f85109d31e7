//! Every place that reads an edge accepts every spelling that a command or a page prints.

use cleave_protocol::api::endpoints;
use cleave_protocol::{EdgeName, Transport};
use serde_json::json;

use crate::cli::run_against;
use crate::support::{Home, Req, cleave, component, wait_for};

/// The name under which the node keeps the settings of the edge.
const NAME: &str = "frontend -> shop:catalog/catalog";
const SPELLINGS: [&str; 7] = [
    "frontend -> catalog",
    "frontend->catalog",
    "frontend → catalog",
    "frontend..catalog",
    NAME,
    "frontend → shop:catalog/catalog@0.1.0",
    "frontend -> catalog@shop:catalog/catalog@0.1.0",
];

#[test]
fn commands_queries_and_api_accept_every_spelling() {
    let home = Home::shop().start();
    let trace = home.ingress.send(Req::get("/")).header("x-trace-id").to_owned();
    wait_for("the trace", || {
        let found = home.api.fetch(&endpoints::TRACES.with("edge", NAME));
        found.items.first().map(drop).ok_or_else(|| "none".to_owned())
    });

    for edge in SPELLINGS {
        check_commands(&home, edge, &trace);
        check_api(&home, edge);
    }
}

fn check_commands(home: &Home, edge: &str, trace: &str) {
    let query = format!("{{ edge = \"{edge}\" }}");
    let file = home.rules_file().with_file_name("placement.toml");
    let placement = format!("[placement]\nmode = 'together'\n[edge.'{edge}']\ntransport = 'codec'");
    std::fs::write(&file, placement).expect("a file");

    for (arguments, expected) in [
        (&["trace", "ls", "--edge", edge][..], trace),
        (&["trace", "ls", "--query", &query], trace),
        (&["policy", "set", edge, "--breaker"], NAME),
        (&["policy", "show", edge], "breaker after 5 failures"),
        (&["policy", "rm", edge], "shedding"),
        (&["fault", "set", edge, "--delay", "1ms"], "frontend -> catalog: "),
        (&["fault", "rm", edge], "frontend -> catalog: no fault"),
        (&["place", &file.display().to_string()], NAME),
        (&["edge", "show", edge], "codec"),
    ] {
        let printed = run_against(home, arguments).ok().stdout;
        assert!(printed.contains(expected), "{arguments:?}: {printed}");
    }
}

fn check_api(home: &Home, edge: &str) {
    assert_eq!(
        home.api.fetch(&endpoints::TRACES.with("edge", edge)).items.len(),
        1,
        "{edge}"
    );

    let placed = home.place(&json!({ "mode": "together", "edges": { edge: { "transport": "direct" } } }));
    let rules = Vec::from_iter(placed.actual.edge_rules().keys().map(EdgeName::unversioned));
    assert_eq!(rules, [NAME.parse().expect("an edge")], "{edge}");

    for request in [
        Req::to(&endpoints::SET_EDGE_POLICY).json(&json!({ "edge": edge })),
        Req::to(&endpoints::SET_DELIVERY).json(&json!({ "edge": edge, "via": "call" })),
    ] {
        let response = home.api.send(request);
        assert!(response.status.is_success(), "{edge}: {}", response.text());
    }
}

#[test]
fn configuration_can_name_callees() {
    let rules = "[ingress]
root = 'frontend'
[edge.'checkout -> email']
via = 'queue'
[edge.'frontend → catalog']
timeout = '27s'
transport = 'codec'
[edge.'cart..store']
transport = 'codec'
[edge.'frontend -> crat']
timeout = '1s'";
    let home = Home::shop().rules(rules).start();
    home.wait_logged("did you mean `frontend -> cart`");
    home.wait_queue("checkout.email", |_| true);

    let policies = home.api.fetch(&endpoints::POLICIES).edges;
    let timeouts = Vec::from_iter(
        policies
            .iter()
            .map(|it| (it.edge.to_string(), it.policy.timeout_ms)),
    );
    assert_eq!(timeouts, [(NAME.to_owned(), Some(27_000))]);

    home.ingress.send(Req::get("/"));
    let mut edges = home.api.fetch(&endpoints::EDGES).items;
    edges.retain(|edge| edge.transport == Transport::Codec);
    let encoded = Vec::from_iter(
        edges
            .iter()
            .map(|edge| format!("{} -> {}", edge.caller, edge.callee)),
    );
    assert_eq!(encoded, ["cart -> state", "frontend -> catalog"]);
}

#[test]
fn check_reports_the_rule_of_a_callee_at_its_line() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("cleave.toml");
    std::fs::write(
        &file,
        "\n[edge.'recommendation -> catalog']\nidempotent = ['nothing']",
    )
    .expect("a file");

    let [file, caller] = [file, component("recommendation")].map(|path| path.display().to_string());
    let printed = cleave(&["check", "--config", &file, &caller]).stderr;
    assert!(
        printed.contains("line 2: `edge.\"recommendation -> catalog\"`") && printed.contains("`nothing`"),
        "{printed}"
    );
}
