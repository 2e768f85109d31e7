//! Describes the tables that both sides of a split use, in the same words in every report.

use crate::format;
use crate::reports::document::{Section, Table};
use crate::statistics::statements::SharedTable;

/// Maximum number of tables in a section. JSON has all.
const TABLES_MAX: usize = 20;
/// Maximum number of tables in a sentence.
const NAMED_MAX: usize = 3;

/// Names the shared tables of a placement, if it has any.
pub(crate) fn sentence(placement: &str, tables: &[SharedTable]) -> Option<String> {
    let mut names: Vec<String> = tables.iter().take(NAMED_MAX).map(name).collect();
    if tables.len() > NAMED_MAX {
        names.push(format!("and {} more", tables.len() - NAMED_MAX));
    }
    let noun = format::noun(tables.len() as u64, "table", "tables");
    let names = names.join(", ");
    (!tables.is_empty())
        .then(|| format!("In {placement}, handlers in different processes use the same {noun}: {names}."))
}

/// Lists who reads and who writes each shared table. `traces` is the number of traces that were searched.
pub(crate) fn section(placement: &str, tables: &[SharedTable], traces: u64) -> Option<Section> {
    let mut table = Table::new(&["table", "handler", "node", "access", "#traces"]);
    for shared in tables.iter().take(TABLES_MAX) {
        for (index, user) in shared.users.iter().enumerate() {
            let access = match (user.reads, user.writes) {
                (true, true) => "reads and writes",
                (false, true) => "writes",
                (_, false) => "reads",
            };
            table.row([
                if index == 0 { name(shared) } else { String::new() },
                user.handler.to_string(),
                user.node.to_string(),
                access.to_owned(),
                format::count(user.traces),
            ]);
        }
    }
    let mut paragraphs = vec![format!(
        "From {}. The split works, but its sides are not independent: they need the same database, and a change of \
         such a table concerns both. To separate them, let one handler own the table, and let the others call it.",
        format::plural(traces, "trace", "traces")
    )];
    paragraphs.extend(omitted(tables.len(), TABLES_MAX));
    (!tables.is_empty()).then(|| Section {
        paragraphs,
        ..Section::with_table(&format!("Tables that both sides use in {placement}"), table)
    })
}

/// Returns a remark if a section has only the first `shown` of `count` entries.
pub(crate) fn omitted(count: usize, shown: usize) -> Option<String> {
    (count > shown).then(|| format!("These are the first {shown} of {count}; the JSON report has all."))
}

fn name(shared: &SharedTable) -> String {
    format!("{} in db:{}", shared.table, shared.database)
}
