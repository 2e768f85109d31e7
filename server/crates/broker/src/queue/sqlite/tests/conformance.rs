//! The SQLite engine passes the test suite that all engines share.

use std::sync::Arc;
use std::time::Duration;

use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_queue_engines::{Engine, conformance};
use parking_lot::Mutex;

use crate::queue::sqlite::SqliteEngine;

#[tokio::test(flavor = "multi_thread")]
async fn engine_keeps_the_contract() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("queue.db");
    let running = Mutex::new(Tasks::new());
    conformance::run(|options| {
        let file = file.clone();
        let tasks = Tasks::new();
        let previous = std::mem::replace(&mut *running.lock(), tasks.clone());
        Box::pin(async move {
            // The tasks of the engine before have the file open until they end.
            previous.drain(Duration::from_secs(60)).await.unwrap();
            let engine = SqliteEngine::open(&file, options, Clock::system(), &tasks)
                .await
                .unwrap();
            engine.spawn_sweeper(&tasks);
            Arc::new(engine) as Arc<dyn Engine>
        })
    })
    .await;
}
