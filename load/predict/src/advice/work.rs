//! The work list of a split: what has to change in the code, by cause.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::advice::{CalledFunction, WorkCause, WorkItem};
use cleave_report::format::{count, list, noun, plural, size};

use super::verdict::some_of;
use super::{Access, ForeignUse, MIDDLEWARE, Side};
use crate::systems::file_and_line;

impl Side<'_> {
    /// Returns the items that decide a verdict first.
    pub(crate) fn work(&self) -> Vec<WorkItem> {
        let (writes, reads): (Vec<_>, Vec<_>) = self
            .tables()
            .into_iter()
            .partition(|item| item.cause == WorkCause::ForeignWrite);
        [
            writes,
            self.transactions(),
            reads,
            self.loops(),
            self.api(),
            self.types(),
        ]
        .concat()
    }

    /// Names the tables of others that its copy of the middleware would need, which no item and no estimate has.
    pub(crate) fn middleware_warning(&self) -> Option<String> {
        let is_own = |name: &String| {
            self.profile
                .tables
                .iter()
                .any(|used| used.table == *name && self.owns(used))
        };
        let of_routes = self
            .members
            .iter()
            .filter_map(|name| self.profile.middleware_tables.get(*name));
        let tables = BTreeSet::from_iter(of_routes.flatten().filter(|table| !is_own(table)).cloned());

        let kind = noun(tables.len() as u64, "table", "tables");
        (!tables.is_empty()).then(|| {
            format!(
                "Its middleware also needs the {kind} {}, which no figure counts.",
                list(&Vec::from_iter(tables))
            )
        })
    }

    /// Returns each function once, the most frequent first.
    fn api(&self) -> Vec<WorkItem> {
        let mut functions: BTreeMap<_, Vec<&CalledFunction>> = BTreeMap::new();
        for call in self.interface() {
            functions
                .entry((&call.callee, &call.function, &call.location))
                .or_default()
                .push(call);
        }
        let total = |calls: &[&CalledFunction]| calls.iter().map(|call| call.calls).sum::<u64>();
        let mut functions = Vec::from_iter(functions.into_values());
        functions.sort_by_key(|calls| Reverse(total(calls)));

        let item = |calls: Vec<&CalledFunction>| {
            let callers = list(&Vec::from_iter(calls.iter().map(|call| &call.caller)));
            let bytes: Option<f64> = calls
                .iter()
                .map(|call| Some(call.bytes? as f64 * call.calls as f64))
                .sum();
            let each = bytes
                .map(|bytes| format!(" of {}", size(bytes as u64 / total(&calls))))
                .unwrap_or_default();
            WorkItem {
                cause: WorkCause::Api,
                subject: calls[0].function.clone(),
                text: format!(
                    "{callers} → {}, {}{each}",
                    calls[0].callee,
                    plural(total(&calls), "call", "calls")
                ),
                location: calls[0].location.clone(),
                example: Some(calls[0].example),
            }
        };
        functions.into_iter().map(item).collect()
    }

    fn loops(&self) -> Vec<WorkItem> {
        let items = self.crossing_loops().map(|found| WorkItem {
            cause: WorkCause::Loop,
            subject: found.operation.clone(),
            text: format!(
                "{} calls it {} times in a loop",
                found.caller,
                count(found.repeats.round() as u64)
            ),
            location: place(found.location.as_deref()),
            example: found.example,
        });
        items.collect()
    }

    fn tables(&self) -> Vec<WorkItem> {
        // A library's table decides no verdict.
        let mut uses = Vec::from_iter(self.foreign_uses());
        uses.sort_by_key(|used| self.profile.library_tables.contains(&used.table.table));

        let items = uses.into_iter().map(|ForeignUse { table, user }| {
            let (cause, verb) = if user.writes > 0 {
                (WorkCause::ForeignWrite, "written")
            } else {
                (WorkCause::ForeignRead, "read")
            };
            let owner = table
                .owner
                .as_ref()
                .map(|owner| format!(", owned by {owner}"))
                .unwrap_or_default();

            let places_of = |is_write| {
                self.profile.places.get(&Access {
                    module: user.module.clone(),
                    table: table.table.clone(),
                    is_write,
                })
            };
            let places = places_of(user.writes > 0);
            let within = if places.is_none() && user.module != MIDDLEWARE {
                " in its middleware"
            } else {
                ""
            };
            let (location, also) = first_and_others(in_order(place(user.location.as_deref()), places));
            let reads = places_of(false).filter(|reads| user.writes > 0 && !reads.is_empty());
            let reads = reads.map(|reads| format!("; read at {}", some_of(in_order(None, Some(reads)))));

            WorkItem {
                cause,
                subject: table.table.clone(),
                text: format!(
                    "{verb} by {}{within}{owner}{also}{}",
                    user.module,
                    reads.unwrap_or_default()
                ),
                location,
                example: Some(user.example),
            }
        });
        items.collect()
    }

    fn transactions(&self) -> Vec<WorkItem> {
        let items = self.shared_transactions().map(|transaction| {
            let writers = || transaction.writers.iter();
            let tables = BTreeSet::from_iter(writers().flat_map(|writer| &writer.tables));
            let own = writers().find(|writer| self.has(&writer.module));
            let first = place(own.and_then(|writer| writer.location.as_deref()));
            let (location, also) = first_and_others(in_order(first, own.map(|writer| &writer.places)));
            WorkItem {
                cause: WorkCause::Transaction,
                subject: list(&Vec::from_iter(writers().map(|writer| &writer.module))),
                text: format!("writes to {}{also}", list(&Vec::from_iter(tables))),
                location,
                example: Some(transaction.example),
            }
        });
        items.collect()
    }

    /// Returns each type that is not serializable once, because one change usually replaces it in all functions.
    fn types(&self) -> Vec<WorkItem> {
        let mut types: BTreeMap<&str, BTreeMap<_, (&str, &CalledFunction)>> = BTreeMap::new();
        for call in self.interface() {
            // As in "argument `user` (User), result (QuerySet)".
            for value in call.not_serializable.iter().flat_map(|values| values.split(", ")) {
                let (what, name) = value
                    .trim_end_matches(')')
                    .rsplit_once(" (")
                    .unwrap_or(("a value", value));
                types
                    .entry(name)
                    .or_default()
                    .entry((&call.location, &call.function))
                    .or_insert((what, call));
            }
        }
        let mut types = Vec::from_iter(types);
        types.sort_by_key(|(_, functions)| Reverse(functions.len()));

        let items = types.into_iter().filter_map(|(name, functions)| {
            let (what, call) = functions.values().next()?;
            let others = (functions.len() > 1).then(|| format!(", and in {} more", functions.len() - 1));
            Some(WorkItem {
                cause: WorkCause::NotSerializable,
                subject: name.to_owned(),
                text: format!("{what} of {}{}", call.function, others.unwrap_or_default()),
                location: call.location.clone(),
                example: Some(call.example),
            })
        });
        items.collect()
    }
}

fn place(function: Option<&str>) -> Option<String> {
    function.map(|function| file_and_line(function).to_owned())
}

/// Returns the place of an item, and the end of its text with the other places.
fn first_and_others(places: Vec<String>) -> (Option<String>, String) {
    let mut places = places.into_iter();
    let first = places.next();
    let others = Vec::from_iter(places);
    let also = (!others.is_empty()).then(|| format!("; also at {}", some_of(others)));
    (first, also.unwrap_or_default())
}

/// Lists each place once, the first one first. A statement of the framework has only a file, which says less than a line.
fn in_order(first: Option<String>, all: Option<&BTreeSet<String>>) -> Vec<String> {
    let others = all
        .into_iter()
        .flatten()
        .filter(|other| Some(*other) != first.as_ref());
    let mut places = Vec::from_iter(first.iter().chain(others).cloned());
    places.sort_by_key(|place| !place.contains(':'));
    places
}
