//! The sections `[database.NAME]`, and the key `databases` in `[handler.NAME]`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cleave_broker::queue::EngineAddress;
use cleave_common::toml_document::Section;
use cleave_common::toml_document::values::{boolean, integer, path, text};
use cleave_protocol::builtin::settings::{DatabaseSettings, HandlerSettings};
use cleave_protocol::{DatabaseName, HandlerName, suggest};

use super::quantity::bytes;
use super::sections::refuse_without;
use super::{Config, Error, Problem, store};

/// The folder of the SQLite files, in the data folder.
pub const DATABASES_FOLDER: &str = "databases";

/// A database of handlers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Database {
    /// The Postgres server. `None` for a SQLite file.
    pub(super) url: Option<EngineAddress>,
    /// The folder of the migrations, as it is written.
    pub(super) migrations: Option<PathBuf>,
    /// The last migration that the database has got from another tool.
    pub(super) baseline: Option<String>,
    connections: u32,
    result_bytes: u64,
    file_bytes: u64,
    is_privileged: bool,
    /// The line of `url`, or of the section.
    line: usize,
}

impl Database {
    /// Returns true if both sections say the same, wherever they are in the file. A baseline can change at any time.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        let moved = Self {
            line: other.line,
            baseline: other.baseline.clone(),
            ..self.clone()
        };
        moved == *other
    }
}

/// Reads the sections. They must be read before the handlers.
pub(super) fn read(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("database") {
        section.mark_secret("url");
        let url = section.find("url", text(store::postgres));
        let file_bytes = section.get("size", bytes(1 << 20..=1 << 40)).unwrap_or(1 << 30);
        let is_privileged = section.get("privileged", boolean).unwrap_or(false);
        if section.has("url") {
            section.refuse("size", "only a SQLite file has a size; remove this key or `url`");
        }
        refuse_without(&section, "privileged", "url");
        let header_line = section.locate(()).line;
        let database = Database {
            line: url.as_ref().map_or(header_line, |url| url.line),
            url: url.map(|url| url.value),
            migrations: section.get("migrations", path),
            baseline: section.get("baseline", text(|name: &str| Ok::<_, String>(name.to_owned()))),
            connections: section.get("connections", integer(1..=256)).unwrap_or(8),
            // A result is in memory two or three times before the guest has it.
            result_bytes: section
                .get("result_size", bytes(64 << 10..=256 << 20))
                .unwrap_or(16 << 20),
            file_bytes,
            is_privileged,
        };
        refuse_without(&section, "baseline", "migrations");
        section.report_unknown_keys();
        if let Some(name) = section.check(DatabaseName::parse(name)) {
            config.databases.insert(name, database);
        }
    }
}

/// Reads the databases of a handler.
pub(super) fn granted(section: &mut Section<'_, '_>, config: &Config) -> Vec<DatabaseName> {
    let known = |name: &str| {
        let name = DatabaseName::parse(name).map_err(|error| error.to_string())?;
        if config.databases.contains_key(&name) {
            return Ok(name);
        }
        Err(
            match suggest(name.as_str(), config.databases.keys().map(DatabaseName::as_str)) {
                Some(nearest) => format!("there is no [database.{name}]; did you mean `{nearest}`?"),
                None => {
                    format!("there is no such database; add the line `[database.{name}]` for a SQLite file")
                }
            },
        )
    };
    section.names("databases", text(known))
}

impl Config {
    /// Returns true if a handler is granted a SQLite file, which only the nodes of home's machine can open.
    pub fn uses_embedded_database(&self, handler: &HandlerName) -> bool {
        let granted = self
            .grants
            .get(handler)
            .into_iter()
            .flat_map(|grants| &grants.databases);
        granted
            .filter_map(|name| self.databases.get(name))
            .any(|database| database.url.is_none())
    }

    /// Returns the servers of the databases that the node uses, without users and settings.
    pub fn database_servers(&self) -> impl Iterator<Item = String> {
        self.databases
            .iter()
            .filter(|(name, _)| !self.isolation.withholds(&HandlerName::database(name)))
            .filter_map(|(_, database)| database.url.as_ref()?.server())
    }

    /// Returns the folder with the migrations of a database.
    pub fn migrations_folder(&self, name: &DatabaseName) -> Option<PathBuf> {
        Some(self.resolve_path(self.databases.get(name)?.migrations.as_ref()?))
    }

    pub fn migrations_baseline(&self, name: &DatabaseName) -> Option<String> {
        self.databases.get(name)?.baseline.clone()
    }

    /// Returns how nodes reach each database, with the URLs that variables have. `data` is home's data folder.
    /// Adds the granted ones to the settings of the handlers.
    pub fn locate_databases(
        &self,
        settings: &mut BTreeMap<HandlerName, HandlerSettings>,
        data: &Path,
    ) -> Result<Vec<DatabaseSettings>, Error> {
        let folder = std::path::absolute(data)
            .unwrap_or_else(|_| data.to_owned())
            .join(DATABASES_FOLDER);
        let mut all = Vec::new();
        let mut problems = Vec::new();
        for (name, database) in &self.databases {
            let address = match &database.url {
                Some(_) if self.isolation.withholds(&HandlerName::database(name)) => Ok(String::new()),
                Some(url) => url.postgres_url().map(|url| url.as_str().to_owned()),
                None => (folder.join(format!("{name}.db")).into_os_string().into_string())
                    .map_err(|_| "the path of the data folder is not UTF-8; rename the folder".into()),
            };
            match address {
                Ok(address) => all.push(DatabaseSettings {
                    name: name.to_string(),
                    address,
                    connections_max: database.connections,
                    result_bytes_max: database.result_bytes,
                    file_bytes_max: database.file_bytes,
                    is_privileged: database.is_privileged,
                }),
                Err(error) => problems.push(Problem {
                    key: format!("database.{name}"),
                    ..Problem::new(database.line, error.reason)
                }),
            }
        }
        self.check_problems(problems)?;
        for (handler, settings) in settings {
            let find = |name: &DatabaseName| all.iter().find(|database| database.name == name.as_str());
            settings.databases = self
                .grants(handler)
                .databases
                .iter()
                .filter_map(find)
                .cloned()
                .collect();
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_without_effect_and_unknown_databases_are_refused() {
        for (text, reason) in [
            (
                "[database.a]\nurl = \"env:URL\"\nsize = \"1GiB\"",
                "only a SQLite file",
            ),
            ("[database.a]\nprivileged = true", "only with `url`"),
            ("[database.a]\nbaseline = \"none\"", "only with `migrations`"),
            ("[database.a]\nurl = \"redis://:hunter2@db\"", "only Postgres"),
            ("[database.A]", "not a database name"),
            (
                "[database.orders]\n[handler.a]\ndatabases = [\"order\"]",
                "did you mean `orders`",
            ),
            (
                "[handler.a]\ndatabases = [\"orders\"]",
                "add the line `[database.orders]`",
            ),
        ] {
            let problems = Config::parse(text).unwrap_err();
            let shown = problems[0].to_string();
            assert!(
                problems.len() == 1 && shown.contains(reason) && !shown.contains("hunter2"),
                "{problems:?}"
            );
        }
    }
}
