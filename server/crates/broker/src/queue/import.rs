//! Moves the state of the handlers from the file of a single node into the database of its new cluster.
//!
//! Messages stay, because their handlers can process them before the change. If the node is killed meanwhile, the next
//! start repeats everything.

use std::path::Path;
use std::time::Duration;

use cleave_common::atomic_file;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::builtin::state::WriteKind;
use cleave_queue_engines::postgres::home::{HomeLease, StateWrite};
use cleave_queue_engines::{Engine, EngineOptions, Result};
use cleave_sqlite::Snapshot;
use futures_util::future::try_join_all;

use super::OpenError;
use super::moves::count_all;
use super::sqlite::SqliteEngine;
use crate::state::{FORMER_FILE, StateReader, entry_name};

/// Number of entries that are copied at a time. With the largest values, they need 64 MiB.
const PAGE_LENGTH: usize = 64;
/// Time for the file to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns true if the files of a single node have state or messages. Changes nothing.
pub fn has_data(file: &Path) -> std::result::Result<bool, cleave_sqlite::Error> {
    let mut has_data = false;
    for file in [file.to_owned(), file.with_file_name(FORMER_FILE)] {
        if file.exists() {
            let snapshot = Snapshot::begin(&file)?;
            has_data |= snapshot.has_rows("entries")? || snapshot.has_rows("messages")?;
        }
    }
    Ok(has_data)
}

/// Copies the state and gives the file another name. Does nothing without a file. Call it before the cluster is used.
pub async fn import_state(
    file: &Path,
    lease: &HomeLease,
    clock: &Clock,
) -> std::result::Result<(), OpenError> {
    if !file.exists() {
        return Ok(());
    }
    let tasks = Tasks::new();
    let former = SqliteEngine::open(file, EngineOptions::default(), clock.clone(), &tasks).await?;
    let reader = former.state_reader();
    let copied = match count_messages(&former).await {
        Ok(0) => copy_state(&reader, lease).await,
        Ok(messages) => Err(OpenError::FormerMessages {
            file: file.to_owned(),
            messages,
        }),
        Err(error) => Err(error.into()),
    };
    reader.close().await;
    former.close().await;
    let _ = tasks.drain(CLOSE_TIMEOUT).await;
    let entries = copied?;
    tracing::info!(
        entries,
        "the state of the handlers is now in the database of the cluster"
    );
    let name = file.display();
    match atomic_file::set_aside(file, &file.with_added_extension("old")) {
        Ok(former) => tracing::info!("`{name}` is not used any more, and is now `{}`", former.display()),
        Err(error) => tracing::warn!(%error, "`{name}` is not used any more, but cannot be renamed"),
    }
    Ok(())
}

/// Returns the number of messages in all states, and of destinations in other engines that still miss some.
async fn count_messages(former: &SqliteEngine) -> Result<u64> {
    let status = former.status().await?;
    let messages = status.values().map(count_all);
    Ok(messages.sum::<u64>() + former.outbox_destinations().await?.len() as u64)
}

async fn copy_state(reader: &StateReader, lease: &HomeLease) -> std::result::Result<u64, OpenError> {
    let database = lease.open_database(EngineOptions::default()).await?;
    let mut count = 0;
    let mut last = None;
    loop {
        let page = reader
            .entries_after(last.as_ref(), PAGE_LENGTH)
            .await
            .map_err(|error| OpenError::FormerState(error.to_string()))?;
        let writes = page.iter().map(|(handler, entry, value)| {
            let entry = entry_name(handler, entry);
            let kind = WriteKind::Set(value.clone());
            database.write(StateWrite { entry, kind })
        });
        try_join_all(writes).await?;
        count += page.len() as u64;
        last = match page.into_iter().next_back() {
            Some((handler, entry, _)) => Some((handler, entry)),
            None => break,
        };
    }
    database.engine().close().await;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cleave_protocol::builtin::state::{Operation, Request, Response};
    use cleave_queue_engines::Durability;
    use cleave_queue_engines::conformance::servers;
    use cleave_queue_engines::postgres::home::HomeStore;

    use super::*;
    use crate::queue::Queues;
    use crate::queue::test_harness::{Harness, WATCHDOG, handler, plain_message};
    use crate::state::StateStore;
    use cleave_sqlite::Synchronous;

    fn request(operation: Operation) -> Request {
        let bucket = "carts".to_owned();
        Request { bucket, operation }
    }

    async fn read(state: &StateStore, key: String) -> Option<Bytes> {
        let read = request(Operation::Get { key });
        match state.execute(&handler("cart"), None, read).await.unwrap() {
            Response::Entry(entry) => entry.map(|entry| entry.value),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    #[ignore = "needs postgres"]
    async fn state_moves_to_the_cluster_unless_messages_wait() {
        let server = servers::postgres(&[]);
        let harness = Harness::new().await;
        let state = harness.queues.state(Synchronous::Normal);
        for number in 0..PAGE_LENGTH + 3 {
            let value = Bytes::from(number.to_string());
            let key = number.to_string();
            let write = request(Operation::Set { key, value });
            state.execute(&handler("cart"), None, write).await.unwrap();
        }
        harness.queues.enqueue(plain_message("mail")).await.unwrap();
        let file = harness.folder.path().join("queue.db");
        state.close().await;
        harness.queues.close().await;
        harness.tasks.drain(WATCHDOG).await.unwrap();

        let store = HomeStore::open(&server.url(), Durability::Disk, WATCHDOG).await;
        let lease = store.unwrap().stand_by("a").await;
        let refused = import_state(&file, &lease, &harness.clock).await.unwrap_err();
        assert!(refused.to_string().contains("has 1 message"), "{refused}");
        let tasks = Tasks::new();
        let options = EngineOptions::default();
        let former = SqliteEngine::open(&file, options, harness.clock.clone(), &tasks)
            .await
            .unwrap();
        let all = cleave_queue_engines::Selection::all(plain_message("mail").queue);
        assert_eq!(former.delete(&all).await.unwrap(), 1);
        former.close().await;
        tasks.drain(WATCHDOG).await.unwrap();

        import_state(&file, &lease, &harness.clock).await.unwrap();
        assert!(!file.exists());
        let settings = harness.queues.settings().clone();
        let clock = harness.clock.clone();
        let tasks = Tasks::new();
        let queues = Queues::open_in_cluster(&lease, &file, settings, clock, &tasks)
            .await
            .unwrap();
        let state = queues.state(Synchronous::Normal);
        for key in ["0", "66"] {
            assert_eq!(read(&state, key.to_owned()).await.unwrap(), key);
        }
        queues.close().await;
    }
}
