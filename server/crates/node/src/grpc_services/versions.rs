//! Compares the field numbers of two versions of a handler, and names those of one version for its queued calls.

use std::collections::HashMap;
use std::sync::Arc;

use cleave_call::rejection::Rejection;
use cleave_grpc::history::{Function, Schema};
use cleave_grpc::service::Service;
use cleave_protocol::{HandlerName, InterfaceName, TypeHash};
use cleave_runtime::artifact::ImportedFunction;
use cleave_runtime::load_component::LoadedComponent;

use super::GrpcServices;
use super::bindings::read_written;

/// Numberings by the name of their function and its type.
pub(crate) type Numberings = HashMap<(Arc<str>, TypeHash), String>;

/// What one component imports from a service.
struct Import<'c> {
    handler: &'c HandlerName,
    functions: &'c [ImportedFunction],
    written: Option<Arc<Schema>>,
}

impl<'c> Import<'c> {
    fn all(service: &Service, handler: &'c HandlerName, component: &'c LoadedComponent) -> Vec<Self> {
        let imports = component.artifact.imports.iter();
        let imports = imports.filter(|import| service.interface().covers(&import.name));
        Vec::from_iter(imports.map(|import| Self {
            handler,
            functions: &import.functions,
            written: read_written(component, &import.name).unwrap_or_default(),
        }))
    }

    fn functions(&self) -> impl Iterator<Item = (&ImportedFunction, Function<'_>)> {
        self.functions.iter().map(|imported| {
            let function = Function {
                handler: self.handler,
                name: &imported.path.function,
                ty: &imported.ty,
                written: self.written.as_ref(),
            };
            (imported, function)
        })
    }
}

impl GrpcServices {
    /// Returns what the queued calls of a version need to keep their field numbers, if a service has the interface.
    pub(crate) fn numberings(
        &self,
        handler: &HandlerName,
        component: &LoadedComponent,
        interface: &InterfaceName,
    ) -> Numberings {
        let mut services = self.all();
        services.retain(|service| service.interface().covers(interface));

        let mut numberings = Numberings::new();
        for service in services {
            let imports = Import::all(&service, handler, component);
            for (imported, function) in imports.iter().flat_map(Import::functions) {
                let key = (Arc::clone(&imported.path.function), imported.hash);
                numberings.insert(key, service.numbering(function));
            }
        }
        numberings
    }

    /// Refuses a version whose calls could be taken for those of the running one, although their numbers differ.
    pub(crate) fn check_numbers(
        &self,
        handler: &HandlerName,
        running: &LoadedComponent,
        newer: &LoadedComponent,
    ) -> Result<(), Rejection> {
        for service in self.all() {
            let before = Import::all(&service, handler, running);
            let after = Import::all(&service, handler, newer);
            for (imported, function) in after.iter().flat_map(Import::functions) {
                let mut former = before.iter().flat_map(Import::functions);
                let twin = former.find(|(other, _)| {
                    other.path.function == imported.path.function && other.hash == imported.hash
                });
                if twin.is_some_and(|(_, twin)| !service.has_same_numbers(twin, function)) {
                    return Err(Rejection::new(
                        format!(
                            "`{}` has the same type as in the running version, but other field numbers in `{}`, so \
                             the two cannot run at the same time",
                            imported.path,
                            service.name()
                        ),
                        format!(
                            "run `cleave handler stop {handler}`, deploy it, and start the handler again"
                        ),
                    ));
                }
            }
        }
        Ok(())
    }
}
