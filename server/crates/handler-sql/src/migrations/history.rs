//! `History`: the migrations that a database has recorded, compared with the files. Pure.
//!
//! Records without a file are allowed, because an older version of the application may be deployed again. But a file
//! with the text or the name of such a record has only got another number, and must not run again.

use std::collections::{BTreeMap, HashMap};

use super::{MigrationFile, Migrations, folder, store};
use crate::{Contents, Misconfiguration};

/// A row of the table: number, description, checksum and success.
pub(super) type Row = (i64, String, Vec<u8>, bool);

/// What a database has.
#[derive(Default)]
pub(super) struct Tables {
    /// `None` if the table of the records is missing.
    pub(super) records: Option<Vec<Row>>,
    /// True if it has tables of an application.
    pub(super) has_others: bool,
}

struct Record {
    description: String,
    /// Empty if the file has failed, and was completed by hand.
    checksum: String,
    has_ended: bool,
}

pub(crate) struct History<'d> {
    pub(super) database: &'d str,
    records: BTreeMap<i64, Record>,
    has_tables: bool,
}

impl<'d> History<'d> {
    pub(super) fn new(database: &'d str, tables: Tables) -> Self {
        let rows = tables.records.unwrap_or_default();
        let records = rows
            .into_iter()
            .map(|(number, description, checksum, has_ended)| {
                let record = Record {
                    description,
                    checksum: hex::encode(&checksum),
                    has_ended,
                };
                (number, record)
            });
        Self {
            database,
            records: records.collect(),
            has_tables: tables.has_others,
        }
    }

    pub(crate) fn contents(&self) -> Contents {
        match (self.records.is_empty(), self.has_tables) {
            (false, _) => Contents::History,
            (true, true) => Contents::Tables,
            (true, false) => Contents::NoTables,
        }
    }

    /// Returns the files without a record, in their order. Fails if the folder contradicts the records.
    pub(super) fn new_files<'m>(
        &self,
        migrations: &'m Migrations,
    ) -> Result<Vec<&'m MigrationFile>, Misconfiguration> {
        self.check_ended(migrations)?;
        self.check_numbers(migrations)?;
        self.check_texts(migrations)?;

        let files = migrations.files();
        Ok(files
            .filter(|file| !self.records.contains_key(&file.number()))
            .collect())
    }

    fn is_applied(&self, file: &MigrationFile) -> bool {
        let record = self.records.get(&file.number());
        record.is_some_and(|record| record.checksum.is_empty() || file.checksums.contains(&record.checksum))
    }

    fn check_ended(&self, migrations: &Migrations) -> Result<(), Misconfiguration> {
        let Some((number, _)) = self.records.iter().find(|(_, record)| !record.has_ended) else {
            return Ok(());
        };
        let file = migrations.by_number.get(number);
        let name = file.map_or_else(|| number.to_string(), |file| file.name.clone());
        let database = self.database;
        Err(Misconfiguration::new(
            format!("the migration `{name}` of the database `{database}` has begun, but has not ended"),
            how_to_go_on(*number),
        ))
    }

    fn check_numbers(&self, migrations: &Migrations) -> Result<(), Misconfiguration> {
        let mut by_checksum = HashMap::new();
        let mut by_title = HashMap::new();
        for (number, record) in &self.records {
            let file = migrations.by_number.get(number);
            if !file.is_some_and(|file| self.is_applied(file)) {
                by_checksum.insert(record.checksum.as_str(), *number);
            }
            if file.is_none() {
                by_title.extend(title(&record.description).map(|title| (title, *number)));
            }
        }

        let database = self.database;
        for file in migrations.files().filter(|file| !self.is_applied(file)) {
            let name = &file.name;
            if let Some(former) = file
                .checksums
                .iter()
                .find_map(|checksum| by_checksum.get(checksum.as_str()))
            {
                return Err(Misconfiguration::new(
                    format!(
                        "the migration `{name}` was renumbered: the database `{database}` has it as number {former}"
                    ),
                    format!(
                        "give it that number again, or run `{}`",
                        store::renumber(*former, file.number())
                    ),
                ));
            }
            if let Some(former) = title(&file.migration.description).and_then(|title| by_title.get(&title)) {
                return Err(Misconfiguration::new(
                    format!(
                        "the migration `{name}` seems renumbered and changed: the database `{database}` has one of this \
                         name as number {former}"
                    ),
                    "restore that file, or rename this one if it is a new migration",
                ));
            }
        }
        Ok(())
    }

    fn check_texts(&self, migrations: &Migrations) -> Result<(), Misconfiguration> {
        let mut recorded = migrations
            .files()
            .filter(|file| self.records.contains_key(&file.number()));
        let Some(changed) = recorded.find(|file| !self.is_applied(file)) else {
            return Ok(());
        };

        let (name, database) = (&changed.name, self.database);
        let applied = &self.records[&changed.number()].description;
        if title(applied)
            .is_some_and(|title_before| title(&changed.migration.description) != Some(title_before))
        {
            return Err(Misconfiguration::new(
                format!(
                    "the migration `{name}` has the number of another one, `{applied}`, which the database `{database}` \
                     has already"
                ),
                "give it a new number",
            ));
        }
        Err(Misconfiguration::new(
            format!("the migration `{name}` was changed after the database `{database}` got it"),
            "restore the file, and put the change into a new one",
        ))
    }
}

/// Returns the words of a description that its author has chosen, if there are any.
fn title(description: &str) -> Option<Vec<String>> {
    let mut words = folder::words(description);
    words.retain(|word| !["sql", "up", "do"].contains(&word.as_str()));
    (!words.is_empty()).then_some(words)
}

pub(super) fn how_to_go_on(number: i64) -> String {
    format!(
        "it has no single transaction, so a part may have taken effect: undo that and run `{}`, or do the rest and run `{}`",
        store::delete(number),
        store::complete(number)
    )
}
