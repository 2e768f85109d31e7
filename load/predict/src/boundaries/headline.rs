//! Puts the result of a prediction into one sentence, and adds its assumptions as notes.

use load::format::{capitalized, count, plural};
use protocol::api::predictions::{
    PredictedOperation, Prediction, PricedEdgeKind, RankedBoundary, TraceGapKind,
};

use super::change::CALLS_MIN;
use super::document::precise;
use super::ranking::RANKED_MAX;
use super::recording::Recording;
use super::{P99_REQUESTS_MIN, P99_VALUES_MIN, REQUESTS_MIN, is_ranking, list};

/// Sets `headline`, `no_number` and `notes`.
pub(super) fn add(prediction: &mut Prediction, recording: &Recording) {
    let headline = if is_ranking(&prediction.request) {
        of_ranking(prediction)
    } else {
        of_change(prediction)
    };
    match headline {
        Some(headline) => prediction.headline = headline,
        None => {
            let reason = no_number(prediction);
            prediction.headline = format!("No prediction: {reason}.");
            prediction.no_number = Some(reason);
        }
    }
    prediction.notes = notes(prediction, recording);
}

fn names(names: &[String]) -> String {
    match names {
        [first, second] => format!("{first} and {second}"),
        _ => list(names.iter().map(String::as_str)),
    }
}

/// Names the best merge and the cheapest split, if they have a number.
pub(in super::super) fn of_ranking(prediction: &Prediction) -> Option<String> {
    let among = |rows: &[RankedBoundary]| {
        let is_complete = rows.iter().all(|row| row.mean_change_ns.is_some());
        if is_complete { "" } else { " of those that are known" }
    };
    let merge = prediction.merges.first().and_then(|merge| {
        let gain = precise(merge.mean_change_ns?.min(0).unsigned_abs());
        let names = names(&merge.names);
        let among = among(&prediction.merges);
        Some(format!(
            "Merging {names} saves most{among}: at most {gain} of an average request."
        ))
    });
    let split = prediction.splits.first().and_then(|split| {
        let cost = precise(split.mean_change_ns?.max(0).unsigned_abs());
        let names = names(&split.names);
        let among = among(&prediction.splits);
        Some(format!(
            "Splitting off {names} is cheapest{among}: it adds {cost} to an average request."
        ))
    });
    let sentences = Vec::from_iter(merge.into_iter().chain(split));
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

fn of_change(prediction: &Prediction) -> Option<String> {
    let request = &prediction.request;
    let merges = request
        .merge
        .iter()
        .map(|group| format!("merging {}", names(group)));
    let split = (!request.split.is_empty()).then(|| format!("splitting off {}", names(&request.split)));
    let change = capitalized(&Vec::from_iter(merges.chain(split)).join("; "));
    if !prediction.total.affected {
        let reason = match (request.split.is_empty(), request.by.as_deref()) {
            (true, _) => {
                "no request waits for a direct call between them. If a proxy connects them, merge it too"
            }
            (false, Some("service")) => "the calls are between processes already",
            (false, _) => "no request waits for a call across this boundary",
        };
        prediction.total.predicted_ns?;
        return Some(format!("{change} changes nothing in these traces: {reason}."));
    }
    let medians = |row: &PredictedOperation| Some((row.current_ns?.p50, row.predicted_ns?.p50));
    // The median of all requests hides a change that only some of them have.
    let (subject, (now, then)) = if prediction.operations.iter().all(|row| row.affected) {
        ("a request", medians(&prediction.total)?)
    } else {
        let affected = prediction
            .operations
            .iter()
            .filter(|row| row.affected)
            .filter_map(|row| Some((row.name.as_str(), medians(row)?)));
        affected.max_by_key(|(_, (now, then))| now.abs_diff(*then))?
    };
    let (bound, limit) = match (request.merge.is_empty(), request.split.is_empty()) {
        (true, _) => ("", String::new()),
        (false, true) => (
            "at least ",
            format!(
                " The gain of {} is an upper limit.",
                precise(now.saturating_sub(then))
            ),
        ),
        (false, false) => ("", " The gain of the merge is an upper limit.".to_owned()),
    };
    Some(format!(
        "{change}: {subject} takes {bound}{} instead of {} (p50, predicted).{limit}",
        precise(then),
        precise(now)
    ))
}

/// Returns why there is no number.
fn no_number(prediction: &Prediction) -> String {
    let request = &prediction.request;
    let is_split =
        !request.split.is_empty() || (prediction.merges.is_empty() && !prediction.splits.is_empty());
    let edges = prediction
        .edges
        .iter()
        .filter(|edge| edge.changed || is_ranking(request));
    let calls = Vec::from_iter(edges.filter(|edge| edge.kind == PricedEdgeKind::Service));
    let unknown = calls.iter().filter(|edge| edge.measured_calls < edge.calls);
    let unknown = Vec::from_iter(unknown.map(|edge| format!("{} → {}", edge.caller, edge.callee)));
    let found = prediction.total.count;
    if found < REQUESTS_MIN as u64 {
        let found = plural(found, "usable request", "usable requests");
        format!("the traces have {found}, and {REQUESTS_MIN} are needed")
    } else if is_split && prediction.call_cost.is_none() {
        format!(
            "the cost of a new call is unknown, because the traces have fewer than {CALLS_MIN} remote calls with a client \
             and a server span; state it, as in `--call-cost 500us`"
        )
    } else if is_ranking(request) && prediction.merges.is_empty() && prediction.splits.is_empty() {
        "the traces have no calls between services or modules; `--by` names the attribute of modules"
            .to_owned()
    } else if !unknown.is_empty() {
        let edges = match unknown.as_slice() {
            [edge] => edge.clone(),
            edges => format!("{} edges", edges.len()),
        };
        format!("the overhead of {edges} is unknown ({})", lacks(prediction))
    } else {
        format!("no operation that would change has {REQUESTS_MIN} usable requests")
    }
}

/// Names the reasons for which spans are not usable: `no client spans, coarse clocks`.
pub(super) fn lacks(prediction: &Prediction) -> String {
    let gaps = prediction
        .gaps
        .iter()
        .filter(|gap| gap.kind != TraceGapKind::Sampling);
    let names = gaps.filter_map(|gap| Some(gap.text.split_once(':')?.0.to_lowercase()));
    Vec::from_iter(names).join(", ")
}

fn notes(prediction: &Prediction, recording: &Recording) -> Vec<String> {
    let request = &prediction.request;
    let total = &prediction.total;
    let has_number = prediction.no_number.is_none();
    let merges = !request.merge.is_empty() || !prediction.merges.is_empty();
    let splits = !request.split.is_empty() || !prediction.splits.is_empty();
    let left_out = recording.requests.len() as u64 - total.count;
    let is_rare = |row: &PredictedOperation| row.affected && row.predicted_ns.is_none();
    let notes = [
        (
            has_number && merges,
            "The gain of a merge is an upper limit: it removes all of client time minus server time, but a call within a \
             process is not free, and waiting for a thread or a core may remain."
                .to_owned(),
        ),
        (
            has_number && splits,
            "A split adds one call for each span that enters or leaves the module. Calls without a span, and the size of \
             their data, are unknown."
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
            has_number && recording.unplaced_calls > 0,
            "Calls without a client span are taken to be serial if their durations allow it, and otherwise concurrent.".to_owned(),
        ),
        (
            left_out > 0,
            format!("Left out: {} with a changed call of unknown cost.", plural(left_out, "request", "requests")),
        ),
        (
            has_number && prediction.operations.iter().any(is_rare),
            format!("An operation gets a prediction only from {REQUESTS_MIN} requests on whose changed calls are known."),
        ),
        (
            recording.has_incomplete,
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
            recording.traces_per_read > 1,
            format!("To limit the memory, one of {} traces was used.", count(recording.traces_per_read)),
        ),
        (
            prediction.merges.len().max(prediction.splits.len()) >= RANKED_MAX,
            format!("Only the {RANKED_MAX} boundaries with the most calls are ranked."),
        ),
        (has_number, "The work within spans stays as recorded, although caches and locks can change it. CPU time, memory and \
             throughput are not predicted.".to_owned()),
    ];
    notes
        .into_iter()
        .filter_map(|(applies, note)| applies.then_some(note))
        .collect()
}
