//! Says whether a split is worth making, for the modules and services of other systems. Pure.
//!
//! A `Profile` has the facts about all parts of a system, and a `Side` those about the parts that would move. `verdict`
//! has the rules, `work` lists what must be untangled, and `distance` orders the splits by that.

mod distance;
mod verdict;
mod work;

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::TraceId;
use cleave_protocol::api::advice::{CalledFunction, SourceModule, TableAccess, UsedTable};
use cleave_protocol::api::predictions::CallLoop;

pub(crate) use self::distance::{Distance, rank};
pub(crate) use self::verdict::{the_tables, written_across};

/// Stands for all middleware as the user of a table.
pub(crate) const MIDDLEWARE: &str = "(middleware)";

/// A module, a service, or the rest of a service.
#[derive(Debug, Default)]
pub(crate) struct Part {
    /// True if it could be split off.
    pub is_module: bool,
    /// True if its code counts for its callers.
    pub is_copied: bool,
    /// True if it has counts of its own, but should be copied too.
    pub is_library: bool,
    /// Number of requests that would use it as a service, and of those that ran any of its code, if only a copy.
    pub requests: u64,
    pub requests_with_copies: u64,
    /// Its routes and jobs, with their numbers of requests.
    pub operations: BTreeMap<String, u64>,
    /// Its time in an average request.
    pub time_ns: f64,
    pub has_connections: bool,
    /// A table that has its name, or whose model it defines.
    pub likely_table: Option<String>,
    /// The servers that it and others use in a protocol that was not understood.
    pub unknown_stores: BTreeSet<String>,
    pub source: Option<SourceModule>,
}

/// The transactions in which the same parts write the same tables.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub writers: BTreeSet<Writer>,
    pub example: TraceId,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Writer {
    pub module: String,
    pub tables: BTreeSet<String>,
    /// A function, with file and line.
    pub location: Option<String>,
    /// The file and line at which its writes begin, in all these transactions.
    pub places: BTreeSet<String>,
}

/// The parts that a request needs.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Needs<N> {
    /// Those in which it runs code.
    pub code: BTreeSet<N>,
    /// Those that it calls, which includes using their tables from other parts.
    pub callees: BTreeSet<N>,
}

/// How one module uses one table.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Access {
    pub module: String,
    pub table: String,
    pub is_write: bool,
}

#[derive(Debug)]
pub(crate) struct Profile {
    pub parts: BTreeMap<String, Part>,
    pub functions: Vec<CalledFunction>,
    pub loops: Vec<CallLoop>,
    /// The statements on tables of other modules as calls of these, and their loops.
    pub statements: Vec<CalledFunction>,
    pub statement_loops: Vec<CallLoop>,
    pub tables: Vec<UsedTable>,
    /// The file and line of each statement.
    pub places: BTreeMap<Access, BTreeSet<String>>,
    /// The tables of libraries, such as that of sessions. They go with copied code, so no verdict counts them.
    pub library_tables: BTreeSet<String>,
    /// The tables that common middleware uses for the routes of each part. No verdict counts them either.
    pub middleware_tables: BTreeMap<String, BTreeSet<String>>,
    pub transactions: Vec<Transaction>,
    pub requests: u64,
    /// The number of requests for each combination of parts.
    pub needs: Vec<(Needs<String>, u64)>,
    /// Minimum number of requests for a verdict on a part.
    pub requests_min: u64,
    /// True if the traces have health checks, which are no requests of any part.
    pub has_health_checks: bool,
    /// True for a recording, which alone has all calls and connections of a part.
    pub is_recorded: bool,
}

/// The parts that a split moves into a new service.
pub(crate) struct Side<'p> {
    profile: &'p Profile,
    pub members: BTreeSet<&'p str>,
}

/// The use of a table from the side that does not own it.
struct ForeignUse<'p> {
    table: &'p UsedTable,
    user: &'p TableAccess,
}

impl Profile {
    pub(crate) fn side(&self, is_member: impl Fn(&str) -> bool) -> Side<'_> {
        let members = self
            .parts
            .keys()
            .map(String::as_str)
            .filter(|name| is_member(name));
        Side {
            profile: self,
            members: members.collect(),
        }
    }

    fn is_library(&self, name: &str) -> bool {
        self.parts
            .get(name)
            .is_some_and(|part| part.is_library || part.is_copied)
    }

    /// Returns the groups of modules that write the same tables, or in the same transactions.
    pub(crate) fn joint_writers(&self) -> Vec<Vec<String>> {
        let of_tables = self
            .tables
            .iter()
            .filter(|table| !self.library_tables.contains(&table.table))
            .map(|table| {
                let writers = table
                    .users
                    .iter()
                    .filter(|user| user.writes > 0)
                    .map(|user| &user.module);
                BTreeSet::from_iter(writers.chain(&table.owner))
            });
        let of_transactions = self
            .transactions
            .iter()
            .map(|shared| shared.writers.iter().map(|writer| &writer.module).collect());

        let mut groups: Vec<BTreeSet<&String>> = Vec::new();
        for mut group in of_tables.chain(of_transactions) {
            group.retain(|name| {
                self.parts
                    .get(*name)
                    .is_some_and(|part| part.is_module && !part.is_copied)
            });
            if group.len() > 1 {
                let joined = Vec::from_iter(
                    groups
                        .extract_if(.., |other| !other.is_disjoint(&group))
                        .flatten(),
                );
                group.extend(joined);
                groups.push(group);
            }
        }
        groups
            .into_iter()
            .map(|group| group.into_iter().cloned().collect())
            .collect()
    }
}

impl<'p> Side<'p> {
    fn has(&self, name: &str) -> bool {
        self.members.contains(name)
    }

    fn parts(&self) -> impl Iterator<Item = &'p Part> {
        self.members.iter().map(|name| &self.profile.parts[*name])
    }

    /// Returns its share of an amount of all parts, unless there is none.
    fn share_of(&self, amount: fn(&Part) -> f64) -> Option<f64> {
        let all: f64 = self.profile.parts.values().map(amount).sum();
        (all > 0.0).then(|| self.parts().map(amount).sum::<f64>() / all)
    }

    pub(crate) fn time_share(&self) -> f64 {
        self.share_of(|part| part.time_ns).unwrap_or(0.0)
    }

    /// Returns the number of requests that ran code in any of its parts.
    pub(crate) fn requests(&self) -> u64 {
        match Vec::from_iter(self.parts())[..] {
            [only] => only.requests,
            _ => self.count_requests(|needs| self.has_any(&needs.code)),
        }
    }

    /// Also counts the requests that use only its tables.
    pub(crate) fn requests_with_statements(&self) -> u64 {
        self.count_requests(|needs| self.has_any(&needs.code) || self.has_any(&needs.callees))
    }

    fn count_requests(&self, is_counted: impl Fn(&Needs<String>) -> bool) -> u64 {
        let counted = self.profile.needs.iter().filter(|(needs, _)| is_counted(needs));
        counted.map(|(_, count)| count).sum()
    }

    fn has_any(&self, names: &BTreeSet<String>) -> bool {
        names.iter().any(|name| self.has(name))
    }

    /// Returns true if a call would become remote.
    fn is_crossed_by(&self, caller: &str, callee: &str) -> bool {
        self.has(caller) != self.has(callee) && (self.has(callee) || !self.profile.is_library(callee))
    }

    fn interface(&self) -> impl Iterator<Item = &'p CalledFunction> {
        self.profile
            .functions
            .iter()
            .filter(|call| self.is_crossed_by(&call.caller, &call.callee))
    }

    /// Returns the functions and the statements that would become remote calls.
    fn remote_calls(&self) -> impl Iterator<Item = &'p CalledFunction> {
        let statements = self.profile.statements.iter();
        (self.interface()).chain(statements.filter(|call| self.is_crossed_by(&call.caller, &call.callee)))
    }

    fn crossing_loops(&self) -> impl Iterator<Item = &'p CallLoop> {
        let edges = BTreeSet::from_iter(self.remote_calls().map(|call| (&call.caller, &call.callee)));
        let loops = self.profile.loops.iter().chain(&self.profile.statement_loops);
        loops.filter(move |found| edges.contains(&(&found.caller, &found.callee)))
    }

    /// Returns the modules that it gets a copy of, besides the layers.
    pub(crate) fn libraries(&self) -> Vec<&'p str> {
        let is_used = |name: &str| {
            let mut calls = self.profile.functions.iter().filter(|call| call.callee == name);
            calls.any(|call| self.has(&call.caller) || self.profile.is_library(&call.caller))
        };
        let libraries = self.profile.parts.iter().filter(|(name, part)| {
            let is_layer = part.source.as_ref().is_some_and(|source| source.is_layer);
            !is_layer && !self.has(name) && (part.is_copied || (part.is_library && is_used(name)))
        });
        libraries.map(|(name, _)| name.as_str()).collect()
    }

    fn owns(&self, table: &UsedTable) -> bool {
        table.owner.as_ref().is_some_and(|owner| self.has(owner))
    }

    fn foreign_uses(&self) -> impl Iterator<Item = ForeignUse<'p>> {
        // A table without an owner moves with its only users.
        let is_shared = |table: &&UsedTable| {
            table.owner.is_some() || table.users.iter().any(|user| !self.has(&user.module))
        };
        let tables = self.profile.tables.iter().filter(is_shared);
        let uses = tables.flat_map(|table| table.users.iter().map(move |user| ForeignUse { table, user }));
        uses.filter(|ForeignUse { table, user }| self.owns(table) != self.has(&user.module))
    }

    fn shared_transactions(&self) -> impl Iterator<Item = &'p Transaction> {
        self.profile.transactions.iter().filter(|transaction| {
            BTreeSet::from_iter(transaction.writers.iter().map(|writer| self.has(&writer.module))).len() > 1
        })
    }
}
