//! `Findings`: what makes a boundary expensive or dependent: calls in loops, cycles, and tables with several users.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cleave_traces::service_calls::{Name, Names};
use load::statistics::statements::{LOOP_MIN, TRANSACTION_CONTROL};
use protocol::api::predictions::{CallLoop, CommonTable, PricedEdgeKind};

use super::labels::TableUse;
use super::recording::{Ends, Recording};

#[derive(Debug, Default)]
pub(super) struct Findings {
    /// The tables of each statement.
    tables: HashMap<Name, Vec<TableUse>>,
    /// Number of calls in the current trace, by the span that makes them, their edge and their label.
    repeats: HashMap<(usize, Ends, Name), usize>,
    /// Number of loops and of their calls, by edge and label.
    loops: HashMap<(Ends, Name), (u64, u64)>,
    /// Who runs which statement in which database.
    statements: HashSet<(Ends, Name)>,
}

impl Findings {
    pub(super) fn new(tables: HashMap<Name, Vec<TableUse>>) -> Self {
        Self {
            tables,
            ..Self::default()
        }
    }

    /// Adds a call or a statement that the span with this index makes.
    pub(super) fn add_call(&mut self, span: usize, ends: Ends, label: Name) {
        *self.repeats.entry((span, ends, label)).or_default() += 1;
        if ends.kind == PricedEdgeKind::Database {
            self.statements.insert((ends, label));
        }
    }

    pub(super) fn end_trace(&mut self) {
        // A new map, because one large trace would make clearing slow for all later ones.
        for ((_, ends, label), repeats) in std::mem::take(&mut self.repeats) {
            if repeats >= LOOP_MIN {
                let (loops, calls) = self.loops.entry((ends, label)).or_default();
                *loops += 1;
                *calls += repeats as u64;
            }
        }
    }

    /// Returns the loops, the one with the most calls first.
    pub(super) fn loops(&self, names: &Names) -> Vec<CallLoop> {
        let mut loops = Vec::from_iter(self.loops.iter().map(|((ends, label), (loops, calls))| {
            (
                Reverse(*calls),
                [ends.caller, ends.callee, *label].map(|name| names.text(name)),
                *loops,
            )
        }));
        loops.retain(|(_, [.., label], _)| {
            !TRANSACTION_CONTROL
                .iter()
                .any(|word| word.eq_ignore_ascii_case(label))
        });
        loops.sort_unstable();
        let loops = loops
            .into_iter()
            .map(|(Reverse(calls), [caller, callee, operation], count)| CallLoop {
                caller: caller.to_owned(),
                callee: callee.to_owned(),
                operation: operation.to_owned(),
                repeats: calls as f64 / count as f64,
                count,
            });
        loops.collect()
    }

    /// Returns the tables whose users are on different sides.
    pub(super) fn shared_tables(
        &self,
        names: &Names,
        side: impl Fn(Name) -> Option<Name>,
    ) -> Vec<CommonTable> {
        let mut tables: BTreeMap<[&str; 2], BTreeMap<(&str, Name), bool>> = BTreeMap::new();
        for (ends, label) in &self.statements {
            for TableUse { table, is_written } in self.tables.get(label).into_iter().flatten() {
                let users = tables
                    .entry([names.text(ends.callee), table.as_str()])
                    .or_default();
                *users.entry((names.text(ends.caller), ends.caller)).or_default() |= is_written;
            }
        }
        tables.retain(|_, users| BTreeSet::from_iter(users.keys().map(|(_, user)| side(*user))).len() > 1);
        let tables = tables.into_iter().map(|([database, table], users)| {
            let users = |writes: bool| {
                let users = users.iter().filter(|(_, is_writer)| **is_writer == writes);
                users.map(|((user, _), _)| (*user).to_owned()).collect()
            };
            CommonTable {
                database: database.to_owned(),
                table: table.to_owned(),
                readers: users(false),
                writers: users(true),
            }
        });
        tables.collect()
    }
}

/// Returns the groups of services, and of modules, in which each one reaches all others by calls.
pub(super) fn cycles(recording: &Recording) -> Vec<Vec<String>> {
    let mut cycles = Vec::new();
    for kind in [PricedEdgeKind::Service, PricedEdgeKind::Module] {
        let mut callees = Graph::new();
        let mut callers = Graph::new();
        for ends in recording.edges.keys().filter(|ends| ends.kind == kind) {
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
                .map(|name| recording.names.text(name).to_owned())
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
