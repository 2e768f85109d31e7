//! `Bindings`: home's record of the schema that each imported function of a gRPC service is bound to.
//!
//! A function is bound and stored before the routes with its handler leave home, if the service's methods are known.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_grpc::history::{Function, Histories, Schema};
use cleave_grpc::service::Service;
use cleave_grpc::wit::written_schema;
use cleave_protocol::control::ServiceRoute;
use cleave_protocol::{HandlerName, InterfaceName, InvalidInput};
use cleave_runtime::load_component::LoadedComponent;

use crate::bindings_file::BindingsFile;

/// Pause between reflections while a handler has a function or a value that the service lacks.
const INCOMPLETE_PAUSE: Duration = Duration::from_secs(60);

/// A version of a handler.
pub type Component<'c> = (&'c HandlerName, &'c LoadedComponent);

/// The schema in the WIT of a component, or the reason why it cannot be read.
pub(super) type Written = Result<Option<Arc<Schema>>, InvalidInput>;

#[derive(Default)]
pub(super) struct Bindings {
    /// `cleave check` has none.
    file: Option<BindingsFile>,
    histories: Histories,
    /// By the name of the service.
    importers: HashMap<HandlerName, Importers>,
}

/// The components that import one service.
#[derive(Default)]
struct Importers {
    /// By the hash of the component.
    written: HashMap<String, Written>,
    /// The time at which to ask the server for a newer schema.
    reflect_at: Option<Instant>,
}

impl Bindings {
    pub(super) fn new(file: BindingsFile) -> Self {
        Self {
            histories: file.stored().clone(),
            file: Some(file),
            importers: HashMap::new(),
        }
    }

    /// Binds what the components import from a service, and returns its route.
    pub(super) fn update(&mut self, service: &Service, components: &[Component<'_>]) -> ServiceRoute {
        let imports = components.iter().flat_map(|(handler, component)| {
            let imports = component.artifact.imports.iter();
            imports.map(move |import| (*handler, *component, import))
        });
        let imports = Vec::from_iter(imports.filter(|(.., import)| service.interface().covers(&import.name)));

        let importers = self.importers.entry(service.name().clone()).or_default();
        let hashes: BTreeSet<_> = imports
            .iter()
            .map(|(_, component, _)| &component.artifact.hash)
            .collect();
        importers.written.retain(|hash, _| hashes.contains(hash));
        let has_new_importer = importers.written.len() < hashes.len();
        for (_, component, import) in &imports {
            let entry = importers.written.entry(component.artifact.hash.clone());
            entry.or_insert_with(|| read_written(component, &import.name));
        }

        let mut functions = Vec::new();
        for (handler, component, import) in imports {
            let written = importers.written[&component.artifact.hash]
                .iter()
                .flatten()
                .next();
            functions.extend(import.functions.iter().map(|function| Function {
                handler,
                name: &function.path.function,
                ty: &function.ty,
                written,
            }));
        }
        let history = self
            .histories
            .entry(service.interface().unversioned().to_owned())
            .or_default();
        let is_complete = service.remember(history, &functions);

        // A new handler can be built for a newer schema than the one that home has seen.
        if has_new_importer && service.problem().is_none() {
            importers.reflect_at = Some(Instant::now());
        } else if !is_complete {
            importers
                .reflect_at
                .get_or_insert_with(|| Instant::now() + INCOMPLETE_PAUSE);
        }
        service.route_with(history.for_nodes())
    }

    pub(super) fn store(&mut self) {
        if let Some(file) = &mut self.file {
            file.store(&self.histories);
        }
    }

    /// Returns true once if it is time to ask a service for its schema.
    pub(super) fn take_due_reflection(&mut self, service: &HandlerName) -> bool {
        let importers = self.importers.get_mut(service);
        importers.is_some_and(|importers| importers.reflect_at.take_if(|at| *at <= Instant::now()).is_some())
    }

    /// Returns the reasons why the numbers of a component's calls to a service are not safe.
    pub(super) fn problems(&self, service: &HandlerName, hash: &str) -> Vec<String> {
        let written = self
            .importers
            .get(service)
            .and_then(|importers| importers.written.get(hash));
        let unreadable = written.and_then(|written| written.as_ref().err()).map(|reason| {
            format!("the field numbers in the WIT of `{service}` cannot be read: {reason}; write it again with `cleave wit`")
        });
        let unstored = self.file.as_ref().and_then(BindingsFile::problem).cloned();
        unreadable.into_iter().chain(unstored).collect()
    }
}

/// Reads the comment of the interface `types` in the package of an import.
pub(super) fn read_written(component: &LoadedComponent, import: &InterfaceName) -> Written {
    let package = import.as_str().split('/').next().unwrap_or_default();
    let version = import
        .as_str()
        .strip_prefix(import.unversioned())
        .unwrap_or_default();
    let name = format!("{package}/types{version}");
    let types = component
        .interfaces
        .iter()
        .find(|interface| interface.name == name);
    written_schema(types.and_then(|types| types.docs.as_deref()).unwrap_or_default())
}
