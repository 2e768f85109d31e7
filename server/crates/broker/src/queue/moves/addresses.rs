//! Reads the records of moves at the start of a node, and gives their engines the addresses of `cleave.toml`.
//!
//! A record says which store has a queue. If the configuration names that store, its passwords and limits apply.

use std::collections::HashMap;
use std::path::Path;

use cleave_protocol::QueueName;
use cleave_queue_engines::StoreId;

use super::record::{MOVES_FILE, MoveFile};
use crate::queue::engine_address::{EngineAddress, EngineUrl};
use crate::queue::engines::{OpenError, read_store_id};
use crate::queue::settings::QueueSettings;

/// Reads the moves beside the database. Forgets those that are complete and whose engine `cleave.toml` names.
pub(in crate::queue) async fn read_moves(
    database: &Path,
    settings: &QueueSettings,
) -> Result<MoveFile, OpenError> {
    let moves = MoveFile::read(database)?;
    let mut records = moves.all().await;
    let mut stores = Stores {
        settings,
        ids: HashMap::new(),
    };
    for (queue, record) in &mut records {
        for (address, store) in record.engines_in_use() {
            stores.update(queue, address, store).await;
            if address.lacks_password() {
                return Err(OpenError::Moves {
                    file: database.with_file_name(MOVES_FILE),
                    reason: format!(
                        "`{queue}` uses {}, whose password is in no backup; write that in place of `…` in this file",
                        address.shown()
                    ),
                });
            }
        }
    }
    records.retain(|queue, record| !(record.is_complete && settings.engine(queue).is_same(&record.to)));

    if records != moves.all().await {
        let updated = moves.update(|known| *known = records).await;
        updated.map_err(|error| OpenError::Moves {
            file: database.with_file_name(MOVES_FILE),
            reason: error.to_string(),
        })?;
    }
    Ok(moves)
}

/// Returns all engines of the configuration, that of the queue first.
pub(super) fn configured<'a>(settings: &'a QueueSettings, queue: &QueueName) -> Vec<&'a EngineAddress> {
    let others = settings
        .consumers
        .values()
        .filter_map(|consumer| consumer.engine.as_ref());
    [settings.engine(queue), &settings.engine]
        .into_iter()
        .chain(others)
        .collect()
}

/// The stores behind addresses.
struct Stores<'a> {
    settings: &'a QueueSettings,
    /// Ids by URL. `None` if the server did not answer.
    ids: HashMap<String, Option<StoreId>>,
}

impl Stores<'_> {
    /// Replaces a recorded address by the first configured one that leads to the same store.
    async fn update(&mut self, queue: &QueueName, recorded: &mut EngineAddress, id: Option<&StoreId>) {
        for address in configured(self.settings, queue) {
            if address.is_same(recorded) || self.has_store(address, recorded, id).await {
                *recorded = address.clone();
                return;
            }
        }
    }

    /// Returns true if an address is another spelling of a recorded one. Records of earlier versions have no `id`.
    async fn has_store(
        &mut self,
        address: &EngineAddress,
        recorded: &EngineAddress,
        id: Option<&StoreId>,
    ) -> bool {
        let Ok(Some(url)) = address.resolve() else {
            return false;
        };
        let id = match (recorded.resolve(), id) {
            (Ok(None), _) => None,
            (Ok(Some(recorded)), _) if recorded.kind() != url.kind() => None,
            (Ok(Some(recorded)), None) => self.id(&recorded).await,
            _ => id.cloned(),
        };
        id.is_some() && self.id(&url).await == id
    }

    async fn id(&mut self, url: &EngineUrl) -> Option<StoreId> {
        if let Some(known) = self.ids.get(url.as_str()) {
            return known.clone();
        }
        let id = read_store_id(url, self.settings).await;
        self.ids.insert(url.as_str().to_owned(), id.clone());
        id
    }
}
