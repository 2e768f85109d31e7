//! `Stores`: home's databases, opened together and closed in order. The queues and the state share one.
//!
//! Invariants: if one database cannot be opened, the others are closed before the error is returned, so that no
//! write-ahead log is left. No task writes before all are open, because on a full disk it would take the space that SQLite
//! frees and needs again when it opens the files of a killed process. Closing first writes everything that was accepted.

mod database_id;
pub(crate) mod document_id;
pub(crate) mod folder_id;
mod monitor;
pub(crate) mod registry;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cleave_broker::queue::Queues;
use cleave_broker::state::StateStore;
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_common::shutdown::Tasks;
use cleave_protocol::api::StoreFault;
use cleave_protocol::api::attention::Concern;
use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_protocol::{DatabaseName, NodeName};
use cleave_traces::logs::Logs;
use cleave_traces::{TraceFile, Traces};

pub(crate) use self::database_id::WatchedDatabase;
use self::monitor::Occasion;
pub(crate) use self::monitor::StoreMonitor;
use self::registry::Registry;
use crate::cluster::home::ClusterHome;
use crate::origin::Origin;
use cleave_config::Config;

/// Maximum time for the writers to finish.
const CLOSE_MAX: Duration = Duration::from_secs(10);

/// The databases for traces, log lines, queues and state, and the recorder that feeds the first two.
pub(super) struct Stores {
    pub(super) recorder: Arc<Recorder>,
    pub(super) traces: Traces,
    pub(super) logs: Logs,
    pub(super) queues: Queues,
    pub(super) state: StateStore,
    pub(super) monitor: Arc<StoreMonitor>,
    /// Tasks that end when the databases are closed.
    pub(super) writers: Tasks,
}

impl Stores {
    /// Opens all databases in `data`, or none. Queues and state are in the database of the cluster, if this node is home
    /// of one.
    pub(super) async fn open(
        data: &Path,
        config: &Config,
        databases: &[DatabaseSettings],
        origin: &Origin,
        clock: &Clock,
        cluster: Option<&ClusterHome>,
    ) -> anyhow::Result<Self> {
        let writers = Tasks::new();
        let opened = async {
            let stores = Self::open_with(data, config, databases, clock, cluster, &writers).await?;
            let is_file_lost = Box::pin(stores.monitor.start()).await;
            if origin.raises_ids || is_file_lost {
                stores.queues.raise_ids().await?;
            }
            anyhow::Ok(stores)
        };
        let opened = opened.await;
        if opened.is_err() {
            let _ = writers.drain(CLOSE_MAX).await;
        }
        // These errors contain the text of their causes.
        opened.map_err(|error| anyhow::anyhow!("{error}"))
    }

    async fn open_with(
        data: &Path,
        config: &Config,
        databases: &[DatabaseSettings],
        clock: &Clock,
        cluster: Option<&ClusterHome>,
        writers: &Tasks,
    ) -> anyhow::Result<Self> {
        let registry = match cluster {
            Some(_) => Registry::read_in_cluster(data)?,
            None => Registry::read(data)?,
        };
        registry.save_orphaned_logs(data)?;

        let (recorder, spans) = Recorder::channel(NodeName::home(), clock.clone());
        let trace_file = TraceFile::open(&data.join("traces.db")).await?;
        let log_file = data.join("logs.db");
        let has_logs = log_file.exists();
        let others = async {
            let logs = Logs::open(&log_file, config.logs.retention, recorder.log_lines(), writers).await?;
            // Last, so that a start that another file prevents does not migrate this one.
            let queues = open_queues(data, config, clock, cluster, writers).await?;
            anyhow::Ok((logs, queues))
        };
        let (logs, queues) = match others.await {
            Ok(opened) => opened,
            Err(error) => {
                trace_file.close().await;
                return Err(error);
            }
        };

        let retention = config.traces.retention;
        let traces = Traces::start(trace_file, retention, Arc::clone(&recorder), spans, writers);
        let state = queues.state(config.state.synchronous);
        if !has_logs {
            let started_ms = clock.now_ms();
            let import = import_log_lines(traces.clone(), Arc::clone(&recorder), started_ms);
            writers.spawn("log-import", writers.token().run_until_cancelled_owned(import));
        }
        Ok(Self {
            monitor: StoreMonitor::new(
                data,
                registry,
                queues.clone(),
                watched(config, databases),
                config.is_dev,
            ),
            recorder,
            traces,
            logs,
            queues,
            state,
            writers: writers.clone(),
        })
    }

    /// Returns the databases and queue engines that have a fault. A database has the name of its file without `.db`. The
    /// state is in that of the queues.
    pub(super) fn faults(&self) -> Vec<StoreFault> {
        let databases = [
            ("queue", self.state.fault()),
            ("traces", self.traces.health().fault()),
            ("logs", self.logs.health().fault()),
        ];
        let databases = databases.into_iter().filter_map(|(store, reason)| {
            Some(StoreFault {
                store: store.to_owned(),
                reason: reason?,
                is_server: false,
                location: self.queues.state_location().filter(|_| store == "queue"),
            })
        });
        let servers = self
            .queues
            .server_problems()
            .into_iter()
            .map(|(store, reason)| StoreFault {
                store,
                reason,
                is_server: true,
                location: None,
            });
        databases.chain(servers).collect()
    }

    /// Returns the problems that do not stop writes: lost stores, messages in unused ones, and stuck checkpoints.
    pub(super) async fn concerns(&self) -> Vec<Concern> {
        let mut all = self.monitor.concerns().await;
        let queue = self.queues.file().map(|file| ("queue", file.health()));
        for (name, health) in queue
            .into_iter()
            .chain([("traces", self.traces.health()), ("logs", self.logs.health())])
        {
            all.extend(health.warning().map(|text| Concern::new("store", name, text)));
        }
        all
    }

    pub(super) fn spawn_monitor(&self, tasks: &Tasks) {
        let checking = Arc::clone(&self.monitor).run();
        tasks.spawn("stores", tasks.token().run_until_cancelled_owned(checking));
    }

    /// Records the last state of the stores, for backups and for the next start.
    pub(super) async fn check_at_shutdown(&self) {
        Box::pin(self.monitor.check(Occasion::Shutdown)).await;
    }

    /// Writes all accepted data and closes the databases.
    pub(super) async fn close(&self) {
        let _ = self.traces.flush().await;
        // The queues close the database in which the state is.
        self.state.close().await;
        self.queues.close().await;
        self.logs.close().await;
        if let Err(names) = self.writers.drain(CLOSE_MAX).await {
            tracing::warn!("still writing after {CLOSE_MAX:?}: {}", names.join(", "));
        }
    }
}

/// Opens the queues in `queue.db`, or in the database of the cluster.
async fn open_queues(
    data: &Path,
    config: &Config,
    clock: &Clock,
    cluster: Option<&ClusterHome>,
    writers: &Tasks,
) -> anyhow::Result<Queues> {
    let file = data.join("queue.db");
    let settings = config.queue.clone();
    Ok(match cluster {
        Some(cluster) => {
            Queues::open_in_cluster(&cluster.lease, &file, settings, clock.clone(), writers).await?
        }
        None => Queues::open(&file, settings, clock.clone(), writers).await?,
    })
}

/// Returns the databases that a handler may use.
fn watched(config: &Config, databases: &[DatabaseSettings]) -> Vec<WatchedDatabase> {
    let granted = || config.grants.values().flat_map(|grants| &grants.databases);
    let watch = |settings: &DatabaseSettings| {
        let name: &DatabaseName = granted().find(|name| name.as_str() == settings.name)?;
        Some(WatchedDatabase::new(
            settings,
            config.migrations_folder(name).is_some(),
        ))
    };
    databases.iter().filter_map(watch).collect()
}

/// Copies log lines into a new log store. Earlier versions stored the lines of sampled calls only in their spans.
///
/// Runs in the background, because it can take seconds. The lines of traces since `started_ms` arrive by themselves.
async fn import_log_lines(traces: Traces, recorder: Arc<Recorder>, started_ms: u64) {
    match traces.log_records(started_ms).await {
        Ok(records) => records.into_iter().for_each(|record| recorder.record_log(record)),
        Err(error) => tracing::warn!(%error, "the log lines of earlier traces cannot be read"),
    }
}
