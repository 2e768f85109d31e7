//! `cleave check`: reports the exports, imports and problems of components, and how to reach them, without a running node.
//!
//! Components are loaded and resolved as on a node, with the given files as the only handlers. The exit code is 1 if
//! any file is rejected or a policy does not fit them. A missing import is only a warning.

mod against;
mod report;
mod trial;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use cleave_call::rejection::Rejection;
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_config::{Config, known_edges};
use cleave_grpc::public::PublicApi;
use cleave_node::demo::DataDirectory;
use cleave_node::folder;
use cleave_node::grpc_services::GrpcServices;
use cleave_node::parts::read_whole;
use cleave_node::policies::resolve_policies;
use cleave_protocol::api::composition::Composition;
use cleave_protocol::{HandlerName, NodeName};
use cleave_runtime::host::settings::service::SettingsDispatch;
use cleave_runtime::load_component::{ComponentFile, LoadedComponent};
use cleave_runtime::{HandlerPolicy, Runtime};
use cleave_wiring::Artifacts;

use super::error::{Error, failed};
use super::output::{eprint_line, print, print_json};
use report::Report;
use trial::{Crash, Trial};

/// Arguments of `cleave check`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each file is compiled and started once, as in a deployment. The report says how to reach it, and what it lacks. Imports are
resolved among the given files, so pass all files that belong together.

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

    /// Address of that node [default: CLEAVE_SERVER, or this project's node]
    #[arg(long, value_name = "URL", requires = "against", value_parser = super::client::server)]
    server: Option<String>,

    /// Print JSON, for scripts
    #[arg(long)]
    json: bool,
}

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
    composition: Option<Composition>,
    crash: Option<Crash>,
}

pub(super) async fn run(args: &CheckArgs) -> Result<(), Error> {
    let config = Arc::new(configuration(args.config.as_deref())?);
    let files = args.files.clone();
    let rules = Arc::clone(&config);
    let scratch = DataDirectory::open(None)?;
    let (recorder, _spans) = Recorder::channel(NodeName::home(), Clock::system());
    let trial = Arc::new(Trial::new(&config));
    let runtime = cleave_host_bindings::runtime(scratch.path(), Arc::clone(&trial) as _, recorder);
    let runtime = Arc::new(runtime.map_err(Error::failed)?);
    if let Some(old) = &args.against {
        return against::run(args, old, &runtime, &trial, &config).await;
    }
    // Compiling uses all cores for seconds, so it must not block the async runtime.
    let compiling = Arc::clone(&runtime);
    let checked = tokio::task::spawn_blocking(move || check(&compiling, files, &rules)).await;
    let mut checked = checked.map_err(|error| failed!("the check failed: {error}"))?;
    trial.start_all(&runtime, &mut checked).await;
    let known: Artifacts = valid(&checked)
        .map(|good| (good.name.clone(), Arc::clone(&good.accepted.artifact)))
        .collect();
    let mut resolution = cleave_wiring::resolve(&known, &config.wiring());
    trial.send_requests(&runtime, &mut checked, &resolution).await;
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

    let problems = resolve_policies(&config, &with_rules.edges, &known, &config.wiring()).problems;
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
    let name = folder::handler_name(file);
    let terms = terms(config, &name);
    let folders = config.folder_sources(&name);
    let wit = config.wit_folder(&name);
    let (component, composition) = read_whole(file, &name, config)?;
    let component = ComponentFile::new(runtime, component, file, &folders, wit.as_deref())?;
    let accepted = component.compile(runtime, &name, terms.clone())?;
    Ok(ValidComponent {
        name,
        accepted,
        terms,
        composition,
        crash: None,
    })
}

#[cfg(test)]
mod tests;
