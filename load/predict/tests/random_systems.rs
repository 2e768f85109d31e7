//! Predictions for seeded random systems, compared with what a simulated merge really changes.
//!
//! `CLEAVE_SYSTEMS` sets the number of systems. The seeds count from 0.

#[path = "random_systems/oddities.rs"]
mod oddities;
#[path = "random_systems/random.rs"]
mod random;
#[path = "random_systems/recorder.rs"]
mod recorder;
#[path = "random_systems/simulator.rs"]
mod simulator;
#[path = "random_systems/system.rs"]
mod system;

use std::collections::BTreeMap;

use cleave_load_predict::systems::SpanSet;
use cleave_protocol::Span;
use cleave_protocol::api::predictions::{ChangeRange, Prediction, PredictionRequest};

use oddities::Oddity;
use random::Random;
use simulator::Recording;
use system::{OPERATIONS, SERVICES, System};

const SYSTEMS: u64 = 200;
const ODD_SYSTEMS: u64 = 30;

/// What a merge really changes, in ms. A gain is negative.
struct Truth {
    names: [&'static str; 2],
    mean: f64,
    /// The operation whose median changes most.
    operation: &'static str,
    p50: f64,
}

impl Truth {
    fn new(system: &System, now: &Recording, pair: [usize; 2]) -> Self {
        let merged = simulator::merge(system, now, pair);
        let changes = merged.iter().zip(&now.latencies);
        let changes = changes.map(|(after, before)| median(after) - median(before));
        let (operation, p50) = OPERATIONS
            .into_iter()
            .zip(changes)
            .max_by(|a, b| a.1.abs().total_cmp(&b.1.abs()))
            .expect("a system has an operation");
        Self {
            names: pair.map(|service| SERVICES[service]),
            mean: mean(&merged.concat()) - mean(&now.latencies.concat()),
            operation,
            p50,
        }
    }
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() - 1) / 2].midpoint(sorted[sorted.len() / 2])
}

fn predict(traces: &[Vec<Span>], request: &PredictionRequest) -> Result<Prediction, String> {
    let mut set = SpanSet::new(request).map_err(|refused| refused.to_string())?;
    for trace in traces {
        set.add(trace);
    }
    set.predict().map_err(|refused| refused.to_string())
}

/// Fails unless the first recommendation really gains at least 90 % of what the best merge gains.
fn check_ranking(traces: &[Vec<Span>], truths: &[Truth], best: &Truth) -> Result<(), String> {
    let ranking = predict(traces, &PredictionRequest::default())?;
    let Some(first) = ranking.merges.first().filter(|first| first.change_ns.is_some()) else {
        return Err(format!("no number: {}", ranking.headline));
    };
    let is_first = |truth: &&Truth| {
        first.names.len() == 2
            && first
                .names
                .iter()
                .all(|name| truth.names.contains(&name.as_str()))
    };
    let change = truths.iter().find(is_first).map_or(0.0, |truth| truth.mean);
    if change <= 0.9 * best.mean {
        return Ok(());
    }
    Err(format!(
        "first is {:?} with a true {change:.2} ms, predicted {}",
        first.names,
        first.change_ns.unwrap_or_default()
    ))
}

/// Returns the ends of the predicted change of the median, in ms.
fn predicted_range(traces: &[Vec<Span>], truth: &Truth) -> Result<[f64; 2], String> {
    let request = PredictionRequest {
        merge: vec![truth.names.map(String::from).to_vec()],
        ..PredictionRequest::default()
    };
    let prediction = predict(traces, &request)?;
    let mut operations = prediction.operations.iter();
    let operation = operations.find(|operation| operation.name.contains(truth.operation));
    match operation.and_then(|operation| operation.change_ns) {
        Some(ChangeRange { low, high }) => Ok([low, high].map(|ns| ns as f64 / 1e6)),
        None => Err(format!("no number: {}", prediction.headline)),
    }
}

#[test]
#[expect(clippy::print_stdout, reason = "the misses show where predictions are weak")]
fn predictions_hold_for_random_systems() {
    let systems = std::env::var("CLEAVE_SYSTEMS").map_or(SYSTEMS, |text| text.parse().unwrap());
    let mut in_range = 0;
    let mut well_ranked = 0;
    let mut widths = Vec::new();
    for seed in 0..systems {
        let system = System::new(seed);
        let now = simulator::record(&system);
        let truths = Vec::from_iter(system.pairs().map(|pair| Truth::new(&system, &now, pair)));
        let best = truths.iter().min_by(|a, b| a.mean.total_cmp(&b.mean)).unwrap();
        let miss = |text: String| {
            println!(
                "seed {seed} {:?}: best is {:?}, {text}",
                system.shapes, best.names
            )
        };

        match check_ranking(&now.traces, &truths, best) {
            Ok(()) => well_ranked += 1,
            Err(reason) => miss(format!("mean {:.2} ms; {reason}", best.mean)),
        }

        let truth = format!("p50 of {} {:.2} ms", best.operation, best.p50);
        let range = predicted_range(&now.traces, best);
        let width = |[low, high]: &[f64; 2]| (low / high).abs();
        widths.push(range.as_ref().map_or(f64::INFINITY, width));
        match range {
            Ok([low, high]) if (low..=high).contains(&best.p50) => in_range += 1,
            Ok([low, high]) => miss(format!("{truth}; range {low:.2} to {high:.2} ms")),
            Err(reason) => miss(format!("{truth}; {reason}")),
        }
    }

    let width = median(&widths);
    println!("In range: {in_range} of {systems}");
    println!("Best or within 10 %: {well_ranked} of {systems}");
    println!("In the median, the larger end is {width:.1} times the smaller");
    assert!(in_range * 10 >= systems * 9, "too few changes lie in their range");
    assert!(
        well_ranked * 10 >= systems * 9,
        "too few recommendations are the best"
    );
    assert!(width <= 3.0, "the ranges are too wide");
}

/// Returns the middle of the estimate of each merge.
fn gains(traces: &[Vec<Span>], more: impl Iterator<Item = Vec<Span>>) -> BTreeMap<Vec<String>, f64> {
    let all = Vec::from_iter(traces.iter().cloned().chain(more));
    let merges = predict(&all, &PredictionRequest::default())
        .expect("a ranking")
        .merges;
    merges
        .into_iter()
        .filter_map(|row| Some((row.names, -row.change_ns?.middle() as f64)))
        .collect()
}

#[test]
fn one_percent_of_odd_traces_moves_no_answer() {
    let mut moved = Vec::new();
    for seed in 0..ODD_SYSTEMS {
        let traces = simulator::record(&System::new(seed)).traces;
        let mut random = Random(seed);
        let first = random.within(0..100);
        let chosen = || {
            traces
                .iter()
                .filter(|trace| !trace.is_empty())
                .skip(first)
                .step_by(101)
        };
        // Further requests also move an answer if they are ordinary.
        let without = gains(&traces, std::iter::empty());
        let ordinary = gains(&traces, chosen().map(|trace| oddities::copy(trace)));

        for oddity in Oddity::ALL {
            let odd = gains(&traces, chosen().map(|trace| oddity.apply(trace, &mut random)));
            for (names, before) in &without {
                let allowed = 0.95 * before.min(ordinary[names])..=1.05 * before.max(ordinary[names]);
                if !odd.get(names).is_some_and(|after| allowed.contains(after)) {
                    moved.push(format!(
                        "seed {seed} {:?}, {oddity:?}, {names:?}: {before} became {:?}",
                        System::new(seed).shapes,
                        odd.get(names)
                    ));
                }
            }
        }
    }
    assert!(moved.is_empty(), "{moved:#?}");
}
