//! `cleave check NEW --against OLD`: says whether a new version can answer every call that an old one answers.
//!
//! The old version is a file, or a handler of a running node. The new one is loaded with the handler's limits and grants.
//! Whether other handlers provide its new imports is not checked.

use std::path::Path;

use cleave_call::rejection::Rejection;
use cleave_config::Config;
use cleave_node::folder;
use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_runtime::load_component::{ComponentFile, LoadedComponent, read_file};
use cleave_runtime::{HandlerPolicy, Runtime, grants};
use cleave_wiring::changes::{Changes, Contract};
use serde_json::json;

use super::{CheckArgs, Trial, terms};
use crate::cli::client;
use crate::cli::error::{Error, failed, usage};
use crate::cli::output::{list, print, print_json};

/// The version to compare with.
struct Old {
    name: HandlerName,
    terms: HandlerPolicy,
    contract: Contract,
}

pub(super) async fn run(
    args: &CheckArgs,
    against: &str,
    runtime: &Runtime,
    trial: &Trial,
    config: &Config,
) -> Result<(), Error> {
    let [file] = args.files.as_slice() else {
        return Err(usage!("--against compares one file; pass only the new version"));
    };
    let old = match against.parse::<HandlerName>() {
        Ok(name) if !Path::new(against).is_file() => {
            let default = client::default_server();
            let server = client::server(args.server.as_deref().unwrap_or(default));
            from_node(
                &server.map_err(|reason| usage!("invalid address: {reason}"))?,
                name,
            )
            .await?
        }
        _ if args.server.is_some() => {
            return Err(usage!(
                "--server has no effect with a file; write --against HANDLER"
            ));
        }
        _ => from_file(runtime, Path::new(against), file, config)?,
    };
    let mut changes = Changes::default();
    let mut warnings = Vec::new();
    let rejection = match load(runtime, file, &old.name, &old.terms, config) {
        Ok(new) => {
            changes = Changes::between(&old.contract, &Contract::of(&new.artifact));
            warnings = grants::import_warnings(&new.artifact, &old.name, &old.terms.grants);
            trial
                .start(runtime, &old.name, &new.artifact, old.terms)
                .await
                .err()
        }
        Err(rejection) => Some(rejection),
    };
    changes
        .breaking
        .extend(rejection.as_ref().map(ToString::to_string));
    let is_compatible = changes.breaking.is_empty();
    if args.json {
        print_json(&json!({
            "file": file.to_string_lossy(),
            "against": against,
            "handler": old.name,
            "compatible": is_compatible,
            "breaking": changes.breaking,
            "added": changes.added,
            "new_imports": changes.new_imports,
            "warnings": warnings,
        }))?;
    } else {
        let verdict = if is_compatible { "compatible" } else { "not compatible" };
        print(&format!(
            "{} is {verdict} with {against}\n{}",
            file.display(),
            details(&changes, &warnings)
        ))?;
    }
    if is_compatible { Ok(()) } else { Err(Error::AlreadyReported) }
}

async fn from_node(server: &str, name: HandlerName) -> Result<Old, Error> {
    let handler = client::for_server(server)
        .fetch(&endpoints::HANDLER.at(&name))
        .await?
        .handler;
    if handler.version.is_empty() {
        return Err(failed!(
            "no version of `{name}` is loaded; see `cleave handler ls`"
        ));
    }
    Ok(Old {
        name,
        terms: HandlerPolicy {
            limits: handler.limits,
            grants: handler.grants,
        },
        contract: Contract {
            http: handler.http,
            exports: handler.exports,
            imports: handler.imports,
        },
    })
}

/// Loads the old file. One of the two files is usually renamed, so the handler has the first of their names for which the
/// configuration has limits or grants.
fn from_file(runtime: &Runtime, old: &Path, new: &Path, config: &Config) -> Result<Old, Error> {
    let failed = |rejection: Rejection| failed!("`{}`: {rejection}", old.display());
    let [old_name, new_name] = [old, new].map(folder::handler_name);
    let name = std::cmp::min_by_key(old_name, new_name, |name| {
        terms(config, name) == HandlerPolicy::default()
    });
    let terms = terms(config, &name);
    let loaded = load(runtime, old, &name, &terms, config).map_err(failed)?;
    Ok(Old {
        name,
        terms,
        contract: Contract::of(&loaded.artifact),
    })
}

fn load(
    runtime: &Runtime,
    file: &Path,
    name: &HandlerName,
    terms: &HandlerPolicy,
    config: &Config,
) -> Result<LoadedComponent, Rejection> {
    ComponentFile::new(
        runtime,
        read_file(file)?,
        file,
        &config.folder_sources(name),
        None,
    )?
    .compile(runtime, name, terms.clone())
}

fn details(changes: &Changes, warnings: &[String]) -> String {
    let imports: Vec<String> = changes
        .new_imports
        .iter()
        .map(|import| format!("{}: {}", import.interface, list(&import.functions)))
        .collect();
    let groups = [
        ("breaking", changes.breaking.as_slice()),
        ("added", &changes.added),
        ("new import", &imports),
        ("warning", warnings),
    ];
    let lines = groups
        .iter()
        .flat_map(|(label, lines)| lines.iter().map(move |line| format!("  {label:<12}{line}\n")));
    lines.collect()
}
