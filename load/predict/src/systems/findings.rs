//! `Findings`: what makes a boundary expensive or dependent: calls in loops, cycles, tables and transactions with several
//! users, and arguments that are not data.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cleave_load::statistics::statements::{LOOP_MIN, TRANSACTION_CONTROL};
use cleave_protocol::TraceId;
use cleave_protocol::api::predictions::{CallLoop, CommonTable, Finding, FindingKind, PricedEdgeKind};
use cleave_traces::service_calls::{Name, Names};

use super::labels::TableUse;
use super::span_set::Record;
use super::workload::{Ends, Workload};
use crate::headline;

/// Where something was first seen.
#[derive(Debug, Clone, Copy)]
struct Place {
    trace: TraceId,
    /// The function, with file and line.
    location: Option<Name>,
}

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
    function: Option<Name>,
}

/// The users of a table, each with whether it writes.
type Users<'n> = BTreeMap<(&'n str, Name), (bool, Place)>;
/// The modules that write in a transaction, each with a function.
type Writers = BTreeMap<Name, Option<Name>>;

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Number of calls in the current trace, and the location of the first.
    repeats: HashMap<(Entry, Callee), (u64, Option<Name>)>,
    /// Number of loops and of their calls, and a trace with one.
    loops: HashMap<Callee, (u64, u64, Place)>,
    /// The edges on which a call is made more than once.
    repeated: HashSet<Ends>,
    /// Who runs which statement in which database and on which server, with a trace that has it.
    statements: HashMap<(Ends, Name, Option<Name>), Place>,
    /// The transactions of the current trace, and all those with several writers by their modules.
    open_transactions: BTreeMap<u32, Writers>,
    transactions: BTreeMap<Vec<Name>, (Writers, TraceId)>,
    /// What is not data in a call, by its edge and its function.
    not_data: HashMap<(Ends, Name), (Name, Place)>,
    /// The modules that use a connection that was not understood, by its server and its library.
    unknown_connections: HashMap<(Name, Name), HashSet<Name>>,
    /// The services and modules that use anything outside of their process.
    pub with_effects: HashSet<Name>,
}

impl Findings {
    /// Adds the calls or the statement of a span. Returns how many of them the caller has made before.
    pub(super) fn add_calls(&mut self, entry: Entry, ends: Ends, callee: &Record, trace: TraceId) -> u32 {
        let place = Place {
            trace,
            location: callee.location,
        };
        if let Some(what) = callee.not_data {
            self.not_data.entry((ends, callee.label)).or_insert((what, place));
        }
        if ends.kind == PricedEdgeKind::Database {
            self.statements
                .entry((ends, callee.label, callee.server))
                .or_insert(place);
        }
        if ends.kind != PricedEdgeKind::Module {
            self.with_effects.insert(ends.caller);
        }
        if let (Some(server), Some(library)) = (callee.server, callee.unknown_protocol) {
            let users = self.unknown_connections.entry((server, library)).or_default();
            users.insert(ends.caller);
            return 0;
        }

        let key = Callee {
            ends,
            label: callee.label,
            // Functions of several files can have one name.
            function: callee.location.filter(|_| ends.kind == PricedEdgeKind::Module),
        };
        let (count, _) = self.repeats.entry((entry, key)).or_insert((0, callee.location));
        *count += u64::from(callee.calls);
        count.saturating_sub(entry.calls.into()).min(callee.calls.into()) as u32
    }

    /// Adds a statement that changes data.
    pub(super) fn add_write(&mut self, module: Name, statement: &Record) {
        if let Some(id) = statement.transaction {
            self.open_transactions
                .entry(id)
                .or_default()
                .entry(module)
                .or_insert(statement.location);
        }
    }

    pub(super) fn end_trace(&mut self, trace: TraceId) {
        for writers in std::mem::take(&mut self.open_transactions)
            .into_values()
            .filter(|writers| writers.len() > 1)
        {
            self.transactions
                .entry(writers.keys().copied().collect())
                .or_insert((writers, trace));
        }
        // A new map, because one large trace would make clearing slow for all later ones.
        for ((entry, callee), (repeats, location)) in std::mem::take(&mut self.repeats) {
            let entries = u64::from(entry.calls);
            self.repeated.extend((repeats > entries).then_some(callee.ends));
            if repeats >= entries * LOOP_MIN as u64 {
                let (loops, calls, _) = self
                    .loops
                    .entry(callee)
                    .or_insert((0, 0, Place { trace, location }));
                *loops += entries;
                *calls += repeats;
            }
        }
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
        let mut loops = Vec::from_iter(self.loops.iter().map(
            |(Callee { ends, label, .. }, (count, calls, place))| CallLoop {
                caller: names.text(ends.caller).to_owned(),
                callee: names.text(ends.callee).to_owned(),
                operation: names.text(*label).to_owned(),
                repeats: *calls as f64 / *count as f64,
                count: *count,
                location: place.location.map(|location| names.text(location).to_owned()),
                example: Some(place.trace),
            },
        ));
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

    /// Returns the tables whose users are on different sides. `tables` has those of each statement.
    pub(super) fn shared_tables<S: Ord>(
        &self,
        names: &Names,
        tables: &HashMap<Name, Vec<TableUse>>,
        side: impl Fn(Name) -> S,
    ) -> Vec<CommonTable> {
        let mut servers: HashMap<Name, HashSet<Name>> = HashMap::new();
        for (ends, _, server) in self.statements.keys() {
            servers.entry(ends.callee).or_default().extend(server);
        }
        let mut uses: BTreeMap<(String, &str), Users<'_>> = BTreeMap::new();
        let mut statements = Vec::from_iter(&self.statements);
        statements.sort_unstable_by_key(|((_, label, _), place)| (place.trace.0, names.text(*label)));
        for ((ends, label, server), place) in statements {
            let database = match server.filter(|_| servers[&ends.callee].len() > 1) {
                Some(server) => format!("{} at {}", names.text(ends.callee), names.text(server)),
                None => names.text(ends.callee).to_owned(),
            };
            for TableUse { table, is_written } in tables.get(label).into_iter().flatten() {
                let users = uses.entry((database.clone(), table)).or_default();
                let known = users
                    .entry((names.text(ends.caller), ends.caller))
                    .or_insert((false, *place));
                if *is_written && !known.0 {
                    *known = (true, *place);
                }
            }
        }
        uses.retain(|_, users| BTreeSet::from_iter(users.keys().map(|(_, user)| side(*user))).len() > 1);
        let common = uses.into_iter().map(|((database, table), users)| {
            let named = |writes: bool| {
                let users = users.iter().filter(|(_, (is_writer, _))| *is_writer == writes);
                users.map(|((user, _), _)| (*user).to_owned()).collect()
            };
            let mut places = Vec::from_iter(users.values());
            places.sort_by_key(|(is_writer, _)| !is_writer);
            CommonTable {
                database,
                table: table.to_owned(),
                readers: named(false),
                writers: named(true),
                locations: places
                    .iter()
                    .filter_map(|(_, place)| Some(names.text(place.location?).to_owned()))
                    .collect(),
                example: places.first().map(|(_, place)| place.trace),
            }
        });
        common.collect()
    }

    /// Returns the transactions and the calls with something that is not data, as far as they cross between sides.
    pub(super) fn obstacles<S: Ord>(&self, names: &Names, side: impl Fn(Name) -> S) -> Vec<Finding> {
        let text = |name: Name| names.text(name).to_owned();
        let transactions = self
            .transactions
            .values()
            .filter(|(writers, _)| BTreeSet::from_iter(writers.keys().map(|module| side(*module))).len() > 1);
        let mut found = Vec::from_iter(transactions.map(|(writers, trace)| {
            let writer = |(module, location): (&Name, &Option<Name>)| {
                location.map_or_else(
                    || text(*module),
                    |location| format!("{} in {}", text(*module), text(location)),
                )
            };
            Finding {
                kind: FindingKind::Transaction,
                text: format!(
                    "One transaction has writes of {}.",
                    headline::names(&Vec::from_iter(writers.iter().map(writer)))
                ),
                names: writers.keys().copied().map(text).collect(),
                example: Some(*trace),
            }
        }));
        let calls = self
            .not_data
            .iter()
            .filter(|((ends, _), _)| side(ends.caller) != side(ends.callee));
        found.extend(calls.map(|((ends, label), (what, place))| {
            let [caller, callee, function, what] =
                [ends.caller, ends.callee, place.location.unwrap_or(*label), *what].map(text);
            Finding {
                kind: FindingKind::NotData,
                text: format!("{caller} calls {callee} in {function} with what is not data: {what}."),
                names: vec![caller, callee],
                example: Some(place.trace),
            }
        }));
        found.sort_by(|a, b| a.text.cmp(&b.text));
        found
    }
}

/// Returns the groups of services, and of modules, in which each one reaches all others by calls.
pub(super) fn cycles(workload: &Workload) -> Vec<Vec<String>> {
    let mut cycles = Vec::new();
    for kind in [PricedEdgeKind::Service, PricedEdgeKind::Module] {
        let mut callees = Graph::new();
        let mut callers = Graph::new();
        for ends in workload.edges.keys().filter(|ends| ends.kind == kind) {
            callees.entry(ends.caller).or_default().push(ends.callee);
            callers.entry(ends.callee).or_default().push(ends.caller);
        }
        // Kosaraju's algorithm for strongly connected components.
        let mut seen = HashSet::new();
        let finished = Vec::from_iter(
            callees
                .keys()
                .flat_map(|start| finish_order(&callees, *start, &mut seen)),
        );
        seen.clear();
        for start in finished.into_iter().rev() {
            let group: BTreeSet<String> = finish_order(&callers, start, &mut seen)
                .into_iter()
                .map(|name| workload.names.text(name).to_owned())
                .collect();
            cycles.extend((group.len() > 1).then(|| Vec::from_iter(group)));
        }
    }
    cycles.sort_unstable();
    cycles
}

type Graph = HashMap<Name, Vec<Name>>;

/// Returns the unseen nodes that a node reaches, each after those that were first reached through it.
fn finish_order(graph: &Graph, start: Name, seen: &mut HashSet<Name>) -> Vec<Name> {
    let mut finished = Vec::new();
    let mut stack = vec![(start, false)];
    while let Some((node, is_done)) = stack.pop() {
        if is_done {
            finished.push(node);
        } else if seen.insert(node) {
            stack.push((node, true));
            stack.extend(graph.get(&node).into_iter().flatten().map(|next| (*next, false)));
        }
    }
    finished
}
