//! `GrpcServices`: the gRPC services that one node calls, kept with their connections while the routes change.

mod bindings;
mod callers;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::dispatch::Dispatcher;
use cleave_config::Config;
use cleave_grpc::service::Service;
use cleave_protocol::HandlerName;
use cleave_protocol::control::ServiceRoute;
use cleave_runtime::Runtime;
use cleave_runtime::artifact::Artifact;
use cleave_wiring::Resolution;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::bindings_file::{BindingsFile, SERVICE_BINDINGS};
use bindings::{Bindings, Component};
use callers::NodeCallers;
pub(crate) use versions::Numberings;

/// Timeout of a reflection that no call waits for.
const REFLECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The gRPC services of one node.
pub struct GrpcServices {
    callers: Arc<NodeCallers>,
    home: Dispatcher,
    services: Mutex<BTreeMap<HandlerName, Arc<Service>>>,
    /// Empty, except on home.
    bindings: Mutex<Bindings>,
    schema_changed: Arc<Notify>,
}

impl GrpcServices {
    /// Creates an empty set for the handlers of a runtime. The services ask `home` for their credentials.
    pub fn new(runtime: &Arc<Runtime>, home: Dispatcher) -> Arc<Self> {
        Self::with_callers(Arc::new(NodeCallers::new(Arc::clone(runtime))), home)
    }

    /// Creates an empty set for home's node in an experiment's side, which knows the same senders of queued calls.
    pub(crate) fn of_side(&self, home: Dispatcher) -> Arc<Self> {
        Self::with_callers(Arc::clone(&self.callers), home)
    }

    fn with_callers(callers: Arc<NodeCallers>, home: Dispatcher) -> Arc<Self> {
        Arc::new(Self {
            callers,
            home,
            services: Mutex::default(),
            bindings: Mutex::default(),
            schema_changed: Arc::default(),
        })
    }

    /// Creates the services of home, with the bindings that its data directory remembers.
    pub(crate) fn open(&self, config: &Config, data: &Path) -> anyhow::Result<()> {
        let file = BindingsFile::open(SERVICE_BINDINGS, data)?;
        self.apply(&config.service_routes(file.stored())?);
        *self.bindings.lock() = Bindings::new(file);
        Ok(())
    }

    /// Creates the services that are new or have changed. Returns the dispatchers of all routes.
    pub fn apply(&self, routes: &[ServiceRoute]) -> Vec<(HandlerName, Dispatcher)> {
        let mut services = self.services.lock();
        let dispatchers = routes.iter().filter_map(|route| {
            let name = route.name.clone();
            if services.get(&name).is_none_or(|known| !known.follow(route)) {
                let created = Service::new(
                    route.clone(),
                    Arc::clone(&self.callers) as _,
                    Arc::clone(&self.home),
                    Arc::clone(&self.schema_changed),
                )
                .inspect_err(|error| tracing::error!("cannot use `{name}`: {error}"));
                services.insert(name.clone(), Arc::new(created.ok()?));
            }
            let service = Arc::clone(services.get(&name)?);
            Some((name, service as Dispatcher))
        });
        dispatchers.collect()
    }

    /// Binds and remembers the functions that the components import. Returns the routes, which tell other nodes.
    pub fn bind(&self, components: &[Component<'_>]) -> Vec<ServiceRoute> {
        self.callers.set_senders(components);
        let services = self.all();
        let mut bindings = self.bindings.lock();
        let routes = Vec::from_iter(
            services
                .iter()
                .map(|service| bindings.update(service, components)),
        );
        bindings.store();
        routes
    }

    /// Asks home for the credentials of a service now. Returns false if they are still missing.
    pub(crate) async fn load_credentials(&self, name: &HandlerName, deadline: Instant) -> bool {
        let service = self.services.lock().get(name).cloned();
        match service {
            Some(service) => service.load_credentials(deadline).await,
            None => true,
        }
    }

    fn all(&self) -> Vec<Arc<Service>> {
        self.services.lock().values().cloned().collect()
    }

    /// Returns true if a service has no configured file.
    pub(crate) fn use_reflection(&self) -> bool {
        self.all().iter().any(|service| service.uses_reflection())
    }

    /// Asks the services whose methods are not known or may be outdated. Returns true if the methods of one of these
    /// are known then.
    pub async fn reflect(&self) -> bool {
        let mut services = self.all();
        services.retain(|service| {
            let is_due = self.bindings.lock().take_due_reflection(service.name());
            service.uses_reflection() && (is_due || service.problem().is_some())
        });
        let deadline = Instant::now() + REFLECTION_TIMEOUT;
        // Each service keeps the reason of its failure.
        let reflections = services
            .iter()
            .map(|service| service.reflect(Duration::ZERO, deadline));
        futures_util::future::join_all(reflections).await;
        services.iter().any(|service| service.problem().is_none())
    }

    /// Waits until a reflection has found another schema.
    pub(crate) async fn schema_changed(&self) {
        self.schema_changed.notified().await;
    }

    /// Returns a warning for each function that a handler imports from a service and cannot call, and for each value
    /// that its calls lose.
    pub fn warnings(
        &self,
        importer: &HandlerName,
        artifact: &Artifact,
        resolution: &Resolution,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        for import in &artifact.imports {
            let provider = resolution.served_by.get(&(importer.clone(), import.name.clone()));
            let Some(service) = provider.and_then(|name| self.services.lock().get(name).cloned()) else {
                continue;
            };
            let name = service.name();
            warnings.extend(self.bindings.lock().problems(name, &artifact.hash));
            if let Some(problem) = service.problem() {
                warnings.push(format!("the methods of `{name}` are not known: {problem}"));
                continue;
            }
            // Many functions can have the same message.
            let mut notes = BTreeSet::new();
            for function in &import.functions {
                match service.check_function(importer, &function.path.function, &function.ty) {
                    Ok(own) => notes.extend(own),
                    Err(reason) => {
                        warnings.push(format!("calls of `{}` to `{name}` fail: {reason}", function.path))
                    }
                }
            }
            warnings.extend(
                notes
                    .iter()
                    .map(|note| format!("calls to `{name}` go on, but {note}")),
            );
        }
        warnings
    }
}
