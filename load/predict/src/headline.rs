//! Puts the result of a prediction into one sentence.

use cleave_protocol::api::predictions::{ChangeRange, PredictedOperation, Prediction, RankedBoundary};

use crate::document::precise;
use crate::engine::outcome::most_changed;
use crate::systems::list;

/// Share of a latency from which on its change is worth a decision.
pub(crate) const WORTHWHILE: f64 = 0.05;

/// Lists names in a sentence.
pub(crate) fn names(names: &[String]) -> String {
    match names {
        [first, second] => format!("{first} and {second}"),
        _ => list(names),
    }
}

/// Describes a change of a latency: `saves 2.1 to 3.4 ms of the 10.05 ms of GET /cart`.
fn effect(change: ChangeRange, now_ns: u64, subject: &str) -> String {
    let latency = format!("the {} of {subject}", precise(now_ns));
    match (change.low.signum(), change.high.signum()) {
        (0, 0) => format!("does not change {latency}"),
        (-1, 1) => format!("changes {latency} by {change}"),
        (-1, _) => format!("saves {} of {latency}", change.size()),
        _ => format!("adds {} to {latency}", change.size()),
    }
}

/// Returns true if a merge may save a noticeable part of an average request, or of one operation.
fn is_worthwhile(merge: &RankedBoundary, mean_ns: u64) -> bool {
    let saves = |change: Option<ChangeRange>, now: u64| {
        change.is_some_and(|change| -change.middle() as f64 >= now as f64 * WORTHWHILE)
    };
    let in_operation =
        |row: &PredictedOperation| row.current_ns.is_some_and(|now| saves(row.change_ns, now.p50));
    saves(merge.change_ns, mean_ns) || merge.operation.as_ref().is_some_and(in_operation)
}

/// Names the best merge and the cheapest split, if they have a number.
pub(crate) fn of_ranking(prediction: &Prediction) -> Option<String> {
    let mean_ns = prediction.mean_ns?;
    let best = |rows: &[RankedBoundary]| {
        let among = if rows.iter().all(|row| row.change_ns.is_some()) {
            ""
        } else {
            " of those with enough calls"
        };
        let row = rows.first()?;
        Some((
            names(&row.names),
            among,
            effect(row.change_ns?, mean_ns, "an average request"),
        ))
    };
    let merge = best(&prediction.merges).map(|(names, among, effect)| {
        if prediction
            .merges
            .iter()
            .any(|merge| is_worthwhile(merge, mean_ns))
        {
            format!("Merging {names} is best{among}: it {effect}.")
        } else {
            format!("No boundary is worth changing for latency: the best merge{among}, {names}, {effect}.")
        }
    });
    let split = best(&prediction.splits).map(|(names, among, effect)| {
        // An average hides what the few requests pay that use the module.
        let most = prediction.splits[0]
            .operation
            .as_ref()
            .filter(|_| prediction.operations.len() > 1)
            .and_then(|row| {
                Some(format!(
                    ", and {} to {}",
                    row.change_ns.filter(|change| change.low >= 0)?.size(),
                    row.name
                ))
            });
        format!(
            "Splitting off {names} is cheapest{among}: it {effect}{}.",
            most.unwrap_or_default()
        )
    });
    let sentences = Vec::from_iter(merge.into_iter().chain(split));
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

/// Returns the row that a headline is about, with its name. The median of all requests hides a change that only some of
/// them have.
pub(crate) fn subject(prediction: &Prediction) -> Option<(&str, &PredictedOperation)> {
    if prediction.operations.iter().all(|row| row.affected) || !prediction.total.affected {
        return Some(("a request", &prediction.total));
    }
    let changed = most_changed(&prediction.operations).map(|row| (row.name.as_str(), row));
    let is_visible = prediction.total.change_ns != Some(ChangeRange::default());
    changed.or_else(|| is_visible.then_some(("a request", &prediction.total)))
}

/// Says what a change does, if that has a number. `change` begins the sentence.
pub(crate) fn of_change(prediction: &Prediction, change: &str) -> Option<String> {
    let (name, row) = subject(prediction)?;
    Some(format!(
        "{change} {} (p50, predicted).",
        effect(row.change_ns?, row.current_ns?.p50, name)
    ))
}
