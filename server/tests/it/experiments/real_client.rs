//! A real client beside an experiment with faults.

use std::collections::BTreeSet;

use cleave_protocol::api::experiments::Side;
use cleave_protocol::api::{Page, endpoints};

use super::figures::SCENARIO;
use super::{read_report, start_load, wait_for_progress};
use crate::support::{Home, Req, cleave_in, send_signal, wait_for};

#[test]
fn client_sees_no_failure_while_the_sides_of_a_comparison_suffer_their_faults() {
    let home = Home::shop().start();
    std::fs::write(home.folder().join("requests.toml"), SCENARIO).unwrap();
    // With two handlers, the faults are short.
    let arguments = "--scenario requests.toml --split cart --faults --fault-handlers cart,frontend --rate 20 --duration 1s";
    let mut load = start_load(&home, arguments);

    let mut visitor = home.visitor();
    let mut side_ids = BTreeSet::new();
    let mut buy_and_read_progress = || {
        visitor.buy_something();
        let experiment = home.api.fetch(&endpoints::STATUS).experiment?;
        // The experiment may have ended since.
        let sides = home.api.send(Req::to(&endpoints::SIDES.at(&experiment.id)));
        if sides.status.is_success() {
            side_ids.extend(sides.expect::<Page<Side>>().items.iter().map(|side| side.id));
        }
        Some(experiment.progress)
    };
    wait_for("a purchase during a fault", || match buy_and_read_progress() {
        Some(progress) if progress.contains("killed") || progress.contains("slow") => Ok(()),
        _ => Err(load.output()),
    });
    wait_for("the end of the experiment", || {
        buy_and_read_progress().map_or(Ok(()), Err)
    });

    let (_, screen) = load.wait_exit();
    let report = read_report(&home, &screen);
    let faults = report["faults"].as_array().expect(&screen);
    assert_eq!(
        faults.len(),
        7,
        "one kill of the monolith hits both handlers: {screen}"
    );
    assert!(
        faults.iter().all(|fault| fault["failed"].as_u64() > Some(0)),
        "{screen}"
    );
    assert_eq!(report["busy"][0]["handlers"][0], "cart", "{screen}");
    assert_eq!(report["interrupted"], false);
    assert_eq!(side_ids.len(), 2, "the faults use the sides of the comparison");
}

#[test]
fn comparison_calls_no_handler_of_the_operator_and_is_incomplete_until_its_faults_end() {
    let home = Home::shop().start();
    std::fs::write(home.folder().join("requests.toml"), SCENARIO).unwrap();
    let calls = || -> u64 {
        let handlers = home.api.fetch(&endpoints::HANDLERS).items;
        handlers.iter().map(|handler| handler.stats.calls).sum()
    };
    let listed = || {
        cleave_in(&home.folder(), &["load", "ls", "--runs-dir=runs"])
            .ok()
            .stdout
    };

    let before = calls();
    let arguments = "--scenario requests.toml --split cart --faults --rate 20 --duration 1s";
    let mut load = start_load(&home, arguments);
    wait_for_progress(&home, "without a fault");
    assert!(listed().contains("running"), "{}", listed());
    let shown = cleave_in(&home.folder(), &["load", "show", "last", "--runs-dir=runs"])
        .ok()
        .stdout;
    assert!(
        shown.contains("still running") && !shown.contains("Stopped"),
        "{shown}"
    );

    // A process that is killed now leaves this file.
    let stored = std::fs::read_to_string(home.folder().join("runs/1.json")).unwrap();
    assert!(stored.contains("lacks the results of the faults"), "{stored}");

    send_signal(load.id(), libc::SIGINT);
    let (_, screen) = load.wait_exit();
    let report = read_report(&home, &screen);
    assert!(
        report["interrupted"] == true && screen.contains("Stopped early"),
        "{screen}"
    );
    assert!(listed().contains("stopped early"));
    assert_eq!(calls(), before);

    let plain = "--scenario requests.toml --rate 10 --duration 500ms --warmup 0s";
    let (_, screen) = start_load(&home, plain).wait_exit();
    assert!(report["operation_calls"][1].is_object(), "{report}");
    assert_eq!(
        report["operation_calls"],
        read_report(&home, &screen)["operation_calls"]
    );
}

#[test]
fn discovery_and_setup_of_a_comparison_reach_no_handler_of_the_operator() {
    const PREPARED: &str = r#"
        variables.product.discover = { path = "/", attribute = "data-product" }
        setup = [{ path = "/cart" }]

        [[operations]]
        name = "product"
        steps = [{ path = "/product/{product}" }]
    "#;
    let home = Home::shop().start();
    std::fs::write(home.folder().join("requests.toml"), PREPARED).unwrap();
    let requests = || home.api.fetch(&endpoints::STATUS).requests;
    let before = requests();

    let arguments = "--scenario requests.toml --split catalog --rate 20 --duration 1s --users 4";
    let (_, screen) = start_load(&home, arguments).wait_exit();

    let report = read_report(&home, &screen);
    assert!(
        report["placements"]["together"]["requests"].as_u64() > Some(0),
        "{screen}"
    );
    assert_eq!(requests(), before);
    assert_eq!(home.api.fetch(&endpoints::EDGES).items, []);
}

#[test]
fn trial_of_the_rate_calls_no_handler_of_the_operator() {
    let home = Home::shop().start();
    std::fs::write(home.folder().join("requests.toml"), SCENARIO).unwrap();
    let requests = || home.api.fetch(&endpoints::STATUS).requests;
    let before = requests();

    let arguments = "--scenario requests.toml --peak 2 --compare-policies --duration 5m";
    let mut load = start_load(&home, arguments);
    wait_for_progress(&home, "together without policies");
    let experiment = home.api.fetch(&endpoints::STATUS).experiment.unwrap();
    let sides = home.api.fetch(&endpoints::SIDES.at(&experiment.id)).items;
    assert_eq!(
        Vec::from_iter(sides.iter().map(|side| (side.id.0, side.name.as_str()))),
        [(2, "together without policies"), (3, "together with policies")],
        "the base replaces the side of the trial"
    );
    assert_eq!(requests(), before);

    send_signal(load.id(), libc::SIGINT);
    load.wait_exit();
}
