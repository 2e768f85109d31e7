//! `cleave compare --rank` with generated applications.
//!
//! The test here asserts only what noise cannot change. Verdicts and figures that depend on measured times are in
//! `accuracy`, which needs an idle machine.

mod accuracy;
mod application;
mod known_cuts;

use std::path::Path;

use cleave_protocol::api::endpoints;
use serde_json::{Value, json};

use self::application::Step::{Call, Write};
use self::application::{Application, Operation, SCENARIO_FILE};
use crate::support::{CommandOutput, Home, children_of, cleave_in, wait_for};

/// Every cut shares a table, so no measured time can make one worth it.
const ENTANGLED: Application = Application {
    operations: &[
        Operation {
            name: "order",
            percent: 75,
            steps: &[Write("orders")],
        },
        Operation {
            name: "invoice",
            percent: 25,
            steps: &[Call("billing", 1)],
        },
    ],
    functions: &[
        ("billing", &[Write("orders"), Call("tax", 2), Write("rates")]),
        ("tax", &[Write("rates")]),
    ],
};

/// Runs a command of `cleave` for a node, in the folder of its application.
fn run(home: &Home, folder: &Path, line: &str) -> CommandOutput {
    let url = home.url();
    cleave_in(folder, &Vec::from_iter(line.split(' ').chain(["--server", &url])))
}

fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap_or_else(|| panic!("{list} is no list"))
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("{value} is no number"))
}

/// Returns the cut of a ranking that has this name.
fn cut<'r>(report: &'r Value, name: &str) -> &'r Value {
    let ranking = &report["ranking"];
    let found = items(&ranking["cuts"]).iter().find(|cut| cut["cut"] == name);
    found.unwrap_or_else(|| panic!("no cut `{name}` in {ranking:#}"))
}

/// Checks a ranking of [`ENTANGLED`] with the typed cut `billing+tax`.
fn assert_facts(report: &Value) {
    let ranking = &report["ranking"];
    assert_eq!(ranking["verdict"]["decision"], "split-nothing", "{ranking:#}");

    let expected = [
        ("billing+tax", true, 0.25, json!(["app.orders"])),
        ("billing", false, 0.75, json!(["app.orders", "app.rates"])),
    ];
    for (name, is_typed, crossing_calls, tables) in expected {
        let cut = cut(report, name);
        let shared: Value = items(&cut["shared"])
            .iter()
            .map(|state| state["name"].clone())
            .collect();
        assert_eq!(shared, tables, "{cut:#}");
        assert_eq!(cut["is_typed"], is_typed, "{cut:#}");

        let rounded = |field: &str| (number(&cut[field]) * 1e6).round() / 1e6;
        assert_eq!(rounded("request_share"), 0.25, "{cut:#}");
        assert_eq!(rounded("crossing_calls"), crossing_calls, "{cut:#}");

        // No invoice survives. A stall can lower the share, or raise it by failing requests before the kill.
        let side = &report["placements"][cut["side"].as_str().expect("a name")];
        let surviving_max = if number(&side["errors"]) == 0.0 { 0.75 } else { 1.0 };
        assert!(rounded("surviving_share") <= surviving_max, "{cut:#}");
    }
}

#[test]
fn ranking_has_the_facts_of_each_cut_and_is_stored_and_repeated_beside_the_handlers_of_the_operator() {
    let (home, folder) = ENTANGLED.start();
    let folder = folder.path();
    let before = (home.placement(), children_of(home.pid()));

    let options = "--split tax+billing --duration 1s --name entangled --html r.html --markdown r.md --json";
    let report = run(
        &home,
        folder,
        &format!("compare --rank --scenario {SCENARIO_FILE} {options}"),
    )
    .json();
    assert_facts(&report);

    for (file, heading) in [("r.html", ">Obstacles<"), ("r.md", "# Obstacles")] {
        let page = std::fs::read_to_string(folder.join(file)).unwrap();
        for text in [
            "Split nothing.",
            "billing + tax",
            heading,
            "from both sides of the cut",
        ] {
            assert!(page.contains(text), "no `{text}` in {page}");
        }
    }

    let stored = cleave_in(folder, &["load", "show", "entangled", "--json"])
        .ok()
        .json();
    assert_eq!(stored["ranking"]["verdict"], report["ranking"]["verdict"]);
    assert_facts(&stored);
    assert_facts(&run(&home, folder, "load repeat entangled --json -").json());

    // A size for a rate leaves the ranking as it is.
    let earlier = cleave_in(folder, &["load", "show", "last", "--json"]).ok().json();
    let sized = run(&home, folder, "load repeat last --size-for 20 --json -").json();
    assert_eq!(sized["ranking"]["verdict"], earlier["ranking"]["verdict"]);
    assert_eq!(sized["started_unix_ms"], earlier["started_unix_ms"]);
    assert_eq!(sized["sizes"]["rate_per_s"], 20.0);
    assert_eq!(sized["scenario_file"], SCENARIO_FILE);

    assert_eq!(home.placement(), before.0);
    assert_eq!(home.api.fetch(&endpoints::FAULTS).items, []);
    assert!(home.handlers().iter().all(|handler| handler.stats.calls == 0));
    wait_for("the end of the sides", || {
        let processes = children_of(home.pid());
        if processes == before.1 { Ok(()) } else { Err(format!("{processes:?}")) }
    });
}
