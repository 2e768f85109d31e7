//! Completes a prediction from traces: its headline or the reason why it has no number, and its assumptions.

use std::collections::{BTreeSet, HashMap};

use cleave_protocol::api::predictions::{
    Finding, FindingKind, PredictedOperation, Prediction, PricedEdgeKind, TraceGapKind,
};
use cleave_report::format::{capitalized, count, plural};

use super::ranking::RANKED_MAX;
use super::simplify::Excluded;
use super::workload::Workload;
use super::{edge_name, list};
use crate::P99_REQUESTS_MIN;
use crate::assumptions::Assumed;
use crate::engine::outcome::P99_VALUES_MIN;
use crate::headline::{self, names};

/// Sets `headline`, `no_number` and `notes`, and puts the findings first that concern the headline. `no_cost` says why a
/// new call has no cost.
pub(super) fn add(prediction: &mut Prediction, workload: &Workload, no_cost: &str) {
    let request = &prediction.request;
    let headline = if request.is_ranking() {
        of_ranking(prediction, workload)
    } else {
        of_change(prediction, workload)
    };
    let best = [&prediction.merges, &prediction.splits]
        .into_iter()
        .filter_map(|rows| rows.first());
    let subjects = Vec::from_iter(
        best.map(|row| &row.names)
            .chain(&request.merge)
            .chain([&request.split])
            .flatten(),
    );
    // The first screen has one of each kind.
    let mut seen = HashMap::new();
    let rank = |finding: Finding| {
        let limits_gain = matches!(finding.kind, FindingKind::Waiting | FindingKind::HiddenGain);
        let is_other = !limits_gain && !finding.names.iter().any(|name| subjects.contains(&name));
        let before: &mut usize = seen.entry((is_other, finding.kind as u8)).or_default();
        *before += 1;
        ((is_other, *before), finding)
    };
    let mut findings = Vec::from_iter(std::mem::take(&mut prediction.findings).into_iter().map(rank));
    findings.sort_by_key(|(rank, _)| *rank);
    prediction.findings = findings.into_iter().map(|(_, finding)| finding).collect();

    // A verdict needs no number.
    let mut rows = prediction.merges.iter().chain(&prediction.splits);
    let lacks_cost = prediction.request.is_ranking() && rows.all(|row| row.change_ns.is_none());
    prediction.no_number =
        (headline.is_none() || lacks_cost).then(|| no_number(prediction, workload, no_cost));
    prediction.headline = headline.unwrap_or_else(|| {
        format!(
            "No prediction: {}.",
            prediction.no_number.as_deref().unwrap_or_default()
        )
    });

    prediction.notes = left_out(prediction, workload);
    prediction.notes.extend(limits(prediction, workload));
    if prediction.no_number.is_none() {
        prediction.assumptions = assumptions(prediction).into_iter().map(Into::into).collect();
    }
}

fn assumptions(prediction: &Prediction) -> Vec<Assumed> {
    let request = &prediction.request;
    let splits = !request.split.is_empty() || !prediction.splits.is_empty();
    let cost = prediction.call_cost.as_ref().filter(|_| splits);
    let is_measured = cost.is_some_and(|cost| cost.measured_with.is_some());
    let is_drawn = cost.is_some_and(|cost| cost.calls > 0);
    let merges = !is_measured
        && (!request.merge.is_empty() || !request.batch.is_empty() || !prediction.merges.is_empty());

    let all = [
        (is_measured, Assumed::FutureApi),
        (is_drawn, Assumed::SimilarCalls),
        (merges || is_drawn, Assumed::Frameworks),
        (merges, Assumed::Encoding),
        (merges || is_drawn, Assumed::Waiting),
        (splits, Assumed::SharedThread),
        (true, Assumed::Order),
        (true, Assumed::SameWork),
    ];
    all.into_iter()
        .filter_map(|(applies, assumed)| applies.then_some(assumed))
        .collect()
}

/// Names the best changes, after a callee whose calls lose more by waiting than any merge saves.
fn of_ranking(prediction: &Prediction, workload: &Workload) -> Option<String> {
    let has_requests = prediction.total.count >= workload.requests_min as u64;
    let ranking = headline::of_ranking(prediction).filter(|_| has_requests)?;
    let gain = prediction
        .merges
        .first()
        .and_then(|merge| merge.mean_change_ns)
        .map_or(0, i64::unsigned_abs);
    let waits = Vec::from_iter(workload.edges.values().map(|edge| edge.price.waiting));
    let [most, all] = [
        waits.iter().copied().max().unwrap_or(0),
        waits.iter().fold(0, |sum: u64, ns| sum.saturating_add(*ns)),
    ];
    Some(match prediction.findings.first() {
        Some(Finding {
            kind: FindingKind::Waiting,
            names,
            ..
        }) if workload.per_request(most) > gain as f64 => {
            let place = if most > all / 2 {
                format!("to {}", names[1])
            } else {
                "on several edges".to_owned()
            };
            format!(
                "Look at the waiting first: calls {place} lose more by it than any merge surely saves. {ranking}"
            )
        }
        _ => ranking,
    })
}

fn of_change(prediction: &Prediction, workload: &Workload) -> Option<String> {
    let request = &prediction.request;
    let merges = request
        .merge
        .iter()
        .filter(|group| !group.iter().all(|name| request.split.contains(name)));
    let mut parts = Vec::from_iter(merges.map(|group| format!("merging {}", names(group))));
    let together = if parts.len() < request.merge.len() { " together" } else { "" };
    parts.extend(
        (!request.split.is_empty()).then(|| format!("splitting off {}{together}", names(&request.split))),
    );
    parts.extend(
        request
            .batch
            .iter()
            .map(|edge| format!("batching {}", edge_name(edge))),
    );
    let change = capitalized(&parts.join(", and "));
    if prediction.total.affected {
        return headline::of_change(prediction, &change);
    }
    let is_excluded = |name: &String| {
        workload
            .excluded
            .values()
            .flatten()
            .any(|service| workload.names.text(*service) == name)
    };
    let reason = match (request.split.is_empty(), request.by.as_deref()) {
        (true, _) if request.merge.iter().flatten().any(is_excluded) => {
            "a database, a proxy or a browser cannot be merged"
        }
        (true, _) if !request.batch.is_empty() => "these calls do not leave their process; add `--split`",
        (true, _) => {
            "no request has a direct call between them. If a proxy connects them, name it with `--proxy`"
        }
        (false, Some("service")) => "the calls are between processes already",
        (false, _) if workload.cold > 0 && prediction.edges.iter().any(|edge| edge.changed) => {
            "only requests that are not timed, such as first ones, have a call across this boundary"
        }
        (false, _) => "no request has a call across this boundary",
    };
    prediction.total.predicted_ns?;
    let effect = if request.split.is_empty() { "changes nothing" } else { "adds no time" };
    Some(format!("{change} {effect} in these traces: {reason}."))
}

/// Returns why there is no number.
fn no_number(prediction: &Prediction, workload: &Workload, no_cost: &str) -> String {
    let request = &prediction.request;
    let requests_min = workload.requests_min;
    let is_split =
        !request.split.is_empty() || (prediction.merges.is_empty() && !prediction.splits.is_empty());
    let edges = prediction
        .edges
        .iter()
        .filter(|edge| edge.changed || request.is_ranking());
    let calls = Vec::from_iter(edges.filter(|edge| edge.kind == PricedEdgeKind::Service));
    let unknown = calls.iter().filter(|edge| edge.measured_calls < edge.calls);
    let unknown = Vec::from_iter(unknown.map(|edge| format!("{} → {}", edge.caller, edge.callee)));
    let found = prediction.total.count;
    if found < requests_min as u64 {
        let found = plural(found, "usable request", "usable requests");
        let others = workload.probes + workload.unselected + workload.faulted;
        let others = (others > 0).then(|| {
            format!(
                " besides {} that are health checks, have an injected fault, or that the filter or the times reject",
                count(others)
            )
        });
        format!(
            "the traces have {found}{}, and {requests_min} are needed",
            others.unwrap_or_default()
        )
    } else if is_split && prediction.call_cost.is_none() {
        format!("the cost of a new call is unknown, because {no_cost}; state it, as in `--call-cost 500us`")
    } else if request.is_ranking() && prediction.merges.is_empty() && prediction.splits.is_empty() {
        if prediction.recording.is_some() {
            "the recording has no calls between modules; `cleave record --modules` names them".to_owned()
        } else {
            "the traces have no calls between services or modules; `--by` names the attribute of modules"
                .to_owned()
        }
    } else if !workload.undercounted.is_empty() && unknown.is_empty() {
        let services = BTreeSet::from_iter(
            workload
                .undercounted
                .iter()
                .map(|name| workload.names.text(*name)),
        );
        format!(
            "many requests lack the spans of {}, so their calls cannot be counted",
            list(services)
        )
    } else if prediction
        .total
        .sum
        .is_some_and(|sum| sum.unordered > sum.in_sequence + sum.in_parallel)
    {
        "these calls often end after their caller, so it is not known whether a request waits for them; if \
         those requests were abandoned, leave them out with `--filter`"
            .to_owned()
    } else if !unknown.is_empty() {
        let edges = match unknown.as_slice() {
            [edge] => edge.clone(),
            edges => format!("{} edges", edges.len()),
        };
        format!("the overhead of {edges} is unknown ({})", lacks(prediction))
    } else {
        format!(
            "an estimate needs at least {requests_min} calls, and {requests_min} timed requests of one operation"
        )
    }
}

/// Names the reasons for which spans are not usable: `no client spans, coarse clocks`.
pub(crate) fn lacks(prediction: &Prediction) -> String {
    let gaps = prediction
        .gaps
        .iter()
        .filter(|gap| gap.kind != TraceGapKind::Sampling);
    let names = gaps.filter_map(|gap| Some(gap.text.split_once(':')?.0.to_lowercase()));
    Vec::from_iter(names).join(", ")
}

/// Says what was left out, because it would distort the result.
fn left_out(prediction: &Prediction, workload: &Workload) -> Vec<String> {
    let mut notes = Vec::new();
    for (traces, what) in [
        (workload.probes, "of health checks and monitors"),
        (workload.faulted, "with an injected fault"),
        (workload.unselected, "that the filter or the times do not select"),
    ] {
        notes
            .extend((traces > 0).then(|| format!("Left out: {} {what}.", plural(traces, "trace", "traces"))));
    }
    notes.extend((workload.cold > 0).then(|| {
        let requests = plural(workload.cold, "cold request", "cold requests");
        format!("Set apart: the times of {requests}, which came first in their operation or imported code.")
    }));
    let cold = workload.requests.iter().filter(|request| request.is_cold).count() as u64;
    notes.extend((cold > 0).then(|| {
        let requests = plural(cold, "cold request", "cold requests");
        format!("The times include {requests} with any imports, because too few others are like them.")
    }));
    notes.extend((workload.replaced > 0).then(|| {
        let requests = plural(workload.replaced, "request lacks", "requests lack");
        format!("{requests} the spans of a callee, so complete ones of the same operation stand for them.")
    }));
    for (reason, services) in &workload.excluded {
        let services = list(BTreeSet::from_iter(
            services.iter().map(|name| workload.names.text(*name)),
        ));
        notes.push(match reason {
            Excluded::Browser => format!(
                "Left out: the spans of browsers and apps ({services}). A request begins at its server."
            ),
            Excluded::Entrance => format!(
                "Left out: load generators and proxies at the entrance ({services}). A request begins at its application."
            ),
            Excluded::Proxy => {
                format!("The time in proxies counts as transport between the services: {services}.")
            }
            Excluded::Database => {
                format!("These have only client spans, so they count as databases: {services}.")
            }
        });
    }

    let shared = &prediction.request.shared;
    notes.extend(
        (!shared.is_empty()).then(|| format!("Each side gets a copy of the shared code: {}.", names(shared))),
    );
    notes
}

fn limits(prediction: &Prediction, workload: &Workload) -> Vec<String> {
    let request = &prediction.request;
    let total = &prediction.total;
    let requests_min = workload.requests_min;
    let is_recorded = prediction
        .call_cost
        .as_ref()
        .is_some_and(|cost| cost.measured_with.is_some());
    let has_number = prediction.no_number.is_none();
    let splits = !request.split.is_empty() || !prediction.splits.is_empty();
    let left_out = workload.requests.len() as u64 - total.count;
    let is_rare = |row: &PredictedOperation| row.affected && row.predicted_ns.is_none();
    let notes = [
        (
            has_number && !request.batch.is_empty(),
            "A batch pays for one call. The work for its items stays as recorded, one after another or at the same time.".to_owned(),
        ),
        (
            has_number && splits && !is_recorded,
            "A split adds one call for each span that enters or leaves the module. Calls without a span, and the size of \
             their data, are unknown. A call with hundreds of rows costs more than estimated."
                .to_owned(),
        ),
        (
            has_number && splits && request.by.as_deref() == Some("service"),
            "Services are taken to share a process, unless their hosts or instances differ.".to_owned(),
        ),
        (
            !splits && request.call_cost_ns.is_some(),
            "The stated cost of a call has no effect, because nothing is split.".to_owned(),
        ),
        (
            has_number && workload.unplaced_calls > 0,
            "Calls without a client span are taken to be serial if their durations allow it, and otherwise concurrent.".to_owned(),
        ),
        (
            left_out > 0,
            format!("Left out: {} with a changed call of unknown cost.", plural(left_out, "request", "requests")),
        ),
        (
            has_number && prediction.operations.iter().any(is_rare),
            format!("An operation gets a prediction only from {requests_min} requests on whose changed calls are known."),
        ),
        (
            workload.is_truncated,
            "Some requests have more calls than a recording keeps, so a split adds more to them than predicted.".to_owned(),
        ),
        (
            workload.has_incomplete,
            "Too few traces are complete, so incomplete ones are used too. Their missing calls stay as they are.".to_owned(),
        ),
        (
            total.count < P99_VALUES_MIN as u64,
            format!("A 99th percentile needs {P99_VALUES_MIN} requests."),
        ),
        (
            (P99_VALUES_MIN..P99_REQUESTS_MIN).contains(&(total.count as usize)),
            format!("{} requests are few for a 99th percentile.", total.count),
        ),
        (
            workload.traces_per_read > 1,
            format!("To limit the memory, one of {} traces was used.", count(workload.traces_per_read)),
        ),
        (
            prediction.merges.len().max(prediction.splits.len()) >= RANKED_MAX,
            format!("Only the {RANKED_MAX} largest boundaries are ranked."),
        ),
        (has_number, "CPU time, memory and throughput are not predicted.".to_owned()),
    ];
    notes
        .into_iter()
        .filter_map(|(applies, note)| applies.then_some(note))
        .collect()
}
