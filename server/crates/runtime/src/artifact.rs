//! `Artifact`: a compiled component with its exports and imports, read from the component's own types.
//!
//! Home creates it from a file, a child from the cache of compiled code. Both get the same information. It is not
//! linked yet.

use std::sync::Arc;

use cleave_call::rejection::Rejection;
use cleave_call::wit_type::FunctionType;
pub use cleave_inspect::interfaces::{PLAIN_FUNCTIONS, routed_interface};
use cleave_inspect::interfaces::{is_build_hook, plain_functions, served_name};
use cleave_inspect::{platforms, unserved};
use cleave_protocol::api::handlers::ImportKind;
use cleave_protocol::builtin;
use cleave_protocol::builtin::program::{is_async_run, is_run};
use cleave_protocol::control::{InstancePolicy, Limits};
use cleave_protocol::{FunctionPath, InterfaceName, TypeHash};
use wasmtime::Engine;
use wasmtime::component::types::{ComponentFunc, ComponentInstance, ComponentItem};
use wasmtime::component::{Component, ComponentExportIndex, Linker, LinkerInstance};

use super::cache::InMemory;
use super::engine::EngineKind;
use super::files::unpacked::Unpacked;
use super::message_consumer::is_consumer;
use super::source_places::SourcePlaces;
use super::{host, program};

/// The interface that an HTTP handler exports.
pub const INCOMING_HANDLER: &str = "wasi:http/incoming-handler@0.2";
/// The interface that an HTTP handler of WASI 0.3 exports.
const ASYNC_HANDLER: &str = "wasi:http/handler@0.3";

/// A compiled component.
pub struct Artifact {
    /// The BLAKE3 hash of the component, in hexadecimal.
    pub hash: String,
    /// The engine that the code was compiled for.
    pub engine: EngineKind,
    pub(super) component: Component,
    /// The compiled code for child processes, if it could not be written to disk.
    pub(super) in_memory: Option<InMemory>,
    pub(super) places: Arc<SourcePlaces>,
    /// The read-only folders.
    pub files: Unpacked,
    /// Interfaces that other handlers can call.
    pub exports: Vec<ExportedInterface>,
    /// The reasons why other exports are left out.
    pub left_out: Vec<Rejection>,
    pub imports: Vec<ImportedInterface>,
    /// True if the component serves HTTP.
    pub http: bool,
    /// True if it does so through the interface of WASI 0.3.
    pub(super) http_async: bool,
    /// True if it is built for a platform that gives each call a new instance, and has no mark that allows reuse.
    pub(super) expects_new_instances: bool,
}

/// An exported interface.
#[derive(Debug)]
pub struct ExportedInterface {
    /// The name with version.
    pub name: InterfaceName,
    pub functions: Vec<ExportedFunction>,
}

/// A function of an exported interface.
#[derive(Debug)]
pub struct ExportedFunction {
    /// The interface and the function name.
    pub path: Arc<FunctionPath>,
    /// The function's type.
    pub ty: FunctionType,
    /// The type's hash.
    pub hash: TypeHash,
    /// What prevents that a guest gets the encoded arguments as they are, if anything.
    pub call_obstacle: Option<&'static str>,
    pub(super) index: ComponentExportIndex,
}

/// An imported interface.
#[derive(Debug)]
pub struct ImportedInterface {
    /// The name with version, as its exporter serves it.
    pub name: InterfaceName,
    /// The name in the component. `None` for its plain functions.
    pub(crate) import: Option<String>,
    /// The kind of provider.
    pub kind: ImportKind,
    /// The imported functions, also for host capabilities.
    pub functions: Vec<ImportedFunction>,
    /// True if the interface has resources.
    pub resources: bool,
    /// What to use instead, if the interface is one of a platform. Toolchains import these without calling them, so
    /// they need no provider.
    pub alternative: Option<&'static str>,
}

/// A function of an imported interface.
#[derive(Debug)]
pub struct ImportedFunction {
    /// The interface and the function name.
    pub path: Arc<FunctionPath>,
    /// The function's type as the component expects it.
    pub ty: FunctionType,
    /// The type's hash.
    pub hash: TypeHash,
}

impl Artifact {
    /// Returns the name of this version for users: the first 12 characters of the hash.
    pub fn version(&self) -> &str {
        self.hash.get(..12).unwrap_or(&self.hash)
    }

    /// Returns the policy of its instances in a handler with these limits.
    pub fn policy(&self, limits: Limits) -> InstancePolicy {
        if self.is_only_program() {
            return InstancePolicy::Fresh;
        }
        limits.policy.unwrap_or_else(|| self.default_policy())
    }

    /// Returns the policy that applies if none is configured. An instance runs only one synchronous export at a time, also
    /// on the concurrent engine.
    pub fn default_policy(&self) -> InstancePolicy {
        let mut functions = self.exports.iter().flat_map(|export| &export.functions);
        let is_async = self.http_async || functions.any(|function| function.ty.is_async);
        if self.expects_new_instances {
            InstancePolicy::Fresh
        } else if is_async && self.engine == EngineKind::Concurrent {
            InstancePolicy::Shared
        } else {
            InstancePolicy::Pooled
        }
    }

    /// Returns true if a call of another handler stops all calls of its instance.
    pub(super) fn has_blocking_calls(&self) -> bool {
        let of_handlers = self
            .imports
            .iter()
            .filter(|import| import.kind == ImportKind::Handler);
        of_handlers
            .flat_map(|import| &import.functions)
            .any(|function| !function.ty.is_async)
    }

    /// Returns the functions that the component imports from interfaces whose names begin with `prefix`.
    pub(super) fn imported<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a FunctionPath> {
        let imports = self.imports.iter();
        imports
            .filter(move |import| import.name.as_str().starts_with(prefix))
            .flat_map(|import| import.functions.iter().map(|function| &*function.path))
    }

    /// Returns true if it imports a function from an interface whose name begins with `prefix`.
    pub fn uses(&self, prefix: &str) -> bool {
        self.imported(prefix).next().is_some()
    }

    /// Reads the exports and imports of a compiled component.
    pub fn from_component(engine: &Engine, kind: EngineKind, component: Component, hash: String) -> Self {
        let ty = component.component_type();
        let mut exports = Vec::new();
        let mut left_out = Vec::new();
        let mut plain = ExportedInterface {
            name: plain_functions(),
            functions: Vec::new(),
        };
        let mut http = false;
        let mut http_async = false;
        for (name, item) in ty.exports(engine) {
            let instance = match item.ty {
                ComponentItem::ComponentInstance(instance) => instance,
                ComponentItem::ComponentFunc(ty) => {
                    plain.add(&component, None, name, &ty);
                    continue;
                }
                _ => continue,
            };
            if let Some(reason) = unserved::reason(name) {
                left_out.push(reason);
                continue;
            }
            if name.starts_with("wasi:http/") {
                http_async |= name.starts_with(ASYNC_HANDLER);
                http |= http_async || name.starts_with(INCOMING_HANDLER);
                continue;
            }
            let Ok(interface) = InterfaceName::parse(&served_name(name)) else {
                continue;
            };
            let Some(instance_index) = component.get_export_index(None, name) else {
                continue;
            };
            let mut exported = ExportedInterface {
                name: interface,
                functions: Vec::new(),
            };
            for (function, item) in instance.exports(engine) {
                if let ComponentItem::ComponentFunc(ty) = item.ty {
                    exported.add(&component, Some(&instance_index), function, &ty);
                }
            }
            if !is_build_hook(
                exported.name.as_str(),
                exported.functions.iter().map(|function| &function.path.function),
            ) {
                exports.push(exported);
            }
        }
        if !plain.functions.is_empty() {
            exports.push(plain);
        }
        // Rust's programs for WASI 0.3 also export the `run` of 0.2, with a `main` that is not meant to be called.
        let is_async_run = |export: &ExportedInterface| is_async_run(&export.name);
        if exports.iter().any(is_async_run) {
            exports.retain(|export| !is_run(&export.name) || is_async_run(export));
        }

        let imported: Vec<_> = ty.imports(engine).map(|(name, _)| name).collect();
        let exported: Vec<_> = ty.exports(engine).map(|(name, _)| name).collect();
        // All hosts reuse the instances of `wasi:http` 0.3.
        let expects_new_instances = !http_async && platforms::expects_new_instances(&imported, &exported);

        let imports = imports(engine, &component);
        Self {
            hash,
            engine: kind,
            component,
            in_memory: None,
            places: Arc::default(),
            files: Unpacked::default(),
            exports,
            left_out,
            imports,
            http,
            http_async,
            expects_new_instances,
        }
    }

    /// Returns the functions that a caller, a queue or `cleave run` can start.
    pub(crate) fn callable_functions(&self) -> impl Iterator<Item = &ExportedFunction> {
        let functions = self.exports.iter().flat_map(|export| &export.functions);
        functions.filter(|function| {
            let interface = &function.path.interface;
            function.call_obstacle.is_none() || is_run(interface) || is_consumer(interface)
        })
    }

    /// Returns true if it can only be run as a program.
    fn is_only_program(&self) -> bool {
        !self.http && self.exports.iter().all(|export| is_run(&export.name))
    }

    /// Finds a function by its exact path, or else by its semver range.
    pub fn find_function(&self, path: &FunctionPath) -> Option<&ExportedFunction> {
        let (interface, function) = self.function_position(path)?;
        self.exports.get(interface)?.functions.get(function)
    }

    /// Returns the type with which the component imports or exports a function, if it has that hash.
    pub fn function_type(&self, path: &FunctionPath, hash: Option<TypeHash>) -> Option<FunctionType> {
        let imports = self
            .imports
            .iter()
            .filter(|import| import.name.is_compatible_with(&path.interface));
        let mut imported = imports.flat_map(|import| &import.functions);
        let imported = imported.find(|function| function.path.function == path.function);
        let ty = imported
            .map(|function| &function.ty)
            .or_else(|| Some(&self.find_function(path)?.ty))?;
        hash.is_none_or(|hash| hash == ty.hash()).then(|| ty.clone())
    }

    /// Returns the index of the function's interface, and the index of the function within it.
    pub(super) fn function_position(&self, path: &FunctionPath) -> Option<(usize, usize)> {
        let positions = || {
            let exports = self.exports.iter().enumerate();
            exports.flat_map(|(at, interface)| {
                let functions = interface.functions.iter().enumerate();
                functions.map(move |(position, function)| ((at, position), &function.path))
            })
        };
        let exact = positions().find(|(_, exported)| exported.as_ref() == path);
        let found = exact.or_else(|| {
            positions().find(|(_, exported)| {
                exported.function == path.function && exported.interface.is_compatible_with(&path.interface)
            })
        });
        found.map(|(position, _)| position)
    }
}

impl ExportedInterface {
    /// Adds a function. `instance` is the export that contains it, or `None` for a plain function.
    fn add(
        &mut self,
        component: &Component,
        instance: Option<&ComponentExportIndex>,
        name: &str,
        ty: &ComponentFunc,
    ) {
        let Some(index) = component.get_export_index(instance, name) else {
            return;
        };
        let is_program = is_run(&self.name);
        let ty = if is_program { program::run_type() } else { crate::reflect::function_type(ty) };
        let own_obstacle = is_program.then_some("the input of a program");
        self.functions.push(ExportedFunction {
            path: Arc::new(FunctionPath::new(self.name.clone(), name)),
            hash: ty.hash(),
            call_obstacle: own_obstacle.or_else(|| ty.remote_call_obstacle()),
            ty,
            index,
        });
    }
}

fn imports(engine: &Engine, component: &Component) -> Vec<ImportedInterface> {
    let ty = component.component_type();
    let mut imports = Vec::new();
    let mut plain = Vec::new();
    for (name, item) in ty.imports(engine) {
        match item.ty {
            ComponentItem::ComponentInstance(instance) => {
                imports.extend(imported_interface(engine, name, &instance))
            }
            ComponentItem::ComponentFunc(ty) => {
                plain.push(ImportedFunction::new(plain_functions(), name, &ty))
            }
            _ => {}
        }
    }
    if !plain.is_empty() {
        imports.push(ImportedInterface {
            name: plain_functions(),
            import: None,
            kind: ImportKind::Handler,
            functions: plain,
            resources: false,
            alternative: None,
        });
    }
    imports
}

fn imported_interface(
    engine: &Engine,
    name: &str,
    instance: &ComponentInstance,
) -> Option<ImportedInterface> {
    let interface = routed_interface(name, false)?;
    let mut functions = Vec::new();
    let mut resources = false;
    for (function, item) in instance.exports(engine) {
        match item.ty {
            ComponentItem::ComponentFunc(ty) => {
                functions.push(ImportedFunction::new(interface.clone(), function, &ty))
            }
            ComponentItem::Resource(_) => resources = true,
            _ => {}
        }
    }

    let mut types = functions.iter().map(|function| &function.ty);
    let is_plain = !resources && types.all(|ty| ty.remote_call_obstacle().is_none());
    let kind = if host::is_capability(name) {
        ImportKind::Capability
    } else if builtin::provider(name).is_some() {
        if functions.is_empty() { ImportKind::Types } else { ImportKind::BuiltIn }
    } else if functions.is_empty() && !resources {
        ImportKind::Types
    } else if !is_plain && platforms::is_of_platform(name) {
        ImportKind::Unsupported
    } else {
        ImportKind::Handler
    };
    Some(ImportedInterface {
        name: interface,
        import: Some(name.to_owned()),
        kind,
        functions,
        resources,
        alternative: platforms::alternative(name),
    })
}

impl ImportedInterface {
    /// Returns the place in a linker at which the component looks for these functions.
    pub(crate) fn place_in<'l, T>(
        &self,
        linker: &'l mut Linker<T>,
    ) -> wasmtime::Result<LinkerInstance<'l, T>> {
        match &self.import {
            Some(name) => linker.instance(name),
            None => Ok(linker.root()),
        }
    }
}

impl ImportedFunction {
    fn new(interface: InterfaceName, name: &str, ty: &ComponentFunc) -> Self {
        let ty = crate::reflect::function_type(ty);
        Self {
            path: Arc::new(FunctionPath::new(interface, name)),
            hash: ty.hash(),
            ty,
        }
    }
}

impl std::fmt::Debug for Artifact {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Artifact")
            .field("hash", &self.hash)
            .field("exports", &self.exports)
            .field("in_memory", &self.in_memory)
            .finish_non_exhaustive()
    }
}
