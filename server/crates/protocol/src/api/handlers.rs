//! `handlers` and `handlers/{name}`.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::composition::Composition;
use super::dependents::Dependents;
pub use super::next_steps::{NextStep, NextStepKind};
use super::wit::Interface;
use crate::ErrorCounts;
use crate::control::{InstanceEnds, InstancePolicy, Limits};
use crate::grants::Grants;
use crate::name::{HandlerName, InterfaceName, NodeName};

/// State of a handler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(tag = "state", rename_all = "kebab-case")]
pub enum HandlerState {
    /// The file is being read or compiled.
    Loading,
    /// The handler can be called, even if it has missing imports; see [`Handler::missing`].
    Serving,
    /// The file cannot be used. An older version may still be running.
    Rejected {
        /// Object and reason of the error.
        reason: String,
        /// Action that fixes it.
        remedy: String,
    },
    /// The node of the handler is restarting, or the handler was stopped; see [`Handler::stopped`].
    Down { reason: String },
}

/// Estimated progress of a compilation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Compiling {
    /// Finished part, 0 to 99.
    pub percent: u8,
    /// Time since its start; 0 while it waits for another compilation.
    pub elapsed_ms: u64,
}

impl fmt::Display for Compiling {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "compiling {} %", self.percent)
    }
}

/// Change of a handler's service: `POST handlers/{name}/{action}`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HandlerAction {
    /// Creates new instances; on child nodes, new processes. No call fails.
    Restart,
    /// Takes the handler out of service until it is started or the home node restarts. Its file stays.
    Stop,
    /// Returns a stopped handler to service.
    Start,
}

crate::enum_names!(HandlerAction {
    Restart => "restart",
    Stop => "stop",
    Start => "start",
});

/// Ability of a function to be called from another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Remotability {
    /// The types are plain values, so the function can run on any node.
    Routable,
    /// The types contain resources, streams or futures, so the function can be called only within one process.
    LocalOnly,
}

/// A function of an interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "handlers.Function"))]
pub struct Function {
    /// Name in WIT.
    pub name: String,
    /// Signature in WIT, such as `func(id: string) -> result<product, fault>`.
    pub signature: String,
    /// Ability to be called from another process.
    pub reach: Remotability,
    /// First line of the documentation, if the component contains it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub docs: Option<String>,
    /// True if the error type has the case `call-failed`. Otherwise a failed call traps the caller.
    pub reports_failed_calls: bool,
}

/// An interface that a handler exports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Export {
    /// Interface with its version.
    pub interface: InterfaceName,
    /// Functions; empty for interfaces of the platform (`wasi:http/incoming-handler`).
    pub functions: Vec<Function>,
    /// Handler that provides the interface to others in place of this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shadowed_by: Option<HandlerName>,
}

/// Provider of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum ImportKind {
    /// The host, within the same process.
    Capability,
    /// A built-in service that is called through the router: queue or state.
    BuiltIn,
    /// Another handler.
    Handler,
    /// None, because the interface has only types.
    Types,
    /// None, because Cleave does not have this interface of WASI or of another platform. Only a call to it fails.
    Unsupported,
}

/// An interface that a handler imports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Import {
    /// Interface with its version.
    pub interface: InterfaceName,
    pub kind: ImportKind,
    /// Functions that the handler uses.
    pub functions: Vec<String>,
    /// Handler that provides the interface, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_by: Option<HandlerName>,
}

/// Names all imports that Cleave does not have, if there are any.
pub fn describe_unsupported(imports: &[Import]) -> Option<String> {
    let imports = imports
        .iter()
        .filter(|import| import.kind == ImportKind::Unsupported);
    let names: Vec<&str> = imports.map(|import| import.interface.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "unsupported imports, which fail only if called: {}",
            names.join(", ")
        )
    })
}

/// Imported functions that no handler provides. The importing handler runs, but its calls to them fail with `not-found`
/// or wait in their queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MissingImport {
    /// Interface with its version.
    pub interface: InterfaceName,
    /// Functions that are missing.
    pub functions: Vec<String>,
    /// True if calls to them wait in a queue until a handler provides them.
    pub queued: bool,
    /// Reason why they are missing.
    pub reason: String,
    /// Their provider, if the reason is that it is stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped_provider: Option<HandlerName>,
}

impl MissingImport {
    /// Names what the importer lacks: `shop:ad/ad@0.1.0`, or `ad (stopped)`.
    fn subject(&self) -> String {
        match &self.stopped_provider {
            Some(provider) => format!("{provider} (stopped)"),
            None => self.interface.to_string(),
        }
    }
}

/// A handler that calls another one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Caller {
    pub handler: HandlerName,
    /// Interface that it imports.
    pub interface: InterfaceName,
    /// Functions that it uses.
    pub functions: Vec<String>,
    /// True if its calls use a queue, where they wait while no handler provides the functions.
    pub queued: bool,
}

/// A newer file of a handler that was rejected. The previous version is still running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RefusedFile {
    /// Version as in [`Handler::version`], if the file is a component.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Reason, with the functions that differ.
    pub reason: String,
    /// Action that fixes it.
    pub remedy: String,
}

/// A handler in a list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Handler {
    /// Name that is derived from the file name. If the file cannot have that name, a similar one.
    pub name: HandlerName,
    /// Name of a file that is rejected for its name, for example because another file has the same handler name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The handler's file in the handlers folder, if that is not `NAME.wasm`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_file: Option<String>,
    /// The parts of its file, if that is composed of several components.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub composition: Option<Composition>,
    /// The handler of whose file it is a part. It has the grants of that one, and is deployed and removed with it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub part_of: Option<HandlerName>,
    #[serde(flatten)]
    pub state: HandlerState,
    /// Progress, while the file is compiled. An older version may be running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compiling: Option<Compiling>,
    /// True if the handler was stopped by [`HandlerAction::Stop`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stopped: bool,
    /// First 12 hexadecimal digits of the file's BLAKE3 hash.
    pub version: String,
    /// Size of the file.
    pub size_bytes: u64,
    /// Time to compile the component; 0 if it came from the cache.
    pub compile_ms: u64,
    /// File in the folder, if it was rejected and an older version is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused: Option<RefusedFile>,
    /// Time at which this version started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_unix_ms: Option<u64>,
    /// True if the handler serves HTTP requests.
    pub http: bool,
    /// Lifetime of its instances, absent while no version is running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<InstancePolicy>,
    /// Wasmtime engine that runs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub engine: Option<Engine>,
    /// Exported interfaces.
    pub exports: Vec<Export>,
    /// Imported interfaces.
    pub imports: Vec<Import>,
    /// Imported functions that no handler provides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingImport>,
    /// Handlers that call this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub callers: Vec<Caller>,
    /// What else needs it.
    #[serde(default, skip_serializing_if = "Dependents::is_empty")]
    pub dependents: Dependents,
    /// Resource limits, as set in `[handler.NAME]`.
    #[serde(default)]
    pub limits: Limits,
    /// Granted permissions.
    #[serde(default)]
    pub grants: Grants,
    /// True if one of its databases is a SQLite file, which keeps it on the machine of the home node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub uses_sqlite: bool,
    /// Nodes that run it.
    pub nodes: Vec<NodeName>,
    /// Live statistics.
    #[serde(rename = "figures")]
    pub stats: HandlerStats,
    /// Problems: failed calls that would trap, a shadowed interface, a rejected newer file.
    pub warnings: Vec<String>,
    /// Ways to reach it, and what it lacks. Only the response to a deployment and `handlers/{name}` have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub next_steps: Vec<NextStep>,
    /// The migration files that a deployment has applied. Only its response has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub applied_migrations: Vec<String>,
    /// Those that it has not applied, because it was a rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending_migrations: Vec<String>,
}

impl Handler {
    /// Returns true if work begins here: it serves HTTP, or no handler imports its functions.
    pub fn is_entry_point(&self) -> bool {
        self.http || self.callers.is_empty()
    }

    /// Returns true if its file runs as several handlers.
    pub fn is_apart(&self) -> bool {
        self.composition
            .as_ref()
            .is_some_and(|composition| composition.is_apart)
    }

    /// Returns the name for people: the handler's name, or that of a file that is rejected for its name.
    pub fn display_name(&self) -> &str {
        self.file.as_deref().unwrap_or(self.name.as_str())
    }

    /// Returns the name of its file in the handlers folder.
    pub fn file_name(&self) -> String {
        let other = self.file.as_ref().or(self.source_file.as_ref());
        other.cloned().unwrap_or_else(|| self.name.default_file_name())
    }

    /// Describes the state in a few words. It is `serving` if all is well.
    pub fn state_text(&self) -> String {
        match (&self.state, &self.compiling) {
            (HandlerState::Loading, Some(progress)) => progress.to_string(),
            (HandlerState::Loading, None) => "loading".to_owned(),
            (HandlerState::Serving, Some(progress)) => format!("serving ({progress})"),
            (HandlerState::Serving, None) if self.refused.is_some() => {
                "serving (newer file rejected)".to_owned()
            }
            (HandlerState::Serving, None) if !self.missing.is_empty() => {
                let mut missing = Vec::from_iter(self.missing.iter().map(MissingImport::subject));
                missing.dedup();
                format!("serving without {}", missing.join(", "))
            }
            (HandlerState::Serving, None) => "serving".to_owned(),
            (HandlerState::Rejected { .. }, _) => "rejected".to_owned(),
            (HandlerState::Down { .. }, _) if self.stopped => "stopped".to_owned(),
            (HandlerState::Down { reason }, _) => format!("down: {reason}"),
        }
    }

    /// Returns true if it serves its newest file, and all its imports are provided.
    pub fn serves_fully(&self) -> bool {
        self.state == HandlerState::Serving
            && self.compiling.is_none()
            && self.refused.is_none()
            && self.missing.is_empty()
    }

    /// Returns the handlers that provide its imports, one for each import.
    pub fn providers(&self) -> impl Iterator<Item = &HandlerName> {
        self.imports.iter().filter_map(|import| import.served_by.as_ref())
    }

    /// Returns the callees that are known before its first call: its providers and its databases.
    pub fn declared_callees(&self) -> impl Iterator<Item = HandlerName> {
        let databases = self.grants.databases.iter().map(HandlerName::database);
        self.providers().cloned().chain(databases)
    }
}

/// Wasmtime engine that runs a handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "handlers.Engine"))]
#[serde(rename_all = "kebab-case")]
pub enum Engine {
    /// Wasmtime engine for components without async functions.
    Sync,
    /// Wasmtime engine for components with async functions (WASI 0.3).
    Concurrent,
}

crate::enum_names!(Engine {
    Sync => "sync",
    Concurrent => "concurrent",
});

crate::enum_names!(InstancePolicy {
    Pooled => "pooled",
    Fresh => "fresh",
    Shared => "shared",
});

/// Live statistics of a handler over all its nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HandlerStats {
    /// Number of calls since the start. A queued call counts when it is delivered.
    pub calls: u64,
    /// Number of calls with an error since the start.
    pub errors: u64,
    /// The same by outcome. Absent without errors.
    #[serde(default, skip_serializing_if = "ErrorCounts::is_empty")]
    pub errors_by_outcome: ErrorCounts,
    /// True if faults have been injected since the start, so that `errors` can include their failures.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub includes_faults: bool,
    /// Calls per second over the last ten seconds.
    pub rate_per_s: f64,
    /// Number of instances that wait for a call.
    pub instances_idle: u64,
    /// Number of instances that run a call.
    pub instances_busy: u64,
    /// Number of instances created since the start.
    #[serde(rename = "instances_made")]
    pub instances_created: u64,
    /// Number of cold starts: created instances that a call had to wait for.
    pub instances_cold: u64,
    /// Median time to create an instance, on the slowest node; 0 if none was created.
    pub instance_start_p50_us: u64,
    /// Ended instances by reason.
    pub instances_ended: InstanceEnds,
    /// Linear memory of all instances.
    pub memory_bytes: u64,
    /// Time that sampled calls spent in guest code since the start, without their nested calls.
    pub run_ns: u64,
    /// Number of these calls.
    pub run_calls: u64,
}

/// `handlers/{name}`: a handler with its WIT.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HandlerDetail {
    #[serde(flatten)]
    pub handler: Handler,
    /// World and interfaces as WIT text.
    pub wit: String,
    /// The same interfaces in structured form.
    #[serde(default)]
    pub interfaces: Vec<Interface>,
    /// Value for `If-Match`. It changes with the file, the version, the canary, and whatever leads to the handler.
    #[serde(default)]
    pub etag: String,
}

/// A protocol whose participants `cleave demo` can deploy as handlers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Lab {
    /// Name, such as `raft`.
    pub name: String,
    /// Its participants, whether they are deployed or not.
    pub handlers: Vec<HandlerName>,
}
