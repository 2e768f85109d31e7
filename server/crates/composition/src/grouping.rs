//! `Grouping`: the members that share a part.
//!
//! Each member begins as a part of its own. Two parts are joined as long as handlers could not be connected as they are:
//! a handler exchanges only plain values, and has one provider and one export for each interface.

use std::collections::BTreeMap;

use crate::MEMBERS_MAX;
use crate::contract::{Kind, semver_range};
use crate::graph::{Graph, Import, Source};

pub(crate) struct Grouping {
    /// The members of each part, providers first. The first part has the exports of the file.
    pub(crate) parts: Vec<Vec<usize>>,
    pub(crate) reasons: Vec<String>,
}

/// Two members that must share a part.
struct Join {
    members: [usize; 2],
    reason: String,
}

/// An import with functions.
struct Call<'g, 'f> {
    import: &'g Import<'f>,
    range: String,
}

struct Grouper<'g, 'f> {
    graph: &'g Graph<'f>,
    calls: Vec<Call<'g, 'f>>,
    /// For each member, the last member of its part.
    part_of: Vec<usize>,
}

impl Grouping {
    pub(crate) fn new(graph: &Graph<'_>, is_reserved: &dyn Fn(&str) -> bool) -> Self {
        let calls = graph
            .imports
            .iter()
            .filter(|import| import.port.kind != Kind::Types);
        let mut grouper = Grouper {
            graph,
            calls: Vec::from_iter(calls.map(|import| Call {
                import,
                range: semver_range(import.port.name),
            })),
            part_of: Vec::from_iter(0..graph.members.len()),
        };
        grouper.join_stubs();

        let mut reasons = Vec::new();
        while let Some(Join { members, reason }) = grouper.next_join(is_reserved) {
            let [one, other] = members.map(|member| grouper.part_of[member]);
            for part in grouper.part_of.iter_mut().filter(|part| **part == one.min(other)) {
                *part = one.max(other);
            }
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }

        // The last member in use has no importer, so it has an export of the file.
        let mut parts: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (index, _) in graph
            .members
            .iter()
            .enumerate()
            .filter(|(_, member)| member.is_used)
        {
            parts.entry(grouper.part_of[index]).or_default().push(index);
        }
        Self {
            parts: parts.into_values().rev().collect(),
            reasons,
        }
    }

    /// Returns `None` for a member that is not in use.
    pub(crate) fn part_of(&self, member: usize) -> Option<usize> {
        self.parts.iter().position(|members| members.contains(&member))
    }
}

impl<'g, 'f> Grouper<'g, 'f> {
    /// Puts each stub into the part of an importer. That needs no reason, because the user has not composed them.
    fn join_stubs(&mut self) {
        // The calls of an importer come before those of its providers.
        for call in &self.calls {
            if let Some(source) = call.import.source
                && self.graph.members[source.member].is_stub
            {
                self.part_of[source.member] = self.part_of[call.import.member];
            }
        }
    }

    fn next_join(&self, is_reserved: &dyn Fn(&str) -> bool) -> Option<Join> {
        self.unroutable_call(is_reserved)
            .or_else(|| self.second_exporter_of_file())
            .or_else(|| self.second_provider())
            .or_else(|| self.second_export())
            .or_else(|| self.cycle())
    }

    /// Returns the calls from one part to another, with their sources.
    fn crossing(&self) -> impl Iterator<Item = (&Call<'g, 'f>, Source<'f>)> {
        let inner = self
            .calls
            .iter()
            .filter_map(|call| Some((call, call.import.source?)));
        inner.filter(|(call, source)| self.part_of[call.import.member] != self.part_of[source.member])
    }

    fn unroutable_call(&self, is_reserved: &dyn Fn(&str) -> bool) -> Option<Join> {
        self.crossing().find_map(|(call, source)| {
            let port = call.import.port;
            let why = match port.obstacle {
                Some(obstacle) => format!("passes {obstacle}"),
                None if port.kind == Kind::Interface && is_reserved(port.name) => {
                    "is an interface that only the host provides to handlers".to_owned()
                }
                None if source.export.map(semver_range).as_ref() != Some(&call.range) => {
                    "has another name in its provider".to_owned()
                }
                None => return None,
            };
            Some(call.join(source.member, &why))
        })
    }

    /// Callers from outside know only one handler.
    fn second_exporter_of_file(&self) -> Option<Join> {
        let mut exports = self.graph.exports.iter().filter(|export| !export.has_only_types);
        let first = exports.next()?;
        let other =
            exports.find(|other| self.part_of[other.source.member] != self.part_of[first.source.member])?;
        Some(Join {
            members: [first.source.member, other.source.member],
            reason: format!(
                "the file itself exports both `{}` and `{}`",
                first.name, other.name
            ),
        })
    }

    /// Finds a part that would import an interface from two places.
    fn second_provider(&self) -> Option<Join> {
        let mut providers = BTreeMap::new();
        for call in &self.calls {
            let importer = self.part_of[call.import.member];
            let provider = call.import.source.map(|source| self.part_of[source.member]);
            if provider == Some(importer) {
                continue;
            }

            // All functions without an interface are one edge.
            let edge = (call.import.port.kind == Kind::Interface).then_some(&call.range);
            let first = *providers.entry((importer, edge)).or_insert(provider);
            if let Some(inner) = provider.or(first).filter(|_| first != provider) {
                return Some(call.join(inner, "would have two providers for one handler"));
            }
        }
        None
    }

    /// Finds a part that would export an interface twice.
    fn second_export(&self) -> Option<Join> {
        let mut exports = BTreeMap::new();
        self.crossing().find_map(|(call, source)| {
            let first = *exports
                .entry((self.part_of[source.member], &call.range))
                .or_insert(source);
            (first != source).then(|| call.join(source.member, "would be exported twice by one handler"))
        })
    }

    /// Finds parts that call each other. A call that came back would reach another instance than the one that waits.
    fn cycle(&self) -> Option<Join> {
        let mut reached = [0_u64; MEMBERS_MAX];
        for (call, source) in self.crossing() {
            reached[self.part_of[call.import.member]] |= 1 << self.part_of[source.member];
        }
        for via in 0..MEMBERS_MAX {
            let further = reached[via];
            for parts in reached.iter_mut().filter(|parts| **parts & (1 << via) != 0) {
                *parts |= further;
            }
        }

        self.crossing().find_map(|(call, source)| {
            let returns = reached[self.part_of[source.member]] & (1 << self.part_of[call.import.member]) != 0;
            returns.then(|| call.join(source.member, "leads back to its caller's handler"))
        })
    }
}

impl Call<'_, '_> {
    fn join(&self, provider: usize, why: &str) -> Join {
        Join {
            members: [self.import.member, provider],
            reason: format!("`{}` {why}", self.import.port.name),
        }
    }
}
