//! `TracedLoops`: the N+1 patterns in traces, and what one call for all items would save. Pure.
//!
//! The traces do not say how much of a call's work is for its item. So a saving is a range: from the transport of all
//! calls but the slowest to their whole time. A batch may have to copy the same values.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::traces::{SpanRow, TraceDetail};
use cleave_protocol::external::{DB_OPERATION_NAME, DB_QUERY_TEXT};
use cleave_protocol::name::RESERVED;
use cleave_protocol::span::Stages;
use cleave_protocol::{HandlerName, Span, SpanKind, TraceId, Transport};
use cleave_report::waterfall::called_function;
use serde::{Deserialize, Serialize};

use super::statements::{LOOP_MIN, TRANSACTION_CONTROL};

/// A function or statement that one call of a handler repeats, with any values.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Loop {
    pub handler: HandlerName,
    #[serde(flatten)]
    pub repeated: Repeated,
    /// Average number of repetitions in a call with this loop.
    pub repeats_per_call: f64,
    /// Average time of all repetitions in such a call.
    pub call_ns: u64,
    /// The least and the most that batching would save in such a call. Absent in reports that did not store it.
    pub saving_ns: Option<(u64, u64)>,
    /// Number of traces with this loop.
    pub traces: u64,
    /// One of these traces.
    pub trace_id: TraceId,
}

/// What a loop repeats.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum Repeated {
    /// A call of another handler. An HTTP request has no function.
    Call {
        callee: HandlerName,
        function: Option<String>,
    },
    /// A statement, without its values.
    Statement { database: String, text: String },
}

/// The loops of any number of traces.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct TracedLoops(BTreeMap<(HandlerName, Repeated), LoopSum>);

/// Sums of all calls with one loop.
#[derive(Debug, Clone, Default, PartialEq)]
struct LoopSum {
    repeats: usize,
    ns: u64,
    saving_min_ns: u64,
    saving_max_ns: u64,
    calls: u64,
    traces: BTreeSet<TraceId>,
}

/// A loop of calls, and the number of those that a batch would save in an average request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CallLoop {
    pub handler: HandlerName,
    pub callee: HandlerName,
    pub function: Option<String>,
    /// Average number of repetitions in a call with this loop.
    pub repeats_per_call: f64,
    pub spare_calls: f64,
}

/// Returns each loop in a trace: its handler, what it repeats, and the repetitions.
pub(crate) fn in_trace(trace: &TraceDetail) -> impl Iterator<Item = (&HandlerName, Repeated, Vec<&SpanRow>)> {
    let mut by_call: BTreeMap<_, Vec<&SpanRow>> = BTreeMap::new();
    for row in &trace.spans {
        let span = &row.span;
        if let Some(repeated) = Repeated::of_span(span) {
            let key = (span.parent_id, &span.handler, &span.name, repeated);
            by_call.entry(key).or_default().push(row);
        }
    }

    by_call.retain(|_, rows| rows.len() >= LOOP_MIN);
    by_call
        .into_iter()
        .map(|((_, handler, _, repeated), rows)| (handler, repeated, rows))
}

impl TracedLoops {
    pub(crate) fn add(&mut self, trace: &TraceDetail) {
        for (handler, repeated, rows) in in_trace(trace) {
            let (least_ns, most_ns) = saving_ns(&rows);
            let sum = self.0.entry((handler.clone(), repeated)).or_default();
            sum.repeats += rows.len();
            sum.ns += rows.iter().map(|row| row.span.duration_ns).sum::<u64>();
            sum.saving_min_ns += least_ns;
            sum.saving_max_ns += most_ns;
            sum.calls += 1;
            sum.traces.insert(trace.summary.trace_id);
        }
    }

    /// Returns the loops, the one that could save most in all traces first.
    pub fn ranked(&self) -> Vec<Loop> {
        let mut loops: Vec<_> = self.0.iter().collect();
        loops.sort_by_key(|(_, sum)| Reverse((sum.saving_max_ns, sum.ns)));

        let loops = loops.into_iter().filter_map(|((handler, repeated), sum)| {
            Some(Loop {
                handler: handler.clone(),
                repeated: repeated.clone(),
                repeats_per_call: sum.repeats as f64 / sum.calls as f64,
                call_ns: sum.ns / sum.calls,
                saving_ns: Some((sum.saving_min_ns / sum.calls, sum.saving_max_ns / sum.calls)),
                traces: sum.traces.len() as u64,
                trace_id: *sum.traces.first()?,
            })
        });
        loops.collect()
    }
}

impl Repeated {
    /// Returns `None` unless a span is a statement, or a call of a handler that waits for the answer.
    pub fn of_span(span: &Span) -> Option<Self> {
        let peer = span.peer.as_ref()?;
        if let Some(database) = peer.as_database() {
            let text = |key| span.text_attribute(key).map_or("", AsRef::as_ref);
            let is_work =
                !text(DB_QUERY_TEXT).is_empty() && !TRANSACTION_CONTROL.contains(&text(DB_OPERATION_NAME));
            return is_work.then(|| Self::Statement {
                database: database.to_owned(),
                text: text(DB_QUERY_TEXT).to_owned(),
            });
        }

        let is_handler = !peer.is_external() && !RESERVED.contains(&peer.as_str());
        let waits = span.kind == SpanKind::Client && span.transport != Some(Transport::Queue);
        (is_handler && waits).then(|| Self::Call {
            callee: peer.clone(),
            function: called_function(span).map(str::to_owned),
        })
    }
}

/// Returns the least and the most that one call in place of these would save. It takes as long as the longest of them.
fn saving_ns(rows: &[&SpanRow]) -> (u64, u64) {
    let mut others = rows.to_vec();
    others.sort_by_key(|row| row.span.duration_ns);
    let longest_ns = others.pop().map_or(0, |row| row.span.duration_ns);
    let most_ns = covered_ns(rows).saturating_sub(longest_ns);

    let awaited = others.iter().filter(|row| !row.critical.is_empty());
    let round_trips = awaited.map(|row| match row.span.stages {
        Some(Stages::Caller(stages)) => stages.send + stages.travel,
        _ => 0,
    });
    (round_trips.sum::<u64>().min(most_ns), most_ns)
}

/// Returns the time in which at least one of the spans runs, so that concurrent calls count once.
fn covered_ns(rows: &[&SpanRow]) -> u64 {
    let mut spans: Vec<&Span> = rows.iter().map(|row| &row.span).collect();
    spans.sort_by_key(|span| span.start_unix_ns);

    let mut covered_ns = 0;
    let mut reached_ns = 0;
    for span in spans {
        let end_ns = span.start_unix_ns.saturating_add(span.duration_ns);
        covered_ns += end_ns.saturating_sub(span.start_unix_ns.max(reached_ns));
        reached_ns = reached_ns.max(end_ns);
    }
    covered_ns
}

#[cfg(test)]
mod tests;
