//! `Services`: what home serves for the capabilities of handlers, and the calls of queued edges.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use cleave_api::ProgramOutputs;
use cleave_broker::queue::{QueueDispatch, QueueEdge, Queues};
use cleave_broker::state::StateDispatch;
use cleave_call::dispatch::{Call, Dispatch, Dispatcher, ReplyFuture};
use cleave_call::telemetry::Recorder;
use cleave_config::Config;
use cleave_ingress::WebsocketService;
use cleave_objects::{self as blobs, BlobDispatch};
use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName, TypeHash, builtin};
use cleave_runtime::host::service_functions;
use cleave_runtime::host::settings::service::SettingsDispatch;
use cleave_transport::ExportEntry;
use parking_lot::RwLock;

use super::stores::Stores;

/// For each inner part of a composed file, the handler of that file.
pub(super) type FileOwners = Arc<RwLock<BTreeMap<HandlerName, HandlerName>>>;

/// Serves the calls of the reserved handlers `state` and `queue`.
#[derive(Clone)]
pub(super) struct Services {
    /// Each service with the name of its interface.
    services: Vec<(&'static str, Dispatcher)>,
    pub(super) queued_edges: Arc<QueueEdge>,
    /// The callee of queued edges.
    queue_name: HandlerName,
    blobs: Arc<BlobDispatch>,
    pub(super) websockets: Arc<WebsocketService>,
    pub(super) program_outputs: Arc<ProgramOutputs>,
    pub(super) settings: Arc<SettingsDispatch>,
    pub(super) queue: Arc<QueueDispatch>,
    pub(super) owners: FileOwners,
}

/// What the services of a side do not take from those of the operator.
pub(super) struct SideServices<'s> {
    pub(super) recorder: &'s Arc<Recorder>,
    pub(super) queues: &'s Queues,
    pub(super) settings: SettingsDispatch,
}

impl Services {
    pub(super) fn new(data: &Path, config: &Config, stores: &Stores, settings: SettingsDispatch) -> Self {
        let recorder = || Arc::clone(&stores.recorder);
        let transactions = stores.queues.transactions().clone();
        let state = StateDispatch::new(stores.state.clone(), transactions, recorder());
        let blobs = Arc::new(BlobDispatch::new(
            data.join("blobs"),
            config.blobs.max_bytes,
            recorder(),
        ));
        let queue = QueueDispatch::new(stores.queues.clone(), recorder(), config.grants.clone());
        let queue = Arc::new(queue);
        let settings = Arc::new(settings);
        let websockets = Arc::new(WebsocketService::new(config.websocket, recorder()));
        let program_outputs = Arc::new(ProgramOutputs::default());
        let services: Vec<(_, Dispatcher)> = vec![
            (builtin::state::INTERFACE, Arc::new(state)),
            (blobs::INTERFACE, Arc::clone(&blobs) as _),
            (builtin::settings::INTERFACE, Arc::clone(&settings) as _),
            (builtin::queue::INTERFACE, Arc::clone(&queue) as _),
            (builtin::websocket::INTERFACE, Arc::clone(&websockets) as _),
            (
                builtin::program::OUTPUT_INTERFACE,
                Arc::clone(&program_outputs) as _,
            ),
        ];
        let is_started =
            |path: FunctionPath| services.iter().any(|(name, _)| *name == path.interface.as_str());
        assert!(
            service_functions().all(is_started),
            "the service of every capability is started here"
        );
        Self {
            services,
            queued_edges: Arc::new(QueueEdge::new(stores.queues.clone(), recorder())),
            queue_name: HandlerName::queue(),
            blobs,
            websockets,
            program_outputs,
            settings,
            queue,
            owners: FileOwners::default(),
        }
    }

    /// Returns the services of an experiment's side. It shares the state and the objects, but has data folders and
    /// messages of its own, and cannot send to the WebSocket connections of real users.
    pub(super) fn of_side(&self, config: &Config, stores: &Stores, side: SideServices<'_>) -> Self {
        let recorder = || Arc::clone(side.recorder);
        let transactions = side.queues.transactions().clone();
        let state = Arc::new(StateDispatch::new(stores.state.clone(), transactions, recorder()));
        let queue = Arc::new(QueueDispatch::new(
            side.queues.clone(),
            recorder(),
            self.queue.grants(),
        ));
        let settings = Arc::new(side.settings);
        let websockets = Arc::new(WebsocketService::new(config.websocket, recorder()));

        let services = self.services.iter().map(|(name, shared)| {
            let service = match *name {
                builtin::state::INTERFACE => Arc::clone(&state) as Dispatcher,
                blobs::INTERFACE => Arc::new(self.blobs.with_recorder(recorder())) as Dispatcher,
                builtin::queue::INTERFACE => Arc::clone(&queue) as Dispatcher,
                builtin::settings::INTERFACE => Arc::clone(&settings) as Dispatcher,
                builtin::websocket::INTERFACE => Arc::clone(&websockets) as Dispatcher,
                _ => Arc::clone(shared),
            };
            (*name, service)
        });
        Self {
            services: services.collect(),
            queued_edges: Arc::new(QueueEdge::new(side.queues.clone(), recorder())),
            websockets,
            settings,
            queue,
            ..self.clone()
        }
    }
}

impl Dispatch for Services {
    fn dispatch(&self, mut call: Call) -> ReplyFuture<'_> {
        let interface = &call.function.interface;
        let callee = call.handler.as_ref();
        let provider = builtin::provider(interface.as_str());
        if provider.is_none() && callee == Some(&self.queue_name) {
            return self.queued_edges.dispatch(call);
        }
        // The parts of a file have the state, the objects, the settings and the queues that the whole file has.
        if let Some(owner) = self.owners.read().get(&call.caller) {
            call.caller = owner.clone();
        }

        let is_called = |name: &str| name.split('@').next() == Some(interface.unversioned());
        match self.services.iter().find(|(name, _)| is_called(name)) {
            Some((_, service)) if provider == callee => service.dispatch(call),
            _ => Box::pin(std::future::ready(Err(CallError::new(
                ErrorCode::NotFound,
                format!("there is no function `{}`", call.function),
            )))),
        }
    }
}

/// Returns the built-in functions that home serves to other nodes. Their types are fixed, so the type hash is zero.
pub(super) fn built_in_exports() -> Vec<ExportEntry> {
    let export = |function: FunctionPath| ExportEntry {
        handler: (builtin::provider(function.interface.as_str()).cloned())
            .expect("services have built-in interfaces"),
        function,
        type_hash: TypeHash([0; 16]),
    };
    service_functions().map(export).collect()
}

/// Returns the service with the settings of all handlers, and the addresses of the databases.
pub(super) fn read_settings(
    config: &Config,
    data: &Path,
) -> anyhow::Result<(SettingsDispatch, Vec<DatabaseSettings>)> {
    config.check_static_folders(data)?;
    config.check_handler_files(data)?;
    let mut settings = config.read_settings()?;
    config.locate_data_folders(&mut settings, data)?;
    let databases = config.locate_databases(&mut settings, data)?;
    Ok((SettingsDispatch::new(settings), databases))
}
