//! `Config`: the settings of `cleave.toml`, with defaults for all that are missing.
//!
//! All problems of a file are reported at once: unknown keys with the nearest known one, values that do not parse, and
//! settings without effect. Handler names are checked later, by [`Config::unknown_handlers`], because the handlers
//! directory must be read first.
//!
//! `cleave_common::toml_document` reads keys and reports unknown ones. `sections` and the files for single sections have the
//! keys. `listeners` reads addresses and certificates, and `quantity` reads durations, sizes and rates.
//!
//! To see how:
//! - a handler gets new grants: `node/src/handlers/section.rs`, then `reload.rs`.
//! - a temporary node or a restored copy is kept from other systems: `isolation.rs`.

mod cluster;
mod databases;
mod dev;
mod edges;
mod folders;
mod grpc;
mod ingress;
mod isolation;
mod listeners;
mod needs;
mod policies;
mod quantity;
mod queues;
mod reload;
mod schema;
mod sections;
mod services;
mod settings;
mod store;
mod websocket;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use cleave_broker::queue::QueueSettings;
use cleave_call::telemetry::Sampling;
use cleave_common::toml_document::Located;
use cleave_common::{file_head, text};
use cleave_ingress::IpNetwork;
use cleave_objects as blobs;
use cleave_protocol::api::edges::Delivery;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::control::Limits;
use cleave_protocol::file_kind::{FileKind, WrongFile};
use cleave_protocol::policy::EdgePolicy;
use cleave_protocol::{
    DatabaseName, EdgePattern, Grants, HandlerName, InterfaceName, MachineName, TransportOptions, suggest,
};
use cleave_runtime::files::FolderSources;
use cleave_sqlite::Synchronous;
use cleave_traces::Retention;
use cleave_traces::logs;
use cleave_wiring::Wiring;

pub use cleave_common::toml_document::Problem;
pub use cleave_protocol::EdgeName;
pub use cluster::{CLUSTER_PORT, Cluster, cluster_address};
pub use databases::DATABASES_FOLDER;
pub use databases::Database;
pub use dev::{Dev, Tool};
pub use edges::{ResolvedRules, known_edges};
pub use folders::DATA_FOLDERS;
pub use grpc::PublicSections;
pub use ingress::Ingress;
pub use isolation::{Allowed, Isolation, Trial, Withheld};
pub use needs::{Content, Need};
pub use policies::PolicySwitches;
pub use schema::JSON_SCHEMA;
pub use settings::{SettingSource, Tls};
pub use store::Store;

/// Maximum size of a configuration file in bytes.
pub const CONFIG_BYTES_MAX: u64 = 1 << 20;

/// Default timeout of one delivery attempt on a queued edge.
pub const ATTEMPT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);

/// The complete configuration.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Config {
    /// `[placement]`: the handlers that share a node at startup. Includes `replicas` of `[handler.NAME]`.
    pub placement: Placement,
    /// Limits in `[handler.NAME]`. Use [`Config::limits`], which adds the defaults.
    pub handlers: BTreeMap<HandlerName, Limits>,
    /// `interfaces`, `queues`, `topics` and `hosts` in `[handler.NAME]`. Use [`Config::grants`], which adds the
    /// defaults.
    pub grants: BTreeMap<HandlerName, Grants>,
    /// `settings` and `secrets` in `[handler.NAME]` and the credentials in `[service.NAME]`, without the values of secrets.
    pub settings: BTreeMap<HandlerName, Vec<SettingSource>>,
    /// `files` in `[handler.NAME]`. Use [`Config::folder_sources`], which resolves the paths.
    files: BTreeMap<HandlerName, FolderSources>,
    /// `wit` in `[handler.NAME]`. Use [`Config::wit_folder`], which resolves the path.
    wit_folders: BTreeMap<HandlerName, PathBuf>,
    /// `affinity` in `[handler.NAME]`: the parameter whose value selects the replica for a call.
    pub affinities: BTreeMap<HandlerName, Located<String>>,
    /// `machines` in `[handler.NAME]`: the machines on which the handler may run. Others may run on all.
    pub machines: BTreeMap<HandlerName, Vec<MachineName>>,
    /// `[edge."CALLER -> INTERFACE"]`.
    pub edges: BTreeMap<EdgeName, EdgeRule>,
    /// `[edge."CALLER -> CALLEE"]`. Their interfaces are known only when the handlers are loaded.
    pub edges_by_callee: BTreeMap<EdgePattern, EdgeRule>,
    pub policies: PolicySwitches,
    /// `[interface."NAME"]`: the handler that serves an interface if several export it. Also has the gRPC services.
    pub interfaces: BTreeMap<InterfaceName, HandlerName>,
    /// `handler` in `[edge."CALLER -> INTERFACE"]`: the provider for one caller.
    pub providers: BTreeMap<EdgeName, HandlerName>,
    /// `[public."INTERFACE"]`. Use [`Config::public_sections`], which reads their files.
    public: Vec<grpc::PublicSection>,
    pub ingress: Ingress,
    pub websocket: cleave_ingress::WebsocketLimits,
    /// `guards` in `[websocket]`.
    pub websocket_guards: BTreeMap<HandlerName, cleave_grpc::access::GuardName>,
    pub ui: Ui,
    pub otlp: Otlp,
    pub traces: Traces,
    pub logs: Logs,
    /// `[queue]`, `[queue.NAME]`, `[topic.NAME]` and `[schedule.NAME]`.
    pub queue: QueueSettings,
    pub state: State,
    pub blobs: Blobs,
    /// `[database.NAME]`.
    pub databases: BTreeMap<DatabaseName, Database>,
    /// `[service.NAME]`. Use [`Config::service_routes`].
    services: Vec<services::Service>,
    /// `[store]`. Without it, only this node can be home.
    pub store: Option<Store>,
    pub code: Code,
    pub cluster: Cluster,
    pub tls: Tls,
    pub isolation: Isolation,
    /// `[dev]` and `[dev.NAME]`: the builds of a project, for `cleave dev`.
    pub dev: Vec<Dev>,
    /// Handlers that have settings, but are deployed only on request: the participants of the labs in a demo.
    pub lab_handlers: BTreeSet<HandlerName>,
    /// Handlers that `cleave dev` builds and deploys after the start of the node.
    pub dev_handlers: BTreeSet<HandlerName>,
    /// True for the node of `cleave dev`, whose data can be deleted at any time.
    pub is_dev: bool,
    /// The handlers of `cleave up FILE…`, if it names several. If one file is rejected, all are.
    pub given_together: BTreeSet<HandlerName>,
    /// The handlers whose sections have limits or grants, even if only with their default values.
    pub with_terms: BTreeSet<HandlerName>,
    /// The file from which each deployment reads the section of its handler. It need not exist. `cleave dev` has none,
    /// because it restarts the node after each change.
    pub reloaded_file: Option<PathBuf>,
    /// Path of the file, for error messages.
    file: Option<PathBuf>,
    /// The places in the file that name a handler.
    handler_refs: Vec<Located<HandlerName>>,
}

/// PEM files with a certificate and its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificatePaths {
    /// File with the certificate, followed by those of intermediate authorities.
    pub certificate: PathBuf,
    /// File with the private key.
    pub key: PathBuf,
}

/// Listener for the web UI and the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ui {
    /// Listen address.
    pub listen: SocketAddr,
    /// Certificate for other machines. Without it, they see one of the built-in CA.
    pub certificate: Option<CertificatePaths>,
    /// Listen address for reverse proxies, which terminate TLS.
    pub proxy_listen: Option<SocketAddr>,
    /// Reverse proxies on other machines.
    pub proxies: Vec<IpNetwork>,
    /// URL of the UI for other machines, without a slash at the end. `None` if it follows from `listen`.
    pub url: Option<String>,
}

impl Default for Ui {
    fn default() -> Self {
        Self {
            listen: loopback(7070),
            certificate: None,
            proxy_listen: None,
            proxies: Vec::new(),
            url: None,
        }
    }
}

/// Import and export of spans with OTLP.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Otlp {
    /// Listen address for OTLP over HTTP; loopback only.
    pub listen: Option<SocketAddr>,
    /// Listen address for OTLP over gRPC; loopback only.
    pub grpc: Option<SocketAddr>,
    /// Collector that receives the stored spans.
    pub export: Option<http::Uri>,
}

impl Otlp {
    /// Enables both listeners. Those without an address get OpenTelemetry's default port.
    pub fn open(&mut self) {
        self.listen = self.listen.or_else(|| Some(loopback(4318)));
        self.grpc = self.grpc.or_else(|| Some(loopback(4317)));
    }
}

/// Settings for recording traces.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traces {
    pub sampling: Sampling,
    /// Records the arguments of sampled calls.
    pub arguments: bool,
    /// Maximum size and age of the trace store. The oldest traces are deleted first.
    pub retention: Retention,
}

/// Settings of the log store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logs {
    /// Maximum size of all lines in bytes. The oldest lines are deleted first.
    pub retention: u64,
}

impl Default for Logs {
    fn default() -> Self {
        Self {
            retention: logs::BYTES_DEFAULT,
        }
    }
}

/// Settings of the key-value store for handlers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    /// Durability of writes.
    pub synchronous: Synchronous,
}

impl State {
    /// The settings of a node that deletes its data at its end, so that no write needs to wait for the disk.
    pub const TEMPORARY: Self = Self {
        synchronous: Synchronous::Normal,
    };
}

/// Settings of the object store for handlers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blobs {
    /// Maximum size of the objects of one handler, in bytes.
    pub max_bytes: u64,
}

impl Default for Blobs {
    fn default() -> Self {
        Self {
            max_bytes: blobs::BYTES_DEFAULT,
        }
    }
}

/// Settings of the cache for compiled code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Code {
    /// Number of former versions per handler whose compiled code is kept.
    pub former_versions: u32,
}

impl Default for Code {
    fn default() -> Self {
        // Allows two rollbacks. The code of a JavaScript or Python handler takes 37 MB per version.
        Self { former_versions: 2 }
    }
}

/// Settings of one edge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EdgeRule {
    /// Direct or queued delivery.
    pub via: Delivery,
    /// Number of attempts until a message is dead.
    pub tries: u32,
    /// Delay after the first failed attempt. It grows with each further one.
    pub backoff: Duration,
    /// Timeout of a call or of a delivery attempt. By default, an attempt has [`ATTEMPT_TIMEOUT_DEFAULT`], and a call
    /// has the time that its caller has left.
    pub timeout: Option<Duration>,
    /// Breaker, rate limit, retries and fallback. Only direct calls have them.
    pub policy: EdgePolicy,
}

impl EdgeRule {
    /// Returns the policy as users see it. The timeout of a queued edge is no part of it.
    pub fn policy_with_timeout(&self) -> EdgePolicy {
        let timeout = self.timeout.filter(|_| self.via == Delivery::Call);
        EdgePolicy {
            timeout_ms: timeout.map(|timeout| timeout.as_millis() as u64),
            ..self.policy.clone()
        }
    }
}

impl Default for EdgeRule {
    fn default() -> Self {
        Self {
            via: Delivery::Call,
            tries: 3,
            backoff: Duration::from_secs(10),
            timeout: None,
            policy: EdgePolicy::default(),
        }
    }
}

/// Reason why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("cannot read `{}`; name a readable file or leave `--config` out", path.display())]
    Read {
        path: PathBuf,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The file is too long.
    #[error("`{}` is longer than {CONFIG_BYTES_MAX} bytes, which is too long for a configuration file", path.display())]
    TooLong { path: PathBuf },
    /// The file is of another kind, such as a component.
    #[error("`{}`: {wrong}", path.display())]
    WrongFile { path: PathBuf, wrong: WrongFile },
    /// The argument is neither a placement mode nor a file.
    #[error(
        "`{argument}` is not a placement; write `together`, `apart` or the path of a file with `[placement]`"
    )]
    NoPlacement { argument: String },
    /// The transport options behind the placement are invalid.
    #[error("`{argument}`: {reason}")]
    InvalidTransport { argument: String, reason: String },
    /// The file has problems. The message lists all of them, one per line.
    #[error("`{}` has {}", path.display(), listed(problems))]
    Problems {
        path: PathBuf,
        /// The problems, sorted by line.
        problems: Vec<Problem>,
    },
}

fn listed(problems: &[Problem]) -> String {
    let mut text = match problems.len() {
        1 => "one problem:".to_owned(),
        count => format!("{count} problems:"),
    };
    for problem in problems {
        text.push_str("\n  ");
        text.push_str(&problem.to_string());
    }
    text
}

impl Config {
    /// Reads and parses a file.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let parsed = read_file(path, Self::parse)?;
        Ok(Self {
            file: Some(path.to_owned()),
            ..parsed
        })
    }

    /// Returns the file from which it was loaded.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    /// Parses the text of a file. Returns all problems, sorted by line.
    pub fn parse(text: &str) -> Result<Self, Vec<Problem>> {
        sections::read(text)
    }

    /// Returns the limits of a handler, or the defaults.
    pub fn limits(&self, handler: &HandlerName) -> Limits {
        self.handlers.get(handler).copied().unwrap_or_default()
    }

    /// Returns the grants of a handler, or the defaults.
    pub fn grants(&self, handler: &HandlerName) -> Grants {
        let configured = self.grants.get(handler).cloned().unwrap_or_default();
        let mut grants = self.isolation.restrict(configured);
        let needs_roots = !grants.hosts.is_empty() && self.tls != Tls::default();
        let has_storage = grants.data_folder.is_some() || !grants.databases.is_empty();
        grants.settings = needs_roots || has_storage || self.settings.contains_key(handler);
        grants
    }

    /// Returns the providers that the file has chosen.
    pub fn wiring(&self) -> Wiring {
        Wiring {
            interfaces: self.interfaces.clone(),
            edges: self.providers.clone(),
            ..Wiring::default()
        }
    }

    pub fn named_handlers(&self) -> impl Iterator<Item = &HandlerName> {
        self.handler_refs.iter().map(|handler_ref| &handler_ref.value)
    }

    /// Returns true if a handler's calls to an interface go through a queue.
    pub fn is_queued(&self, caller: &HandlerName, interface: &InterfaceName) -> bool {
        let mut rules = self.edges.iter().filter(|(_, rule)| rule.via == Delivery::Queue);
        rules.any(|(edge, _)| edge.matches(caller, interface))
    }

    /// Accepts the name of a handler that is deployed later, so that the start does not report it as unknown.
    pub fn expect_handler(&mut self, name: &HandlerName) {
        self.handler_refs.retain(|handler_ref| handler_ref.value != *name);
    }

    /// Returns a problem for each handler name in the file or in the `current` placement that is not
    /// `known`. Names in `former` belong to deleted handlers, so no similar name is suggested for them.
    pub fn unknown_handlers(
        &self,
        current: &Placement,
        known: &BTreeSet<HandlerName>,
        former: &BTreeSet<HandlerName>,
        folder: &Path,
    ) -> Vec<Problem> {
        let argument_refs = (current.groups != self.placement.groups)
            .then_some(&current.groups)
            .into_iter()
            .flatten()
            .flatten()
            .map(|handler| Located {
                value: handler.clone(),
                line: 0,
                key: "--placement".to_owned(),
                written: None,
            });
        let handler_refs = argument_refs.chain(self.handler_refs.iter().cloned());
        handler_refs
            .filter(|handler_ref| !known.contains(&handler_ref.value))
            .filter(|handler_ref| handler_ref.value != HandlerName::ingress())
            .map(|handler_ref| {
                let name = &handler_ref.value;
                let folder = folder.display();
                let is_its_file = |whole: &&HandlerName| name.as_str().starts_with(&format!("{whole}-"));
                let (reason, nearest) = if let Some(whole) = known.iter().find(is_its_file).filter(|_| former.contains(name)) {
                    let reason = format!(
                        "the handler `{name}` is gone; deploy it again, with `--parts` if it was a part of `{whole}`, or remove this entry"
                    );
                    (reason, None)
                } else if former.contains(name) {
                    let reason = format!(
                        "the handler `{name}` was deleted; put `{name}.wasm` back into `{folder}` or remove this entry"
                    );
                    (reason, None)
                } else {
                    let reason = format!(
                        "there is no handler `{name}`; put `{name}.wasm` into `{folder}` or remove this entry"
                    );
                    (reason, suggest(name.as_str(), known.iter().map(HandlerName::as_str)))
                };
                Problem {
                    nearest: nearest.map(str::to_owned),
                    ..handler_ref.problem(reason)
                }
            })
            .collect()
    }

    /// Returns the problem of an affinity parameter that no function of the handler has. `known` has their parameters.
    pub fn affinity_problem(&self, handler: &HandlerName, known: &BTreeSet<&str>) -> Option<Problem> {
        let parameter = self.affinities.get(handler)?;
        Some(Problem {
            value: Some(format!("{:?}", parameter.value)),
            nearest: suggest(&parameter.value, known.iter().copied()).map(str::to_owned),
            ..parameter.problem(format!("no function of `{handler}` has this parameter"))
        })
    }

    /// Combines problems that were found after parsing into one error. Succeeds if there are none.
    pub fn check_problems(&self, mut problems: Vec<Problem>) -> Result<(), Error> {
        if problems.is_empty() {
            return Ok(());
        }
        problems.sort_by_key(|problem| problem.line);
        let path = self.file.clone().unwrap_or_else(|| "the command line".into());
        Err(Error::Problems { path, problems })
    }
}

/// Parses a placement of the command line: `together`, `apart`, or a file with `[placement]`. Transport options can
/// follow, e.g. `apart+uds+2ms`.
pub fn placement_argument(argument: &str) -> Result<Placement, Error> {
    let (base, suffix) = match argument.split_once('+') {
        Some((base, suffix)) if !Path::new(argument).exists() => (base, suffix),
        _ => (argument, ""),
    };
    let placement = match Mode::from_argument(base, Path::new(base).is_file()) {
        Some(mode) => Placement {
            mode,
            ..Placement::default()
        },
        None => placement_file(Path::new(base))?,
    };
    let options = suffix
        .split('+')
        .filter(|_| !suffix.is_empty())
        .try_fold(TransportOptions::default(), TransportOptions::with_suffix_part)
        .map_err(|error| Error::InvalidTransport {
            argument: argument.to_owned(),
            reason: error.reason,
        })?
        .or(placement.transport_options());
    Ok(placement.with_transport_options(options))
}

fn placement_file(path: &Path) -> Result<Placement, Error> {
    if !path.exists() {
        return Err(Error::NoPlacement {
            argument: path.display().to_string(),
        });
    }
    read_file(path, sections::read_placement)
}

fn read_file<T>(path: &Path, parse: fn(&str) -> Result<T, Vec<Problem>>) -> Result<T, Error> {
    parse_file(path, parse).map_err(|error| {
        let wrong = FileKind::Config.mismatch(&file_head::of_file(path));
        let path = path.to_owned();
        wrong.map_or(error, |wrong| Error::WrongFile { path, wrong })
    })
}

fn parse_file<T>(path: &Path, parse: fn(&str) -> Result<T, Vec<Problem>>) -> Result<T, Error> {
    let file = File::open(path).map_err(text::Error::Read);
    let path = path.to_owned();
    let parsed = match file.and_then(|file| text::read(file, CONFIG_BYTES_MAX)) {
        Ok(text) => parse(&text),
        Err(text::Error::Encoding { line, reason }) => Err(vec![Problem::new(line, reason)]),
        Err(text::Error::Read(source)) => return Err(Error::Read { path, source }),
        Err(text::Error::TooLong { .. }) => return Err(Error::TooLong { path }),
    };
    parsed.map_err(|problems| Error::Problems { path, problems })
}

fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

#[cfg(test)]
mod tests;
