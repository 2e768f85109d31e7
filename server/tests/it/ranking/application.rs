//! `Application`: generated handlers whose calls, tables and CPU times are known from their description.
//!
//! The web handler [`ENTRY`] serves each operation at `/NAME`, and the other handlers are functions. Not here: the
//! applications themselves, which are in `known_cuts.rs`.

use std::collections::BTreeSet;
use std::path::Path;

use tempfile::TempDir;

use crate::support::{Home, componentize, contracts};

/// The handler that gets the requests.
pub(super) const ENTRY: &str = "web";
/// The file with the operations, in the folder of an application.
pub(super) const SCENARIO_FILE: &str = "scenario.toml";

/// The imports and functions of every handler. Results are at address 16, static texts from 512 on, and what the host
/// allocates at 4096.
const COMMON: &str = r#"
    (import "wasi:clocks/monotonic-clock@0.2.12" "now" (func $now (result i64)))
    (memory (export "memory") 1)
    (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 4096))

    ;; A guest has no clock for CPU time. So it adds up the steps of the monotonic clock, and cuts each at 20 µs: during a
    ;; longer one, the thread had no core. The work is then the same on a slow, a fast and a busy machine.
    (func $work (param $left_ns i64) (local $before i64) (local $step i64)
        (if (i32.eqz (global.get $works)) (then return))
        (local.set $before (call $now))
        (loop $next
            (local.set $step (i64.sub (call $now) (local.get $before)))
            (local.set $before (i64.add (local.get $before) (local.get $step)))
            (if (i64.gt_u (local.get $step) (i64.const 20_000)) (then (local.set $step (i64.const 20_000))))
            (local.set $left_ns (i64.sub (local.get $left_ns) (local.get $step)))
            (br_if $next (i64.gt_s (local.get $left_ns) (i64.const 0)))))"#;

const SQL_IMPORTS: &str = r#"
    (import "spin:sqlite/sqlite@3.0.0" "[static]connection.open" (func $open (param i32 i32 i32)))
    (import "spin:sqlite/sqlite@3.0.0" "[method]connection.execute" (func $execute (param i32 i32 i32 i32 i32 i32)))
    (import "spin:sqlite/sqlite@3.0.0" "[resource-drop]connection" (func $close (param i32)))"#;

/// Runs a statement, and traps if it fails.
const SQL_FUNCTION: &str = r#"
    (data (i32.const 512) "default")
    (func $sql (param $text i32) (param $length i32) (local $connection i32)
        (call $open (i32.const 512) (i32.const 7) (i32.const 16))
        (if (i32.load8_u (i32.const 16)) (then unreachable))
        (local.set $connection (i32.load (i32.const 20)))
        (call $execute (local.get $connection) (local.get $text) (local.get $length)
            (i32.const 0) (i32.const 0) (i32.const 16))
        (if (i32.load8_u (i32.const 16)) (then unreachable))
        (call $close (local.get $connection)))"#;

const HTTP_IMPORTS: &str = r#"
    (import "wasi:http/types@0.2.12" "[method]incoming-request.path-with-query" (func $path (param i32 i32)))
    (import "wasi:http/types@0.2.12" "[constructor]fields" (func $headers (result i32)))
    (import "wasi:http/types@0.2.12" "[constructor]outgoing-response" (func $response (param i32) (result i32)))
    (import "wasi:http/types@0.2.12" "[static]response-outparam.set"
        (func $respond (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
    (import "wasi:http/types@0.2.12" "[resource-drop]incoming-request" (func $drop (param i32)))"#;

/// Passes the first letter of the path to `$run`, and responds with the status 200 and no body.
const HTTP_EXPORT: &str = r#"
    (func (export "wasi:http/incoming-handler@0.2.12#handle") (param $request i32) (param $out i32)
        (i32.store8 (i32.const 4097) (i32.const 0))
        (call $path (local.get $request) (i32.const 16))
        (call $run (i32.load8_u (i32.const 4097)))
        (call $drop (local.get $request))
        (call $respond (local.get $out) (i32.const 0) (call $response (call $headers))
            (i32.const 0) (i64.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0)))"#;

/// Whether the handlers take their steps [`Step::Work`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effort {
    AsDescribed,
    /// Only their calls and statements remain, which are the work of Cleave.
    None,
}

/// One thing that a handler does.
#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    /// Uses so many µs of CPU time.
    Work(u32),
    /// Calls a handler so many times in sequence.
    Call(&'static str, u32),
    /// Updates a row of a table.
    Write(&'static str),
}

/// One request, and the steps of [`ENTRY`] for it.
#[derive(Debug)]
pub(super) struct Operation {
    /// No other operation begins with the same letter.
    pub(super) name: &'static str,
    /// Its share of the requests, which is a multiple of 5.
    pub(super) percent: u32,
    pub(super) steps: &'static [Step],
}

#[derive(Debug)]
pub(super) struct Application {
    pub(super) operations: &'static [Operation],
    /// The handlers besides [`ENTRY`], with their steps for each call.
    pub(super) functions: &'static [(&'static str, &'static [Step])],
}

impl Application {
    /// Returns the mean work of a handler for one request of the mix, in ns.
    pub(super) fn work_ns(&self, handler: &str) -> f64 {
        let of_operation = |operation: &Operation| {
            let micros = self.work_within(ENTRY, operation.steps, handler);
            f64::from(operation.percent) / 100.0 * f64::from(micros) * 1e3
        };
        self.operations.iter().map(of_operation).sum()
    }

    /// Returns the µs that `handler` works while `owner` takes its steps.
    fn work_within(&self, owner: &str, steps: &[Step], handler: &str) -> u32 {
        let of_step = |step: &Step| match *step {
            Step::Work(micros) if owner == handler => micros,
            Step::Call(callee, times) => times * self.work_within(callee, &self.steps_of(callee), handler),
            Step::Work(_) | Step::Write(_) => 0,
        };
        steps.iter().map(of_step).sum()
    }

    /// Returns a scenario whose only operation has twenty requests in the mix, so that chance does not change it.
    pub(super) fn exact_scenario(&self) -> String {
        let steps = lines(self.operations, |Operation { name, percent, .. }| {
            format!("{{ path = '/{name}' }}, ").repeat(*percent as usize / 5)
        });
        format!("[[operations]]\nname = 'mix'\nsteps = [{steps}]")
    }

    fn handlers(&self) -> impl Iterator<Item = &'static str> {
        self.functions.iter().map(|(name, _)| *name).chain([ENTRY])
    }

    /// Returns all steps of a handler.
    fn steps_of(&self, handler: &str) -> Vec<Step> {
        if let Some((_, steps)) = self.functions.iter().find(|(name, _)| *name == handler) {
            return steps.to_vec();
        }

        let steps = self.operations.iter().flat_map(|operation| operation.steps);
        steps.copied().collect()
    }

    /// Starts a node with the application. The folder has its files.
    pub(super) fn start(&self) -> (Home, TempDir) {
        self.start_with(Effort::AsDescribed)
    }

    pub(super) fn start_with(&self, effort: Effort) -> (Home, TempDir) {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let rules = self.write(folder.path(), effort);
        let home = Home::with(&[])
            .components_in(&folder.path().join("handlers"))
            .rules(&rules)
            .start();
        (home, folder)
    }

    /// Writes the handlers, the migration and the scenario. Returns the configuration of a node for them.
    pub(super) fn write(&self, folder: &Path, effort: Effort) -> String {
        let write = |name: &str, content: &[u8]| {
            let file = folder.join(name);
            std::fs::create_dir_all(file.parent().expect("it is in the folder")).expect("a new folder");
            std::fs::write(file, content).expect("the folder is writable");
        };

        let mut rules = vec![format!("[ingress]\nroot = '{ENTRY}'")];
        let mut tables = BTreeSet::new();
        for handler in self.handlers() {
            write(
                &format!("handlers/{handler}.wasm"),
                &self.component(handler, effort),
            );

            let written = tables_in(&self.steps_of(handler));
            if !written.is_empty() {
                rules.push(format!("[handler.{handler}]\ndatabases = ['app']"));
            }
            tables.extend(written);
        }

        if !tables.is_empty() {
            let create = |table| format!("CREATE TABLE {table} (n INTEGER); INSERT INTO {table} VALUES (0);");
            write("migrations/1_tables.sql", lines(tables, create).as_bytes());
            let migrations = folder.join("migrations");
            rules.push(format!("[database.app]\nmigrations = '{}'", migrations.display()));
        }

        let scenario = lines(self.operations, |Operation { name, percent, .. }| {
            format!("[[operations]]\nname = '{name}'\nweight = {percent}\nsteps = [{{ path = '/{name}' }}]")
        });
        write(SCENARIO_FILE, scenario.as_bytes());
        rules.join("\n")
    }

    fn component(&self, handler: &str, effort: Effort) -> Vec<u8> {
        let steps = self.steps_of(handler);
        let callees = callees_in(&steps);
        let tables = tables_in(&steps);

        let mut items = vec!["import wasi:clocks/monotonic-clock@0.2.12;".to_owned()];
        items.extend(callees.iter().map(|callee| format!("import {callee};")));
        let mut imports = lines(&callees, |callee| {
            format!(r#"(import "planted:app/{callee}" "run" (func $call-{callee} (result i32)))"#)
        });
        let mut functions = lines(tables.iter().copied().enumerate(), write_function);

        let works = i32::from(effort == Effort::AsDescribed);
        functions.push_str(&format!("(global $works i32 (i32.const {works}))"));

        if !tables.is_empty() {
            items.push("import spin:sqlite/sqlite@3.0.0;".to_owned());
            imports.push_str(SQL_IMPORTS);
            functions.push_str(SQL_FUNCTION);
        }

        let export = if handler == ENTRY {
            items.push("export wasi:http/incoming-handler@0.2.12;".to_owned());
            imports.push_str(HTTP_IMPORTS);
            let branches = lines(self.operations, branch);
            format!("(func $run (param $letter i32) {branches}) {HTTP_EXPORT}")
        } else {
            items.push(format!("export {handler};"));
            let body = lines(&steps, instructions);
            format!(r#"(func (export "planted:app/{handler}#run") (result i32) {body} (i32.const 1))"#)
        };

        let interfaces = lines(self.functions, |(name, _)| {
            format!("interface {name} {{ run: func() -> u32; }}")
        });
        let mut resolve = contracts();
        let sqlite = include_str!("../../../templates/deps/spin-sqlite/sqlite.wit");
        resolve.push_str("sqlite.wit", sqlite).expect("it is a package");
        componentize(
            &format!("(module {imports} {COMMON} {functions} {export})"),
            resolve,
            &format!(
                "package planted:app; {interfaces} world module {{ {} }}",
                items.join(" ")
            ),
        )
    }
}

fn callees_in(steps: &[Step]) -> BTreeSet<&'static str> {
    let callee = |step: &Step| match *step {
        Step::Call(callee, _) => Some(callee),
        Step::Work(_) | Step::Write(_) => None,
    };
    steps.iter().filter_map(callee).collect()
}

fn tables_in(steps: &[Step]) -> BTreeSet<&'static str> {
    let table = |step: &Step| match *step {
        Step::Write(table) => Some(table),
        Step::Work(_) | Step::Call(..) => None,
    };
    steps.iter().filter_map(table).collect()
}

/// Returns the function that updates a table, which is the one with this index in its handler.
fn write_function((index, table): (usize, &str)) -> String {
    let statement = format!("UPDATE {table} SET n = n + 1");
    let (address, length) = (1024 + 128 * index, statement.len());
    format!(
        r#"(data (i32.const {address}) "{statement}")
        (func $write-{table} (call $sql (i32.const {address}) (i32.const {length})))"#
    )
}

/// Returns the code that takes the steps of an operation if `$letter` begins its name.
fn branch(operation: &Operation) -> String {
    let letter = operation.name.as_bytes()[0];
    let body = lines(operation.steps, instructions);
    format!("(if (i32.eq (local.get $letter) (i32.const {letter})) (then {body}))")
}

fn instructions(step: &Step) -> String {
    match *step {
        Step::Work(micros) => format!("(call $work (i64.const {}))", u64::from(micros) * 1000),
        Step::Call(callee, times) => lines(0..times, |_| format!("(drop (call $call-{callee}))")),
        Step::Write(table) => format!("(call $write-{table})"),
    }
}

fn lines<T>(items: impl IntoIterator<Item = T>, line: impl Fn(T) -> String) -> String {
    items.into_iter().map(line).collect::<Vec<_>>().join("\n")
}
