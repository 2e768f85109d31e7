//! `cleave check`: reports the exports, imports and problems of components, without a running node.
//!
//! Components are loaded and resolved as on a node, with the given files as the only handlers. The exit code is 1 if
//! any file is rejected or a policy does not fit them. A missing import is only a warning.

mod against;
mod report;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use cleave_core::clock::Clock;
use cleave_core::dispatch::{Call, Dispatch, ReplyFuture};
use cleave_core::rejection::Rejection;
use cleave_core::telemetry::{Recorder, unsampled_context};
use cleave_grpc::public::PublicApi;
use cleave_node::config::{Config, known_edges};
use cleave_node::demo::DataDirectory;
use cleave_node::grpc_services::GrpcServices;
use cleave_node::policies::resolve_policies;
use cleave_runtime::catalog::{self, Artifacts};
use cleave_runtime::host::settings::service::SettingsDispatch;
use cleave_runtime::load_component::{ComponentFile, LoadedComponent};
use cleave_runtime::{HandlerPolicy, Runtime, folder};
use protocol::{CallError, ErrorCode, HandlerName, NodeName, http_call};

use super::error::{Error, failed};
use super::output::{eprint_line, print, print_json};
use report::Report;

/// Arguments of `cleave check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Imports are resolved among the given files, so pass all files that belong together.

EXAMPLES:
  cleave check my.wasm
  cleave check --config shop.toml *.wasm     with the limits and grants of that file
  cleave check data/handlers/*.wasm
  cleave check new.wasm --against old.wasm                 exit code 1 if a function is gone or has changed
  cleave check new.wasm --against cart                     the same for the version that a node runs")]
pub(super) struct CheckArgs {
    /// Components (`.wasm`)
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,

    /// File with limits and grants [default: cleave.toml, if it exists]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Say whether the file is compatible with an old version: a file, or a handler of a running node
    #[arg(long, value_name = "FILE|HANDLER")]
    against: Option<String>,

    /// Address of that node [default: CLEAVE_SERVER, or http://127.0.0.1:7070]
    #[arg(long, value_name = "URL", requires = "against", value_parser = super::client::server)]
    server: Option<String>,

    /// Print JSON, for scripts
    #[arg(long)]
    json: bool,
}

/// Deadline of each test request to an HTTP handler.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A file with the result of its check.
struct Checked {
    file: PathBuf,
    size_bytes: u64,
    outcome: Result<ValidComponent, Rejection>,
}

/// A component that can be served.
struct ValidComponent {
    name: HandlerName,
    accepted: LoadedComponent,
    terms: HandlerPolicy,
    /// True if an instance can answer only one HTTP request.
    is_single_use: bool,
}

pub(super) async fn run(args: &CheckArgs) -> Result<(), Error> {
    let config = Arc::new(configuration(args.config.as_deref())?);
    let files = args.files.clone();
    let rules = Arc::clone(&config);
    let scratch = DataDirectory::open(None)?;
    let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::system());
    let runtime = cleave_wasi::runtime(scratch.path(), Arc::new(RejectAll), recorder);
    let runtime = Arc::new(runtime.map_err(Error::failed)?);
    if let Some(old) = &args.against {
        return against::run(args, old, &runtime, &config).await;
    }
    // Compiling uses all cores for seconds, so it must not block the async runtime.
    let compiling = Arc::clone(&runtime);
    let checked = tokio::task::spawn_blocking(move || check(&compiling, files, &rules)).await;
    let mut checked = checked.map_err(|error| failed!("the check failed: {error}"))?;
    start_once(&runtime, &mut checked).await;
    detect_single_use(&runtime, &mut checked).await;
    let known: Artifacts = valid(&checked)
        .map(|good| (good.name.clone(), Arc::clone(&good.accepted.artifact)))
        .collect();
    let mut resolution = catalog::resolve(&known, &config.interfaces);
    let routes = config.service_routes(&Default::default());
    // Without the secrets, only the reflection of a service that needs them fails.
    let settings = SettingsDispatch::new(config.read_settings().unwrap_or_default());
    let services = GrpcServices::new(&runtime, Arc::new(settings));
    services.apply(&routes?);
    services.reflect().await;
    let components = Vec::from_iter(valid(&checked).map(|good| (&good.name, &good.accepted)));
    services.apply(&services.bind(&components));
    for (name, artifact) in &known {
        let unbound = services.warnings(name, artifact, &resolution);
        resolution
            .warnings
            .entry(name.clone())
            .or_default()
            .extend(unbound);
    }

    let edges = known_edges(&known, &resolution);
    let resolved = config.resolve_edges(&edges);
    for warning in &resolved.warnings {
        eprint_line(&format!("warning: {warning}"));
    }
    let mut with_rules = Config::clone(&config);
    with_rules.edges = resolved.rules;

    let problems = resolve_policies(&config, &with_rules.edges, &known).problems;
    let sections = config.public_sections()?;
    let exported = valid(&checked).flat_map(|good| good.accepted.exports.iter().map(|wit| (&good.name, wit)));
    let report = Report {
        public: &PublicApi::new(
            &sections.select(&exported.collect::<Vec<_>>()),
            config.public_interfaces(),
            Default::default(),
        ),
        checked: &checked,
        resolution: &resolution,
        config: &with_rules,
    };
    if args.json {
        print_json(&report.json())?;
    } else {
        print(&report.text())?;
    }
    let is_good = checked.iter().all(|checked| checked.outcome.is_ok());
    let problems = problems
        .into_iter()
        .map(|(edge, reason)| config.edge_problem(&edge, &edges, reason));
    config.check_problems(problems.collect())?;
    if is_good { Ok(()) } else { Err(Error::AlreadyReported) }
}

fn valid(checked: &[Checked]) -> impl Iterator<Item = &ValidComponent> {
    checked.iter().filter_map(|checked| checked.outcome.as_ref().ok())
}

pub(super) fn configuration(path: Option<&Path>) -> Result<Config, Error> {
    let default = Path::new("cleave.toml");
    let path = path.or_else(|| default.exists().then_some(default));
    Ok(path.map(Config::load).transpose()?.unwrap_or_default())
}

fn check(runtime: &Runtime, files: Vec<PathBuf>, config: &Config) -> Vec<Checked> {
    let mut names = BTreeMap::new();
    let checked = files.into_iter().map(|file| {
        let size_bytes = std::fs::metadata(&file).map_or(0, |metadata| metadata.len());
        let outcome = check_file(runtime, &file, config).and_then(|good| {
            match names.insert(good.name.clone(), file.clone()) {
                None => Ok(good),
                Some(other) => Err(Rejection::new(
                    format!("`{}` has the same handler name, `{}`", other.display(), good.name),
                    "rename one of them: a handler is named after its file",
                )),
            }
        });
        Checked {
            file,
            size_bytes,
            outcome,
        }
    });
    checked.collect()
}

/// Returns the limits and grants of a handler.
fn terms(config: &Config, name: &HandlerName) -> HandlerPolicy {
    HandlerPolicy {
        limits: config.limits(name),
        grants: config.grants(name),
    }
}

fn check_file(runtime: &Runtime, file: &Path, config: &Config) -> Result<ValidComponent, Rejection> {
    let name = folder::handler_name(file)?;
    let terms = terms(config, &name);
    let folders = config.folder_sources(&name);
    let wit = config.wit_folder(&name);
    let component = ComponentFile::read(runtime, file, &folders, wit.as_deref())?;
    let accepted = component.compile(runtime, &name, terms.clone())?;
    Ok(ValidComponent {
        name,
        accepted,
        terms,
        is_single_use: false,
    })
}

/// Starts an instance of each component, and rejects those that fail. Those with settings are accepted without that,
/// because the sources of their settings may exist only where the node runs.
async fn start_once(runtime: &Runtime, checked: &mut [Checked]) {
    for checked in checked {
        if let Ok(good) = &checked.outcome {
            let artifact = &good.accepted.artifact;
            let terms = good.terms.clone();
            if let Err(rejection) = runtime.try_start(&good.name, artifact, terms).await {
                checked.outcome = Err(rejection);
            }
        }
    }
}

/// Sends two requests to each HTTP handler, because the file does not show if one instance can answer both. All imports
/// are missing, and no host is reachable.
async fn detect_single_use(runtime: &Runtime, checked: &mut [Checked]) {
    let good = checked
        .iter_mut()
        .filter_map(|checked| checked.outcome.as_mut().ok());
    for good in good.filter(|good| good.accepted.artifact.http) {
        let terms = HandlerPolicy {
            limits: good.terms.limits,
            ..HandlerPolicy::default()
        };
        if runtime
            .deploy(&good.name, &good.accepted.artifact, terms)
            .is_err()
        {
            continue;
        }
        for _ in 0..2 {
            if runtime.dispatch(request(&good.name)).await.is_err() {
                break;
            }
        }
        good.is_single_use = runtime.is_single_use(&good.accepted.artifact);
        runtime.undeploy(&good.name);
    }
}

/// Builds the call for `GET /`.
fn request(handler: &HandlerName) -> Call {
    let request = http_call::Request {
        method: "GET".to_owned(),
        scheme: "http".to_owned(),
        authority: "localhost".to_owned(),
        path: "/".to_owned(),
        headers: Vec::new(),
        body: Bytes::new(),
    };
    Call {
        caller: HandlerName::ingress(),
        handler: Some(handler.clone()),
        function: Arc::new(http_call::function()),
        type_hash: None,
        args: request.encode(),
        deadline: Instant::now() + RESPONSE_TIMEOUT,
        trace: unsampled_context(),
        hop: 0,
        lift_ns: 0,
        body: None,
    }
}

/// Dispatcher that rejects every call. Handlers cannot call each other during a check.
struct RejectAll;

impl Dispatch for RejectAll {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        let error = CallError::new(
            ErrorCode::NotFound,
            format!("`{}` cannot be called during a check", call.function),
        );
        Box::pin(async move { Err(error) })
    }
}

#[cfg(test)]
mod tests;
