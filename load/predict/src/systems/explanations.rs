//! Puts what a user should know about the boundaries into sentences, each with a trace that shows it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cleave_protocol::api::predictions::{
    CallLoop, CommonTable, Finding, FindingKind, Prediction, PricedEdge, PricedEdgeKind,
};
use cleave_protocol::format::shell_word;
use cleave_report::format::{count, significant, truncated};

use super::change::HiddenGain;
use super::workload::Workload;
use super::{edge_name, list};
use crate::advice::{Profile, Transaction, Writer};
use crate::document::precise;
use crate::headline::{WORTHWHILE, names};

/// Share and number of the calls of an edge that must wait. Fewer are outliers.
const WAITED_SHARE_MIN: f64 = 0.1;
const WAITED_CALLS_MIN: f64 = 10.0;

/// Number of characters of a statement in a sentence.
const STATEMENT_WIDTH: usize = 60;

/// Names the step that hides a gain, if that much is worth having.
pub(super) fn hidden(workload: &Workload, change: &str, gain: HiddenGain, mean_ns: u64) -> Option<Finding> {
    let step = workload.step_names[gain.label as usize];
    let [service, span] = [step.service, step.operation].map(|name| workload.names.text(name));
    (gain.ns >= mean_ns as f64 * WORTHWHILE).then(|| Finding {
        kind: FindingKind::HiddenGain,
        text: format!(
            "`{span}` of {service} runs at the same time, and hides {} of the gain of {change}.",
            precise(gain.ns.round() as u64)
        ),
        names: vec![service.to_owned()],
        example: Some(gain.example),
    })
}

/// Returns the callees at which an average request loses much time by waiting, the worst first.
pub(super) fn waits(workload: &Workload, mean_ns: u64) -> Vec<Finding> {
    let mut edges = Vec::from_iter(workload.edges.iter().filter(|(_, edge)| {
        edge.price.waited as f64 >= (edge.calls as f64 * WAITED_SHARE_MIN).max(WAITED_CALLS_MIN)
            && workload.per_request(edge.price.waiting) >= mean_ns as f64 * WORTHWHILE
    }));
    edges.sort_by_cached_key(|(ends, edge)| (Reverse(edge.price.waiting), workload.edge_name(**ends)));
    let findings = edges.into_iter().map(|(ends, edge)| {
        let [caller, callee] = [ends.caller, ends.callee].map(|name| workload.names.text(name));
        Finding {
            kind: FindingKind::Waiting,
            text: format!(
                "Calls wait between {caller} and {callee}: {} of {} lose {} beyond the usual {}. A merge saves that if the \
                 cause is new connections, but not if {callee} is busy.",
                count(edge.price.waited),
                count(edge.calls),
                precise(edge.price.waiting / edge.price.waited.max(1)),
                precise(edge.price.transport.unwrap_or_default()),
            ),
            names: vec![caller.to_owned(), callee.to_owned()],
            example: edge.price.example,
        }
    });
    findings.collect()
}

/// Returns the loops, shared tables and cycles of a prediction as findings.
pub(crate) fn ties(prediction: &Prediction) -> Vec<Finding> {
    let cycle = |members: &Vec<String>| Finding {
        kind: FindingKind::Cycle,
        text: format!(
            "{} call each other, so a boundary between them has calls in both directions.",
            names(members)
        ),
        names: members.clone(),
        example: None,
    };
    let mut tables = Vec::from_iter(&prediction.shared_tables);
    tables.sort_by_key(|table| Reverse(table.writers.len()));
    let loops = prediction
        .loops
        .iter()
        .map(|found| of_loop(found, batch_option(prediction, found)));
    loops
        .chain(tables.into_iter().map(of_table))
        .chain(prediction.cycles.iter().map(cycle))
        .collect()
}

/// Returns the transactions, and the calls with something that is not serializable, as far as they cross between sides.
pub(super) fn obstacles<S: Ord>(profile: &Profile, side: impl Fn(&str) -> S) -> Vec<Finding> {
    let is_shared = |transaction: &&Transaction| {
        BTreeSet::from_iter(transaction.writers.iter().map(|writer| side(&writer.module))).len() > 1
    };
    let place = |writer: &Writer| match &writer.location {
        Some(location) => format!("{} in {location}", writer.module),
        None => writer.module.clone(),
    };
    let transactions =
        profile
            .transactions
            .iter()
            .filter(is_shared)
            .map(|Transaction { writers, example }| Finding {
                kind: FindingKind::Transaction,
                text: format!(
                    "One transaction writes data of {}.",
                    names(&Vec::from_iter(writers.iter().map(place)))
                ),
                names: writers.iter().map(|writer| writer.module.clone()).collect(),
                example: Some(*example),
            });

    let crossing = profile
        .functions
        .iter()
        .filter(|call| side(&call.caller) != side(&call.callee));
    let calls = crossing.filter_map(|call| {
        let what = call.not_serializable.as_ref()?;
        let place = call
            .location
            .as_ref()
            .map(|place| format!(" ({place})"))
            .unwrap_or_default();
        Some(Finding {
            kind: FindingKind::NotData,
            text: format!(
                "{} calls {} in {}{place} with what is not serializable: {what}.",
                call.caller, call.callee, call.function
            ),
            names: vec![call.caller.clone(), call.callee.clone()],
            example: Some(call.example),
        })
    });
    transactions.chain(calls).collect()
}

/// Returns the option that predicts a loop as one call, if that would change the answer.
fn batch_option(prediction: &Prediction, CallLoop { caller, callee, .. }: &CallLoop) -> Option<String> {
    let edge = format!("{caller}->{callee}");
    let is_batched = prediction
        .request
        .batch
        .iter()
        .any(|batched| edge_name(batched) == edge_name(&edge));
    let has_no_cost = |edge: &PricedEdge| {
        let is_free = match edge.kind {
            PricedEdgeKind::Module => !edge.changed,
            PricedEdgeKind::Address | PricedEdgeKind::Message => true,
            _ => false,
        };
        is_free && [&edge.caller, &edge.callee] == [caller, callee]
    };
    // `cleave record` does not have the option.
    let command = match (&prediction.recording, &prediction.request.split[..]) {
        (None, _) => String::new(),
        (Some(_), []) => "cleave predict --traces RECORDING ".to_owned(),
        (Some(_), split) => format!(
            "cleave predict --traces RECORDING --split {} ",
            shell_word(&split.join(","))
        ),
    };
    (!is_batched && !prediction.edges.iter().any(has_no_cost))
        .then(|| format!("{command}--batch {}", shell_word(&edge)))
}

fn of_loop(
    CallLoop {
        caller,
        callee,
        operation,
        repeats,
        location,
        example,
        ..
    }: &CallLoop,
    batch: Option<String>,
) -> Finding {
    let what = match location {
        Some(location) if location.starts_with(operation) => location.clone(),
        Some(location) => format!("`{}` in {location}", truncated(operation, STATEMENT_WIDTH)),
        None => format!("`{}`", truncated(operation, STATEMENT_WIDTH)),
    };
    Finding {
        kind: FindingKind::Loop,
        text: format!(
            "{caller} calls {callee} {} times in a loop (N+1): {what}.{}",
            significant(*repeats),
            batch
                .map(|option| format!(" `{option}` predicts one call."))
                .unwrap_or_default()
        ),
        names: vec![caller.clone(), callee.clone()],
        example: *example,
    }
}

fn of_table(
    CommonTable {
        database,
        table,
        readers,
        writers,
        locations,
        example,
    }: &CommonTable,
) -> Finding {
    let uses = [("written", writers), ("read", readers)]
        .into_iter()
        .filter(|(_, users)| !users.is_empty());
    let uses = Vec::from_iter(uses.map(|(verb, users)| format!("{verb} by {}", list(users))));
    let places = if locations.is_empty() {
        String::new()
    } else {
        format!(", as in {}", names(&locations[..locations.len().min(2)]))
    };
    Finding {
        kind: FindingKind::SharedTable,
        text: format!(
            "The table `{table}` of {database} is {}{places}.",
            uses.join(", and ")
        ),
        names: [writers.as_slice(), readers].concat(),
        example: *example,
    }
}
