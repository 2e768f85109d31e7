//! Describes the tables that both sides of a split use, in the same words in every report.

use cleave_load_analysis::statements::SharedTable;
use cleave_report::document::{Section, Table};
use cleave_report::format;

/// Says what a shared table means, and how to avoid it.
const MEANING: &str = "The split works, but its sides are not independent: they need the same database, and a \
    change of such a table concerns both. To separate them, let one handler own the table, and let \
    the others call it.";

/// Counts the shared tables of a placement, if it has any.
pub fn sentence(placement: &str, tables: &[SharedTable]) -> Option<String> {
    let count = format::plural(tables.len() as u64, "table", "tables");
    (!tables.is_empty()).then(|| format!("In {placement}, handlers in different processes share {count}."))
}

/// Lists who reads and who writes each shared table.
pub fn section(placement: &str, tables: &[SharedTable]) -> Option<Section> {
    let mut table = Table::new(&[
        ("database", "The database that has the table."),
        ("table", "A table that handlers in different processes use."),
        ("handler", "One of these handlers."),
        ("node", "The node on which the handler ran."),
        (
            "access",
            "Whether the handler reads the table, writes it, or both.",
        ),
        ("#seen in", "The number of traces that show this access."),
    ]);
    for shared in tables {
        for user in &shared.users {
            let access = match (user.reads, user.writes) {
                (true, true) => "reads and writes",
                (false, true) => "writes",
                (_, false) => "reads",
            };
            let handler = user.handler.as_str();
            let node = user.node.as_str();
            let traces = format::plural(user.traces, "trace", "traces");
            table.row([&shared.database, &shared.table, handler, node, access, &traces]);
        }
    }
    (!tables.is_empty()).then(|| {
        Section::with_table(&format!("Tables that both sides use in {placement}"), table)
            .introduced_by([MEANING])
    })
}
