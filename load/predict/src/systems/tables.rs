//! `Statements`: who uses which table, who owns it, and who writes in one transaction.

use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cleave_protocol::TraceId;
use cleave_protocol::api::advice::{TableAccess, UsedTable};
use cleave_protocol::api::predictions::CommonTable;
use cleave_spans::service_calls::{Name, Names};

use super::labels::{TableUse, file_and_line};
use super::modules::Modules;
use super::span_set::{Record, SpanSet};
use super::workload::{Ends, LayerStatement};
use crate::advice::{Access, MIDDLEWARE, Transaction, Writer};
use crate::names::words;

/// Number of different owners from which on a place in the code is a general helper.
const HELPER_OWNERS_MIN: usize = 3;

/// The tables of each statement.
type TablesOf = HashMap<Name, Vec<TableUse>>;

/// Who runs which statement in which database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Statement {
    ends: Ends,
    label: Name,
    server: Option<Name>,
    /// The middleware that runs it, for a route of the caller.
    middleware: Option<Middleware>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Middleware {
    /// Its function, unless that is a library's.
    pub place: Option<Name>,
}

#[derive(Debug)]
struct Runs {
    count: u64,
    /// Of the first run.
    location: Option<Name>,
    example: TraceId,
    places: BTreeSet<Name>,
}

/// The writes of one module in a transaction.
#[derive(Debug)]
struct Writes {
    tables: BTreeSet<String>,
    /// Of the first write, and of those in all transactions of this kind.
    location: Option<Name>,
    places: BTreeSet<Name>,
}

/// The first transaction of a kind.
#[derive(Debug)]
struct Shared {
    writers: BTreeMap<Name, Writes>,
    example: TraceId,
}

/// Transactions are of one kind if the same modules write the same tables.
type Kind = Vec<(Name, BTreeSet<String>)>;

#[derive(Debug, Default)]
pub(super) struct Statements {
    runs: HashMap<Statement, Runs>,
    /// The transactions of the current trace.
    open: BTreeMap<u32, BTreeMap<Name, Writes>>,
    shared: HashMap<Kind, Shared>,
    /// The modules for whose routes each middleware has run, by its place.
    served_by_middleware: HashMap<Name, HashSet<Name>>,
}

/// The owners of the tables, which decide what crosses a boundary in a recording.
#[derive(Debug)]
pub(super) struct Owners {
    /// By database and table.
    of_table: HashMap<(String, String), String>,
    /// The modules whose tables each statement uses, by their names.
    pub of_statement: HashMap<Name, Vec<Name>>,
    /// The owner of the first table that each statement writes.
    pub of_write: HashMap<Name, Name>,
    /// The places in the code that run statements for many owners, and so tell nothing about any.
    pub helpers: HashSet<Name>,
    pub modules: HashSet<Name>,
    /// The places of the functions in layers that have used a table of their module.
    with_own_tables: HashSet<Name>,
}

impl Owners {
    pub(super) fn new(
        set: &SpanSet,
        modules: &Modules,
        tables: &[UsedTable],
        layer_statements: &HashSet<LayerStatement>,
    ) -> Self {
        let movable = modules.all().filter(|module| !modules.is_copied(*module));
        let movable: HashMap<&str, Name> = movable.map(|module| (set.names.text(module), module)).collect();
        let owned = || {
            let owned = tables
                .iter()
                .filter_map(|table| Some((table, table.owner.as_deref()?)));
            owned.filter(|(_, owner)| movable.contains_key(owner))
        };

        let by_name: HashMap<&String, &str> = owned().map(|(table, owner)| (&table.table, owner)).collect();
        let of_statement = set.tables.iter().map(|(statement, tables)| {
            let owners = BTreeSet::from_iter(tables.iter().filter_map(|used| by_name.get(&used.table)));
            (
                *statement,
                owners.into_iter().map(|owner| movable[owner]).collect(),
            )
        });
        let of_statement: HashMap<Name, Vec<Name>> = of_statement.collect();
        let of_write = set.tables.keys().filter_map(|statement| {
            let owner = written(&set.tables, *statement).find_map(|table| by_name.get(table))?;
            Some((*statement, movable[owner]))
        });

        let mut places: HashMap<Name, HashSet<&Vec<Name>>> = HashMap::new();
        for (place, owners) in set
            .records
            .iter()
            .filter_map(|span| span.location.zip(of_statement.get(&span.label)))
        {
            places.entry(place).or_default().insert(owners);
        }
        places.retain(|_, owners| owners.len() >= HELPER_OWNERS_MIN);

        let on_own_tables = layer_statements.iter().filter(|run| {
            let owners = of_statement.get(&run.statement);
            owners.is_some_and(|owners| owners.contains(&run.module))
        });

        Self {
            with_own_tables: on_own_tables.map(|run| run.function).collect(),
            helpers: places.into_keys().collect(),
            of_write: of_write.collect(),
            of_table: owned()
                .map(|(table, owner)| ((table.database.clone(), table.table.clone()), owner.to_owned()))
                .collect(),
            of_statement,
            modules: owned().map(|(_, owner)| movable[owner]).collect(),
        }
    }

    /// Returns true if only the name of its file speaks for a function's module. Without tables, nothing speaks against it.
    pub(super) fn is_helper_in_layer(&self, function: &Record, module: Name) -> bool {
        let uses_own_table = |place| self.with_own_tables.contains(&place);
        function.is_in_layer
            && self.modules.contains(&module)
            && !function.location.is_some_and(uses_own_table)
    }

    /// Keeps these owners, although the statements of copied callbacks now count for other modules.
    pub(super) fn keep_in(&self, tables: &mut [UsedTable]) {
        for table in tables {
            let owner = self.of_table.get(&(table.database.clone(), table.table.clone()));
            table.owner = owner.cloned().or_else(|| table.owner.take());
        }
    }
}

impl Statements {
    /// `writer` is the module that would run the statement after a split, if it writes.
    pub(super) fn add(
        &mut self,
        ends: Ends,
        writer: Name,
        middleware: Option<Middleware>,
        span: &Record,
        example: TraceId,
        tables: &TablesOf,
    ) {
        let Record {
            label,
            server,
            location,
            ..
        } = *span;
        let statement = Statement {
            ends,
            label,
            server,
            middleware,
        };
        let runs = self.runs.entry(statement).or_insert(Runs {
            count: 0,
            location,
            example,
            places: BTreeSet::new(),
        });
        runs.count += 1;
        runs.places.extend(location);

        // Middleware is on both sides of a split, so its writes tie nothing together.
        if let Some(id) = span
            .transaction
            .filter(|_| middleware.is_none() && written(tables, label).next().is_some())
        {
            let writer = self.open.entry(id).or_default().entry(writer);
            writer
                .or_insert_with(|| Writes {
                    tables: BTreeSet::new(),
                    location,
                    places: location.into_iter().collect(),
                })
                .tables
                .extend(written(tables, label).cloned());
        }
    }

    pub(super) fn add_middleware(&mut self, place: Name, module: Name) {
        self.served_by_middleware.entry(place).or_default().insert(module);
    }

    pub(super) fn end_trace(&mut self, example: TraceId) {
        for writers in std::mem::take(&mut self.open)
            .into_values()
            .filter(|writers| writers.len() > 1)
        {
            let kind = writers
                .iter()
                .map(|(module, writes)| (*module, writes.tables.clone()));
            match self.shared.entry(kind.collect()) {
                Entry::Vacant(new) => _ = new.insert(Shared { writers, example }),
                Entry::Occupied(mut known) => {
                    for (known, writes) in known.get_mut().writers.values_mut().zip(writers.into_values()) {
                        known.places.extend(writes.places);
                    }
                }
            }
        }
    }

    /// Returns the transactions with several writers.
    pub(super) fn transactions(&self, names: &Names) -> Vec<Transaction> {
        let writer = |(module, writes): (&Name, &Writes)| Writer {
            module: names.text(*module).to_owned(),
            tables: writes.tables.clone(),
            location: writes.location.map(|location| names.text(location).to_owned()),
            places: writes
                .places
                .iter()
                .map(|place| file_and_line(names.text(*place)).to_owned())
                .collect(),
        };
        let mut transactions = Vec::from_iter(self.shared.values().map(|shared| Transaction {
            writers: shared.writers.iter().map(writer).collect(),
            example: shared.example,
        }));
        transactions.sort_by(|a, b| a.writers.cmp(&b.writers));
        transactions
    }

    /// Returns the places of all statements outside of middleware.
    pub(super) fn places(&self, names: &Names, tables: &TablesOf) -> BTreeMap<Access, BTreeSet<String>> {
        let mut places: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for (statement, runs) in self
            .runs
            .iter()
            .filter(|(statement, _)| statement.middleware.is_none())
        {
            for used in tables.get(&statement.label).into_iter().flatten() {
                let access = Access {
                    module: names.text(statement.ends.caller).to_owned(),
                    table: used.table.clone(),
                    is_write: used.is_written,
                };
                let own = runs
                    .places
                    .iter()
                    .map(|place| file_and_line(names.text(*place)).to_owned());
                places.entry(access).or_default().extend(own);
            }
        }
        places
    }

    /// Returns the statements of middleware that serves several modules: it runs the same one for them, or the same function
    /// uses that table. Middleware for the routes of only one module is a part of that.
    fn of_common_middleware(&self, tables: &TablesOf) -> HashSet<&Statement> {
        #[derive(PartialEq, Eq, Hash)]
        enum Work<'t> {
            Statement(Name),
            Table { function: Name, table: &'t str },
        }
        let work_of = |statement: &Statement| {
            let function = statement.middleware.and_then(|middleware| middleware.place);
            let used = tables.get(&statement.label).into_iter().flatten();
            let on_tables = used.filter_map(move |used| {
                Some(Work::Table {
                    function: function?,
                    table: &used.table,
                })
            });
            on_tables.chain([Work::Statement(statement.label)])
        };

        let of_middleware = || {
            self.runs
                .keys()
                .filter(|statement| statement.middleware.is_some())
        };
        let mut served: HashMap<Work<'_>, HashSet<Name>> = HashMap::new();
        for statement in of_middleware() {
            for work in work_of(statement) {
                served.entry(work).or_default().insert(statement.ends.caller);
            }
        }
        of_middleware()
            .filter(|statement| work_of(statement).any(|work| served[&work].len() > 1))
            .collect()
    }

    /// Returns the tables that the common middleware of each module uses. With a cache, it may do so only for other routes.
    pub(super) fn middleware_tables(
        &self,
        names: &Names,
        tables: &TablesOf,
    ) -> BTreeMap<String, BTreeSet<String>> {
        let mut of_modules: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for statement in self.of_common_middleware(tables) {
            let place = statement.middleware.and_then(|middleware| middleware.place);
            let served = place.and_then(|place| self.served_by_middleware.get(&place));

            for module in served.into_iter().flatten().chain([&statement.ends.caller]) {
                let used = tables.get(&statement.label).into_iter().flatten();
                let of_module = of_modules.entry(names.text(*module).to_owned()).or_default();
                of_module.extend(used.map(|used| used.table.clone()));
            }
        }
        of_modules
    }

    /// Returns all tables by name. `models` has the module of each known model, by its table in lower case.
    pub(super) fn tables(
        &self,
        names: &Names,
        tables: &TablesOf,
        models: &HashMap<String, &str>,
        library_tables: &BTreeSet<String>,
    ) -> Vec<UsedTable> {
        let mut servers: HashMap<Name, HashSet<Name>> = HashMap::new();
        for statement in self.runs.keys() {
            servers
                .entry(statement.ends.callee)
                .or_default()
                .extend(statement.server);
        }
        let common = self.of_common_middleware(tables);

        let mut statements = Vec::from_iter(&self.runs);
        statements.sort_unstable_by_key(|(statement, runs)| (runs.example.0, names.text(statement.label)));

        let mut users: BTreeMap<(String, &str), BTreeMap<&str, TableAccess>> = BTreeMap::new();
        for (statement, runs) in statements {
            let Statement {
                ends, label, server, ..
            } = statement;
            let database = match server.filter(|_| servers[&ends.callee].len() > 1) {
                Some(server) => format!("{} at {}", names.text(ends.callee), names.text(server)),
                None => names.text(ends.callee).to_owned(),
            };
            let access = |module: &str| TableAccess {
                module: module.to_owned(),
                writes: 0,
                location: runs.location.map(|location| names.text(location).to_owned()),
                example: runs.example,
            };

            let module = if common.contains(statement) { MIDDLEWARE } else { names.text(ends.caller) };
            for TableUse { table, is_written } in tables.get(label).into_iter().flatten() {
                let known = users
                    .entry((database.clone(), table))
                    .or_default()
                    .entry(module)
                    .or_insert_with(|| access(module));
                if *is_written && known.writes == 0 {
                    *known = access(module);
                }
                known.writes += if *is_written { runs.count } else { 0 };
            }
        }

        let own = users.keys().map(|(_, table)| *table);
        let namespace = namespace(own.filter(|table| !library_tables.contains(*table)));
        let table = |((database, table), users): ((String, &str), BTreeMap<&str, TableAccess>)| {
            let users = Vec::from_iter(users.into_values());
            UsedTable {
                database,
                table: table.to_owned(),
                owner: owner(table, namespace.as_deref(), &users, models).map(str::to_owned),
                users,
            }
        };
        users.into_iter().map(table).collect()
    }
}

fn written(tables: &TablesOf, statement: Name) -> impl Iterator<Item = &String> {
    let used = tables.get(&statement).into_iter().flatten();
    used.filter(|used| used.is_written).map(|used| &used.table)
}

/// Returns the word with which all tables begin, as those of one Django app do. It says nothing about their owners.
fn namespace<'t>(tables: impl Iterator<Item = &'t str>) -> Option<String> {
    let tables = Vec::from_iter(tables.map(|table| words(without_schema(table))));
    let first = tables.first()?.first()?;
    let has_it = |table: &Vec<String>| table.len() > 1 && table[0] == *first;
    tables.iter().all(has_it).then(|| first.clone())
}

fn without_schema(table: &str) -> &str {
    table.rsplit('.').next().unwrap_or(table)
}

/// Returns the module of a table's model, or else the user with its name, or its main writer.
fn owner<'t>(
    table: &str,
    namespace: Option<&str>,
    users: &'t [TableAccess],
    models: &HashMap<String, &'t str>,
) -> Option<&'t str> {
    let table = without_schema(table);
    let modules = || users.iter().filter(|user| user.module != MIDDLEWARE);

    let mut name = words(table);
    if namespace.is_some() && name.first().map(String::as_str) == namespace {
        name.remove(0);
    }
    let namesakes = modules().filter(|user| name.starts_with(&words(&user.module)));
    let user = namesakes.max_by_key(|user| user.module.len()).or_else(|| {
        modules()
            .filter(|user| user.writes > 0)
            .min_by_key(|user| Reverse(user.writes))
    });
    models
        .get(&table.to_lowercase())
        .copied()
        .or_else(|| user.map(|user| user.module.as_str()))
}

/// Returns the tables whose users are on different sides.
pub(super) fn shared<S: Ord>(tables: &[UsedTable], side: impl Fn(&str) -> S) -> Vec<CommonTable> {
    let is_shared =
        |table: &&UsedTable| BTreeSet::from_iter(table.users.iter().map(|user| side(&user.module))).len() > 1;
    let common = tables.iter().filter(is_shared).map(|table| {
        let (writers, readers): (Vec<_>, Vec<_>) = table.users.iter().partition(|user| user.writes > 0);
        let names = |users: &[&TableAccess]| users.iter().map(|user| user.module.clone()).collect();
        let users = || writers.iter().chain(&readers);
        CommonTable {
            database: table.database.clone(),
            table: table.table.clone(),
            readers: names(&readers),
            writers: names(&writers),
            locations: users().filter_map(|user| user.location.clone()).collect(),
            example: users().next().map(|user| user.example),
        }
    });
    common.collect()
}
