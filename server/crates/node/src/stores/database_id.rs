//! `WatchedDatabase`: tells whether a database of handlers is still the one that the node remembers.
//!
//! A database gets a table with an id only once Cleave has migrated it. Any other one belongs to its handlers or to another
//! application, so Cleave notices only that all of its tables are gone.

use std::time::Duration;

use cleave_config::DATABASES_FOLDER;
use cleave_handler_sql::{Contents, Error, Identity, Inspector, System};
use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_queue_engines::StoreId;

use super::registry::{Entry, Found, Loss, Place, WITH_TABLES, WITHOUT_TABLES};

/// Returns the name that a database has among the stores.
pub(super) fn store_name(database: &str) -> String {
    format!("database.{database}")
}

pub(crate) struct WatchedDatabase {
    pub(super) inspector: Inspector,
    has_migrations: bool,
}

impl WatchedDatabase {
    pub(crate) fn new(settings: &DatabaseSettings, has_migrations: bool) -> Self {
        Self {
            inspector: Inspector::new(settings),
            has_migrations,
        }
    }

    pub(super) fn name(&self) -> String {
        store_name(self.inspector.name())
    }

    pub(super) fn place(&self) -> Place {
        match self.inspector.system() {
            System::Sqlite => Place::File {
                path: format!("{DATABASES_FOLDER}/{}.db", self.inspector.name()),
            },
            System::Postgres => Place::DatabaseServer,
        }
    }

    /// Returns what is in the place of the `known` database. A server has the time `within` for each question.
    pub(super) async fn find(&self, known: Option<&Entry>, within: Duration) -> Result<Found, Error> {
        match known {
            Some(entry) if entry.has_id() && self.has_migrations => {
                return self.identify(known, None, within).await;
            }
            Some(entry) if entry.has_id() && entry.loss.is_some() => {
                return self.find_again(entry, within).await;
            }
            // Handlers can create their tables again, but not their rows.
            Some(entry) if entry.loss == Some(Loss::Replaced) => return Ok(Found::NoId),
            _ => {}
        }

        let placeholder = |text: &str| Ok(Found::Id(text.to_owned().into()));
        let contents = self.inspector.contents(within).await?;
        match (contents, known.filter(|entry| !entry.is_empty_database())) {
            (Contents::History, _)
                if self.has_migrations && known.is_none_or(|entry| entry.loss.is_none()) =>
            {
                self.identify(None, Some(StoreId::random()), within).await
            }
            (Contents::History | Contents::Tables, _) => placeholder(WITH_TABLES),
            (Contents::NoTables, None) => placeholder(WITHOUT_TABLES),
            // Earlier releases gave an id to each database, even if it never had tables.
            (Contents::NoTables, Some(entry)) => match self.identify(Some(entry), None, within).await? {
                Found::Id(id) if id == entry.id => placeholder(WITHOUT_TABLES),
                Found::Id(_) => Ok(Found::NoId),
                other => Ok(other),
            },
        }
    }

    /// Looks at a database without migrations that an earlier release has given an id and then reported as lost. Other
    /// tools drop the table of that id, which is no loss.
    async fn find_again(&self, lost: &Entry, within: Duration) -> Result<Found, Error> {
        let found = self.identify(Some(lost), None, within).await?;
        let has_id_table = matches!(&found, Found::Id(id) if !Identity::is_of_server(id.as_str()));
        if has_id_table || self.inspector.contents(within).await? == Contents::NoTables {
            return Ok(found);
        }
        Ok(Found::Id(lost.id.clone()))
    }

    async fn identify(
        &self,
        known: Option<&Entry>,
        new_id: Option<StoreId>,
        within: Duration,
    ) -> Result<Found, Error> {
        let known_id = known.map(|entry| entry.id.as_str());
        let new_id = new_id.map(|id| id.to_string());
        Ok(match self.inspector.identify(known_id, new_id, within).await? {
            Identity::Id(id) => Found::Id(id.into()),
            Identity::NoId => Found::NoId,
            Identity::NoFile => Found::NoFile,
        })
    }
}
