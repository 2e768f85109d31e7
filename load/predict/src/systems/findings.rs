//! `Findings`: which functions are called across boundaries, which of them in loops, and who uses a connection.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};

use cleave_load_analysis::statements::{LOOP_MIN, TRANSACTION_CONTROL};
use cleave_protocol::TraceId;
use cleave_protocol::api::advice::CalledFunction;
use cleave_protocol::api::predictions::{CallLoop, PricedEdgeKind};
use cleave_spans::service_calls::{Name, Names};

use super::labels::file_and_line;
use super::span_set::Record;
use super::workload::Ends;

/// The span with which a caller was entered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Entry {
    pub span: usize,
    /// Number of calls that the span stands for.
    pub calls: u32,
}

/// What makes two calls the same.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Callee {
    ends: Ends,
    label: Name,
    /// Its file and line, because functions of several files can have one name, and several lines can run one statement.
    function: Option<Name>,
}

/// The calls of one callee since its caller was entered.
#[derive(Debug)]
struct Repeats {
    calls: u64,
    location: Option<Name>,
}

#[derive(Debug)]
struct Loops {
    count: u64,
    calls: u64,
    location: Option<Name>,
    example: TraceId,
}

/// All calls of one callee.
#[derive(Debug)]
struct Totals {
    calls: u64,
    bytes: Option<f64>,
    not_serializable: Option<Name>,
    example: TraceId,
}

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Of the current trace.
    repeats: HashMap<(Entry, Callee), Repeats>,
    loops: HashMap<Callee, Loops>,
    functions: HashMap<Callee, Totals>,
    /// The edges on which a call is made more than once.
    repeated: HashSet<Ends>,
    /// The modules that use a connection that was not understood, by its server and its library.
    unknown_connections: HashMap<(Name, Name), HashSet<Name>>,
    /// The services and modules that use anything outside of their process.
    pub with_effects: HashSet<Name>,
}

impl Findings {
    /// Adds the calls or the statement of a span. Returns how many of them the caller has made before.
    pub(super) fn add_calls(&mut self, entry: Entry, ends: Ends, span: &Record, trace: TraceId) -> u32 {
        if ends.kind != PricedEdgeKind::Module {
            self.with_effects.insert(ends.caller);
        }
        if let Some(connection) = span.server.zip(span.unknown_protocol) {
            self.unknown_connections
                .entry(connection)
                .or_default()
                .insert(ends.caller);
            return 0;
        }

        let callee = Callee {
            ends,
            label: span.label,
            function: span
                .location
                .filter(|_| matches!(ends.kind, PricedEdgeKind::Module | PricedEdgeKind::Database)),
        };
        if matches!(ends.kind, PricedEdgeKind::Module | PricedEdgeKind::Service) {
            let totals = self.functions.entry(callee).or_insert(Totals {
                calls: 0,
                bytes: None,
                not_serializable: None,
                example: trace,
            });
            totals.calls += u64::from(span.calls);
            totals.not_serializable = totals.not_serializable.or(span.not_serializable);
            if let Some(payload) = span.payload {
                *totals.bytes.get_or_insert_default() += f64::from(payload.bytes) * f64::from(span.calls);
            }
        }

        let repeats = self.repeats.entry((entry, callee)).or_insert(Repeats {
            calls: 0,
            location: span.location,
        });
        repeats.calls += u64::from(span.calls);
        repeats
            .calls
            .saturating_sub(entry.calls.into())
            .min(span.calls.into()) as u32
    }

    pub(super) fn end_trace(&mut self, example: TraceId) {
        // A new map, because one large trace would make clearing slow for all later ones.
        for ((entry, callee), Repeats { calls, location }) in std::mem::take(&mut self.repeats) {
            let entries = u64::from(entry.calls);
            self.repeated.extend((calls > entries).then_some(callee.ends));
            if calls >= entries * LOOP_MIN as u64 {
                let loops = self.loops.entry(callee).or_insert(Loops {
                    count: 0,
                    calls: 0,
                    location,
                    example,
                });
                loops.count += entries;
                loops.calls += calls;
            }
        }
    }

    /// Returns the functions that are called on one kind of edge, the most frequent first.
    pub(super) fn functions(&self, kind: PricedEdgeKind, names: &Names) -> Vec<CalledFunction> {
        let text = |name: Name| names.text(name).to_owned();
        let called = self
            .functions
            .iter()
            .filter(|(callee, _)| callee.ends.kind == kind);
        let mut functions = Vec::from_iter(called.map(|(callee, totals)| {
            CalledFunction {
                caller: text(callee.ends.caller),
                callee: text(callee.ends.callee),
                function: text(callee.label),
                location: callee
                    .function
                    .map(|function| file_and_line(names.text(function)).to_owned()),
                calls: totals.calls,
                bytes: totals
                    .bytes
                    .map(|bytes| (bytes / totals.calls as f64).round() as u64),
                not_serializable: totals.not_serializable.map(text),
                example: totals.example,
            }
        }));

        functions.sort_by_cached_key(|called| {
            let names = [&called.caller, &called.callee, &called.function].map(String::clone);
            (Reverse(called.calls), names, called.location.clone())
        });
        functions
    }

    /// Returns the modules that share a connection which was not understood, with its server.
    pub(super) fn shared_connections(&self) -> impl Iterator<Item = (Name, &HashSet<Name>)> {
        let shared = self
            .unknown_connections
            .iter()
            .filter(|(_, users)| users.len() > 1);
        shared.map(|((server, _), users)| (*server, users))
    }

    /// Returns a sentence for each connection that was not understood.
    pub(super) fn unknown_connections(&self, names: &Names) -> Vec<String> {
        let sentences = self.unknown_connections.iter().map(|((server, library), users)| {
            let verb = if users.len() == 1 { "talks" } else { "talk" };
            format!(
                "{} {verb} to {} through {}, which was not understood. Data that is shared there is not known.",
                super::list(BTreeSet::from_iter(users.iter().map(|user| names.text(*user)))),
                names.text(*server),
                names.text(*library),
            )
        });
        Vec::from_iter(BTreeSet::from_iter(sentences))
    }

    /// Returns the edges whose calls could become one.
    pub(super) fn edges(&self) -> impl Iterator<Item = Ends> {
        self.repeated.iter().copied()
    }

    /// Returns the loops, the one with the most calls first.
    pub(super) fn loops(&self, names: &Names) -> Vec<CallLoop> {
        let mut loops = Vec::from_iter(self.loops.iter().map(|(callee, loops)| CallLoop {
            caller: names.text(callee.ends.caller).to_owned(),
            callee: names.text(callee.ends.callee).to_owned(),
            operation: names.text(callee.label).to_owned(),
            repeats: loops.calls as f64 / loops.count as f64,
            count: loops.count,
            location: loops.location.map(|location| names.text(location).to_owned()),
            example: Some(loops.example),
        }));

        // Pools and drivers have spans of their own for each statement.
        let is_control = |label: &str| {
            TRANSACTION_CONTROL
                .iter()
                .chain(&["connect"])
                .any(|word| word.eq_ignore_ascii_case(label))
        };
        loops.retain(|found| !is_control(&found.operation));
        loops.sort_by_cached_key(|found| {
            let calls = (found.repeats * found.count as f64).round() as u64;
            (
                Reverse(calls),
                [&found.caller, &found.callee, &found.operation].map(String::clone),
                found.location.clone(),
            )
        });
        loops
    }
}
