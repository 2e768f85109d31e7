//! A real client beside an experiment with faults.

use std::collections::BTreeSet;

use cleave_protocol::api::endpoints;
use serde_json::json;

use super::figures::SCENARIO;
use super::{read_report, start_load};
use crate::support::{Home, wait_for};

#[test]
fn client_sees_no_failure_while_the_sides_of_a_comparison_suffer_their_faults() {
    let home = Home::shop().start();
    std::fs::write(home.folder().join("requests.toml"), SCENARIO).unwrap();
    let arguments = "--scenario requests.toml --split cart --faults --rate 100 --duration 1s";
    let mut load = start_load(&home, arguments);

    let mut visitor = home.visitor();
    let mut side_ids = BTreeSet::new();
    for phase in ["round", "killed", "slow"] {
        wait_for(phase, || {
            visitor.buy_something();
            let experiment = home
                .api
                .fetch(&endpoints::STATUS)
                .experiment
                .ok_or_else(|| load.output())?;
            let sides = home.api.fetch(&endpoints::SIDES.at(&experiment.id)).items;
            side_ids.extend(sides.iter().map(|side| side.id));
            experiment
                .progress
                .contains(phase)
                .then_some(())
                .ok_or(experiment.progress)
        });
    }
    wait_for("the end of the experiment", || {
        visitor.buy_something();
        let experiment = home.api.fetch(&endpoints::STATUS).experiment;
        experiment.map_or(Ok(()), |experiment| Err(experiment.progress))
    });

    let (_, screen) = load.wait_exit();
    let report = read_report(&home, &screen);
    let faults = report["faults"].as_array().expect(&screen);
    let hit: Vec<_> = faults
        .iter()
        .map(|fault| json!([fault["side"], fault["fault"], fault["failed"].as_u64() > Some(0)]))
        .collect();
    assert_eq!(
        hit,
        [
            json!(["together", "killed", true]),
            json!(["together", "slow", true]),
            json!(["cart-apart", "killed", true]),
            json!(["cart-apart", "slow", true]),
        ],
        "{screen}"
    );
    assert_eq!(side_ids.len(), 2, "the faults use the sides of the comparison");
}
