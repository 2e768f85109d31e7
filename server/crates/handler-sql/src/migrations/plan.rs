//! `Plan`: what the files of a folder would do to a database with a certain history. Pure.

use cleave_sql_text::{SectionError, UpSection, split_script};

use super::history::History;
use super::{MigrationFile, Migrations};
use crate::{Contents, Misconfiguration, System};

/// The baseline of a database whose tables come from none of the files.
const NO_FILE: &str = "none";

pub(super) struct Plan<'m> {
    /// The files up to the baseline, which are recorded without running.
    pub(super) adopted: Vec<&'m MigrationFile>,
    /// The files that run, in their order.
    pub(super) pending: Vec<(&'m MigrationFile, UpSection)>,
}

impl<'m> Plan<'m> {
    /// Checks the new files. The comments of the others do not matter.
    pub(super) fn new(
        history: &History<'_>,
        migrations: &'m Migrations,
        system: System,
    ) -> Result<Self, Misconfiguration> {
        let database = history.database;
        let mut adopted = history.new_files(migrations)?;
        let needs_baseline = history.contents() == Contents::Tables;
        let baseline = migrations.baseline.as_deref().filter(|_| needs_baseline);
        let count = baseline.map_or(Ok(0), |name| count_up_to(name, &adopted, database))?;
        let new = adopted.split_off(count);

        let mut pending = Vec::new();
        for file in new {
            let up = UpSection::of(file.migration.sql.as_str(), system).map_err(|error| {
                explain(&error).about(&format!(
                    "the migration `{}` of the database `{database}`",
                    file.name
                ))
            })?;
            // A record would keep its author from writing the statements.
            if !split_script(&up.text, system).is_empty() {
                pending.push((file, up));
            }
        }

        // An example with one of the files would be copied, and the wrong one skips files or repeats them.
        if needs_baseline && baseline.is_none() && !pending.is_empty() {
            return Err(Misconfiguration::new(
                format!(
                    "the database `{database}` has tables but no record of migrations, so its files could run a second time"
                ),
                format!(
                    "write `baseline = \"FILE\"` in [database.{database}], with the last file that it already has, or \
                     `baseline = \"{NO_FILE}\"` if it has none of them"
                ),
            ));
        }
        Ok(Self { adopted, pending })
    }
}

fn explain(error: &SectionError) -> Misconfiguration {
    match error {
        SectionError::UnclearComment { line } => Misconfiguration::new(
            format!("has a comment in line {line} that may mark an up or a down section"),
            "write `-- migrate:up` or `-- migrate:down` if it does, or reword it",
        ),
        SectionError::OnlyDown => Misconfiguration::new(
            "has only statements that revert",
            "write `-- Up` above those that are to run",
        ),
    }
}

/// Returns the number of files up to the one with this name, folder or number.
fn count_up_to(baseline: &str, files: &[&MigrationFile], database: &str) -> Result<usize, Misconfiguration> {
    if baseline == NO_FILE {
        return Ok(0);
    }

    let is_named = |file: &&MigrationFile| {
        file.name == baseline
            || file.name.split('/').next() == Some(baseline)
            || baseline.parse() == Ok(file.number())
    };
    let index = files.iter().position(is_named).ok_or_else(|| {
        Misconfiguration::new(
            format!(
                "the `baseline` of [database.{database}] is `{baseline}`, which is not among its migrations"
            ),
            "write the name of a file in their folder",
        )
    })?;
    Ok(index + 1)
}
