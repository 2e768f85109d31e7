//! The sentences with which a report begins: what a placement costs, which calls cause most of it, and how much of that
//! no program could avoid.
//!
//! A difference is named only if a verdict is behind it. Everything else is "no clear difference". A spoiled run gives
//! no advice.

use protocol::name::RESERVED;

use super::edges::{self, AddedTime};
use super::{ComparedMetric, ComparedOperation, Comparison, PlacementResult, Report, answers, peak};
use crate::format;
use crate::reports::focus::process_of;
use crate::reports::plan::Measurement;

/// Returns the answer of a report as sentences, the most important first. There is at least one.
pub(super) fn sentences(report: &Report) -> Vec<String> {
    if let Some(peak) = &report.peak {
        return peak::sentences(peak);
    }
    if report.comparisons.is_empty() {
        return report.placements.iter().flat_map(single).collect();
    }
    let compared = report.comparisons.iter().filter_map(|comparison| {
        let (base, other) = report.compared(comparison)?;
        Some((comparison, base, other))
    });
    let mut sentences = Vec::new();
    for (comparison, base, other) in compared {
        let subject = subject(report, base, other);
        sentences.push(cost(report, comparison, &subject));
        if slowest(report, comparison).is_some_and(|operation| operation.metric.other > operation.metric.base)
        {
            let added = edges::added(base, other);
            sentences.push(cause(report, &added));
            sentences.extend(unavoidable(report, &added));
        }
    }
    sentences.push(match report.other_machines() {
        0 => "All processes ran on one host. This shows the price of a split, not its benefits: independent scaling, \
              updates and failures. `cleave load --scale HANDLER=2` and `cleave load --faults` measure the first and \
              the last."
            .to_owned(),
        others => format!(
            "The handlers ran on up to {} machines, so the times include the network between them.",
            others + 1
        ),
    });
    sentences
}

/// Names the change from the base to the other placement.
fn subject(report: &Report, base: &PlacementResult, other: &PlacementResult) -> String {
    if let Some(split) = split(report) {
        return split;
    }
    match (base.processes, other.processes) {
        (Some(1), Some(count)) if count > 1 && report.comparisons.len() == 1 => {
            format!("Split into {count} processes")
        }
        _ => format!("With {} instead of {}", other.name, base.name),
    }
}

/// Names the change if it only gives the handlers of the focus processes of their own.
fn split(report: &Report) -> Option<String> {
    let Measurement::Comparison(plan) = &report.plan.as_ref()?.measurement else {
        return None;
    };
    let (focus, [base, other]) = (plan.focus.as_ref()?, plan.sides.as_slice()) else {
        return None;
    };
    let is_split = focus.handlers.iter().all(|handler| {
        process_of(&base.placement, handler).len() != 1 && process_of(&other.placement, handler).len() == 1
    });
    let place = format::noun(
        focus.handlers.len() as u64,
        "its own process",
        "processes of their own",
    );
    is_split.then(|| format!("With {} in {place}", focus.handlers_text()))
}

/// Describes what the other placement costs.
fn cost(report: &Report, comparison: &Comparison, subject: &str) -> String {
    let judged: Vec<&ComparedOperation> = judged(report, comparison).collect();
    let latency = match (slowest(report, comparison), judged.as_slice()) {
        (Some(operation), _) => {
            let (range, more) = answers::range(&operation.metric);
            format!("\"{}\" takes {range} {more}", operation.name)
        }
        (None, []) => return format!("{subject}: there are not enough valid measurements for an answer."),
        (None, [only]) if report.focus().is_some() => {
            format!("there is no clear difference for \"{}\"", only.name)
        }
        (None, all)
            if all
                .iter()
                .all(|operation| operation.metric.answer == "equivalent") =>
        {
            "no operation takes clearly more or less time".to_owned()
        }
        (None, _) => uncertain_text(report, comparison),
    };
    // With a focus, the CPU time is that of another mix than the user's.
    let cpu = comparison
        .metric("cpu_per_request")
        .filter(|_| report.focus().is_none());
    let cpu = cpu.and_then(|cpu| cpu_text(cpu, report.rate_per_s));
    let cpu = cpu.map_or_else(String::new, |cpu| format!(", and {cpu}"));
    format!("{subject}, {latency}{cpu}.")
}

/// Describes a run that was too short for a verdict about single operations. All requests together may have one.
fn uncertain_text(report: &Report, comparison: &Comparison) -> String {
    let median = comparison.metric("p50");
    let median = median.filter(|p50| p50.has_winner() && report.focus().is_none());
    match median.and_then(|p50| p50.ratio) {
        Some((ratio, low, high)) => {
            let [ratio, low, high] = [ratio, low, high].map(format::ratio);
            format!("the median request takes {ratio} times as long (95 % interval {low} to {high})")
        }
        None => "there is no clear difference for any operation".to_owned(),
    }
}

/// Returns the operations that the answer is about and that have an interval.
fn judged<'r>(report: &'r Report, comparison: &'r Comparison) -> impl Iterator<Item = &'r ComparedOperation> {
    let focus = report.focus();
    comparison.operations.iter().filter(move |operation| {
        operation.metric.interval.is_some()
            && focus.is_none_or(|focus| focus.operations.contains(&operation.name))
    })
}

/// Returns the operation whose median differs most, if the difference is clear.
pub(super) fn slowest<'r>(report: &'r Report, comparison: &'r Comparison) -> Option<&'r ComparedOperation> {
    let size = |operation: &&ComparedOperation| operation.metric.difference.unwrap_or_default().abs();
    let clear = judged(report, comparison).filter(|operation| operation.metric.has_winner());
    clear.max_by(|a, b| size(a).total_cmp(&size(b)))
}

/// Describes the difference in CPU time as cores at this rate.
fn cpu_text(cpu: &ComparedMetric, rate_per_s: f64) -> Option<String> {
    let rate = format::significant(rate_per_s);
    if !cpu.has_winner() {
        let is_equal = cpu.answer == "equivalent";
        return is_equal.then(|| format!("{rate} requests/s need the same CPU"));
    }
    let (low, high) = cpu.interval?;
    let (low, high, more) = if cpu.other > cpu.base { (low, high, "more") } else { (-high, -low, "fewer") };
    let [low, high] = [low, high].map(|seconds| format::significant(seconds * rate_per_s));
    Some(format!(
        "{rate} requests/s need {} {more} cores",
        format::range(&low, &high)
    ))
}

/// Names the calls that add most of the time.
fn cause(report: &Report, added: &[AddedTime<'_>]) -> String {
    let Some(AddedTime { edge, share, .. }) = added.first() else {
        return "Which calls add this time is unknown, because no traces of this run were stored.".to_owned();
    };
    // The ingress and the platform's services cannot be moved.
    let is_fixed = [&edge.caller, &edge.callee]
        .iter()
        .any(|name| RESERVED.contains(&name.as_str()));
    let advice = if is_fixed || report.is_spoiled() { "" } else { ": keep these two together" };
    format!(
        "The largest part of the added time, {:.0} %, is on the calls from {} to {}{advice}.",
        share * 100.0,
        edge.caller,
        edge.callee
    )
}

/// Says how much of the added time is that of the machine, and not of Cleave.
fn unavoidable(report: &Report, added: &[AddedTime<'_>]) -> Option<String> {
    let round_trip_ns = report.bare_round_trip_ns.filter(|_| !report.is_spoiled())?;
    Some(format!(
        "Any program would pay about {:.0} % of the time that the remote calls add: a bare round trip takes {} on \
         this machine.",
        edges::bare_share(added, round_trip_ns)? * 100.0,
        format::duration(round_trip_ns)
    ))
}

/// Describes a run without a comparison.
fn single(placement: &PlacementResult) -> Vec<String> {
    let name = &placement.name;
    let latency = placement
        .latency_ns
        .filter(|_| placement.requests > placement.errors);
    let Some(latency) = latency else {
        return vec![format!("No request to {name} succeeded.")];
    };
    let mut sentences = vec![format!(
        "{} answered {} requests/s: half of them within {}, and 99 % within {}.",
        format::capitalized(name),
        format::significant(placement.answered_per_s),
        format::duration(latency.p50),
        format::duration(latency.p99)
    )];
    let edges = placement.calls.as_ref().map(|calls| calls.edges.as_slice());
    if let Some([edge, ..]) = edges {
        sentences.push(format!(
            "Of all calls between handlers, those from {} to {} have the largest overhead: {} per request.",
            edge.caller,
            edge.callee,
            format::duration(edge.request_overhead_ns)
        ));
    }
    sentences
}
