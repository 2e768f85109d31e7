//! `GrpcServices`: the gRPC services that one node calls, kept with their connections while the routes change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_core::dispatch::{Call, Dispatcher};
use cleave_grpc::service::{FunctionTypes, Service};
use cleave_runtime::Runtime;
use cleave_runtime::artifact::Artifact;
use cleave_runtime::catalog::Resolution;
use parking_lot::Mutex;
use protocol::HandlerName;
use protocol::control::ServiceRoute;

/// Timeout of a reflection that no call waits for.
const REFLECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The gRPC services of one node.
pub struct GrpcServices {
    types: FunctionTypes,
    home: Dispatcher,
    services: Mutex<BTreeMap<HandlerName, Arc<Service>>>,
}

impl GrpcServices {
    /// Creates an empty set for the handlers of a runtime. The services ask `home` for their credentials.
    pub fn new(runtime: &Arc<Runtime>, home: Dispatcher) -> Arc<Self> {
        let runtime = Arc::clone(runtime);
        let types = move |call: &Call| runtime.function_type(&call.caller, &call.function, call.type_hash);
        let types = Arc::new(types);
        let services = Mutex::default();
        Arc::new(Self {
            types,
            home,
            services,
        })
    }

    /// Creates the services that are new or have changed. Returns the dispatchers of all routes.
    pub fn apply(&self, routes: &[ServiceRoute]) -> Vec<(HandlerName, Dispatcher)> {
        let mut services = self.services.lock();
        let dispatchers = routes.iter().filter_map(|route| {
            let name = route.name.clone();
            if services.get(&name).is_none_or(|known| known.route() != route) {
                let created = Service::new(route.clone(), Arc::clone(&self.types), Arc::clone(&self.home))
                    .inspect_err(|error| tracing::error!("cannot use `{name}`: {error}"));
                services.insert(name.clone(), Arc::new(created.ok()?));
            }
            let service = Arc::clone(services.get(&name)?);
            service.forget_bindings();
            Some((name, service as Dispatcher))
        });
        dispatchers.collect()
    }

    pub(crate) fn routes(&self) -> Vec<ServiceRoute> {
        let services = self.services.lock();
        services.values().map(|service| service.route().clone()).collect()
    }

    /// Asks the services whose methods are not known. Returns true if all are known then.
    pub async fn reflect(&self) -> bool {
        let mut services = Vec::from_iter(self.services.lock().values().cloned());
        services.retain(|service| service.problem().is_some());
        let deadline = Instant::now() + REFLECTION_TIMEOUT;
        // Each service keeps the reason of its failure.
        futures_util::future::join_all(services.iter().map(|service| service.reflect(deadline))).await;
        services.iter().all(|service| service.problem().is_none())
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
            let name = &service.route().name;
            if let Some(problem) = service.problem() {
                warnings.push(format!("the methods of `{name}` are not known: {problem}"));
                continue;
            }
            // Many functions can have the same message.
            let mut notes = BTreeSet::new();
            for function in &import.functions {
                match service.check_function(&function.path.function, &function.ty) {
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
