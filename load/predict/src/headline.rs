//! Puts the result of a prediction into sentences.

use cleave_common::statistics::MARGIN;
use cleave_protocol::api::advice::{SplitAdvice, SplitVerdict, WorkCause, WorkItem};
use cleave_protocol::api::predictions::{
    CallSum, ChangeRange, PredictedOperation, Prediction, RankedBoundary,
};
use cleave_protocol::format::rough_duration;
use cleave_report::format;

use crate::advice::{Distance, the_tables, written_across};
use crate::engine::outcome::most_changed;
use crate::systems::list;

/// Share of a latency from which on its change is worth a decision.
pub(crate) const WORTHWHILE: f64 = MARGIN;
const AVERAGE: &str = "an average request";

/// Lists names in a sentence.
pub(crate) fn names(names: &[String]) -> String {
    match names {
        [first, second] => format!("{first} and {second}"),
        _ => list(names),
    }
}

/// Describes a change of a latency: `saves 2.1 to 3.4 ms of the 10.1 ms of GET /cart`.
fn effect(change: ChangeRange, now_ns: u64, subject: &str) -> String {
    let latency = format!("the {} of {subject}", format::duration(now_ns));
    match (change.low.signum(), change.high.signum()) {
        (0, 0) => format!("does not change {latency}"),
        (-1, 1) => format!("changes {latency} by {change}"),
        (-1, _) => format!("saves {} of {latency}", gain(change, now_ns)),
        _ => format!("adds {} to {latency}", change.size()),
    }
}

/// Leaves out a larger end that is nearly the whole latency, because that holds for every gain.
fn gain(change: ChangeRange, now_ns: u64) -> String {
    if change.high < 0 && -change.low as f64 >= now_ns as f64 * (1.0 - MARGIN) {
        return format!("at least {}", rough_duration(change.high.unsigned_abs()));
    }
    change.size()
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

/// Names the best merge, and the verdict on the splits.
pub(crate) fn of_ranking(prediction: &Prediction) -> Option<String> {
    let mean_ns = prediction.mean_ns?;
    let sentences = Vec::from_iter(
        of_merges(prediction, mean_ns)
            .into_iter()
            .chain(of_splits(prediction, mean_ns)),
    );
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

fn of_merges(prediction: &Prediction, mean_ns: u64) -> Option<String> {
    let merges = &prediction.merges;
    let (best, others) = merges.split_first()?;
    let change = best.change_ns?;
    let (pair, effect) = (names(&best.names), effect(change, mean_ns, AVERAGE));
    let among = if merges.iter().all(|row| row.change_ns.is_some()) {
        ""
    } else {
        " of those with a number"
    };
    if !merges.iter().any(|merge| is_worthwhile(merge, mean_ns)) {
        return Some(format!(
            "No merge is worth making for latency: the best{among}, {pair}, {effect}."
        ));
    }

    // An average hides what the few requests gain that make these calls.
    let most = best
        .operation
        .as_ref()
        .filter(|_| prediction.operations.len() > 1)
        .and_then(|row| {
            Some(format!(
                ", and {} of {}",
                gain(
                    row.change_ns.filter(|change| change.high < 0)?,
                    row.current_ns?.p50
                ),
                row.name
            ))
        });
    let most = most.unwrap_or_default();
    Some(match others.first().filter(|second| is_tie(best, second)) {
        Some(second) => format!(
            "It is a tie between merging {pair}, and {}: the first {effect}{most}.",
            names(&second.names)
        ),
        None => format!("Merging {pair} is best{among}: it {effect}{most}."),
    })
}

/// A merge is better than another one only if it clearly saves more at both ends of their ranges.
fn is_tie(best: &RankedBoundary, second: &RankedBoundary) -> bool {
    let is_close = |best: i64, second: i64| second as f64 <= best as f64 * (1.0 - MARGIN);
    best.change_ns
        .zip(second.change_ns)
        .is_some_and(|(best, second)| is_close(best.low, second.low) || is_close(best.high, second.high))
}

fn of_splits(prediction: &Prediction, mean_ns: u64) -> Option<String> {
    let best = prediction.splits.first()?;
    let advice = best.advice.as_ref()?;
    if !advice.is_worthwhile {
        return Some(closest(&best.names, advice, Distance::of(&prediction.work)));
    }

    let cost = match best.change_ns {
        _ if best.calls_per_request == 0.0 => " No call becomes remote.".to_owned(),
        Some(ChangeRange { high: 0, .. }) => " No response waits for its remote calls.".to_owned(),
        Some(change) if is_rough(prediction) => format!(
            " By a rough estimate, the split {}.",
            effect(change, mean_ns, AVERAGE)
        ),
        Some(change) => format!(" The split {}.", effect(change, mean_ns, AVERAGE)),
        None => String::new(),
    };
    Some(format!(
        "The best candidate to split off is {}: {}.{cost}{}{}",
        together(&best.names),
        advice.reason,
        shared_tables(advice),
        read_by_others(advice, &prediction.work)
    ))
}

/// Names the tables of a candidate that other modules only read.
fn read_by_others(advice: &SplitAdvice, work: &[WorkItem]) -> String {
    let is_read = |table: &&String| {
        let mut reads = work.iter().filter(|item| item.cause == WorkCause::ForeignRead);
        reads.any(|item| item.subject == **table) && !advice.tables_written_across.contains(table)
    };
    match &Vec::from_iter(advice.tables.iter().filter(is_read).cloned())[..] {
        [] => String::new(),
        tables => format!(" Other modules read {}.", the_tables(tables)),
    }
}

/// Names the tables that still connect a candidate with other modules.
fn shared_tables(advice: &SplitAdvice) -> String {
    match (&advice.tables_written_across[..], &advice.foreign_tables_read[..]) {
        ([], []) => String::new(),
        ([], read) => format!(" But it reads {} across its boundary.", the_tables(read)),
        (written, []) => format!(" But {}.", written_across(written)),
        (written, read) => format!(
            " But {}, and it reads {}.",
            written_across(written),
            the_tables(read)
        ),
    }
}

/// Names the nearest split, although it is no good one yet.
fn closest(names: &[String], advice: &SplitAdvice, distance: Distance) -> String {
    let (name, reason) = (together(names), &advice.reason);
    match (advice.verdict, distance.untangled()) {
        (SplitVerdict::Entangled, Some(untangled)) => {
            format!("No module is ready to be split off. Closest: {name}, after {untangled}.")
        }
        (SplitVerdict::TooLittleRecorded, _) => {
            format!("Too little is recorded for a verdict. Closest: {name}, but {reason}.")
        }
        _ => format!("No module is worth a service of its own. Closest: {name}, but {reason}."),
    }
}

/// Returns true for splits of modules. Fewer than 80 % of their ranges hold, as `docs/measure/predict.md` shows.
pub(crate) fn is_rough(prediction: &Prediction) -> bool {
    let request = &prediction.request;
    request.by.is_some() && (!request.split.is_empty() || !prediction.splits.is_empty())
}

fn together(names: &[String]) -> String {
    match names {
        [first, others @ ..] if !others.is_empty() => format!("{first} with {}", format::list(others)),
        _ => names.concat(),
    }
}

/// States a verdict with its reason.
pub(crate) fn verdict(names: &[String], advice: &SplitAdvice) -> String {
    let verdict = match advice.verdict {
        SplitVerdict::Candidate if advice.is_worthwhile => "is a candidate:",
        SplitVerdict::Candidate => "could be split off, but",
        SplitVerdict::Entangled => "is entangled:",
        SplitVerdict::Library => "is a library to copy:",
        SplitVerdict::TooLittleRecorded => "has too little recorded:",
    };
    format!("{} {verdict} {}.", together(names), advice.reason)
}

/// Returns the row that a headline is about, with its name. The median of all requests hides a change that only some of
/// them have.
pub(crate) fn subject(prediction: &Prediction) -> Option<(&str, &PredictedOperation)> {
    let all = ("a request", &prediction.total);
    if prediction.operations.len() == 1 || !prediction.total.affected {
        return Some(all);
    }

    let changed = most_changed(&prediction.operations).map(|row| (row.name.as_str(), row));
    changed.or_else(|| (prediction.total.change_ns != Some(ChangeRange::default())).then_some(all))
}

/// Says what a change does, if that has a number. `change` begins the sentence.
pub(crate) fn of_change(prediction: &Prediction, change: &str) -> Option<String> {
    let (name, row) = subject(prediction)?;
    let kind = if is_rough(prediction) { "a rough estimate" } else { "estimated" };
    Some(format!(
        "{change} {} (p50, {kind}).",
        effect(row.change_ns?, row.current_ns?.p50, name)
    ))
}

/// Shows how an estimate comes about: `11 calls in sequence × about 250 µs`.
pub(crate) fn sum(sum: &CallSum) -> String {
    let kinds = [
        (sum.in_sequence, "in sequence"),
        (sum.in_parallel, "in parallel"),
        (sum.in_background, "that no response waits for"),
        (sum.unordered, "that may not be awaited"),
    ];
    let counts = kinds
        .into_iter()
        .filter(|(calls, _)| *calls > 0.0)
        .enumerate()
        .map(|(index, (calls, kind))| {
            let number = if calls.fract() == 0.0 {
                format::count(calls as u64)
            } else {
                format::ratio(calls)
            };
            let noun = if index > 0 {
                ""
            } else if calls == 1.0 {
                "call "
            } else {
                "calls "
            };
            format!("{number} {noun}{kind}")
        });

    let about = if sum.each_ns.low == sum.each_ns.high { "about " } else { "" };
    let hidden = if sum.is_hidden {
        ", but work at the same time hides most of that"
    } else {
        ""
    };
    let has_both_signs = sum.each_ns.low < 0 && sum.each_ns.high > 0;
    let each = if has_both_signs { sum.each_ns.to_string() } else { sum.each_ns.size() };
    format!(
        "{} × {about}{each}{hidden}",
        format::list(&Vec::from_iter(counts))
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gain_of_the_whole_latency_is_not_claimed() {
        let change = ChangeRange {
            low: -40_900_000,
            high: -27_000_000,
        };
        assert_eq!(gain(change, 40_900_000), "at least 27 ms");
        assert_eq!(gain(change, 50_000_000), "27 to 41 ms");
    }

    #[test]
    fn sum_between_a_gain_and_a_loss_has_signs() {
        let calls = CallSum {
            in_sequence: 3.0,
            each_ns: ChangeRange {
                low: -1_000_000,
                high: 2_000_000,
            },
            ..CallSum::default()
        };
        assert_eq!(sum(&calls), "3 calls in sequence × -1.0 to +2.0 ms");
    }
}
