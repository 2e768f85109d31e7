//! `cleave proto`: writes the `.proto` files of public interfaces, from a running node or from components.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use cleave_call::wit_interface::Interface;
use cleave_common::output_file::OutputFile;
use cleave_config::Config;
use cleave_grpc::generate::{self, Changes};
use cleave_grpc::proto_file::read_text;
use cleave_node::folder::handler_name;
use cleave_protocol::api::endpoints;
use cleave_runtime::load_component::exported_interfaces;
use serde_json::json;

use super::Remote;
use super::check::configuration;
use super::error::{Error, failed};
use super::output::{eprint_line, print, print_json};

/// Arguments of `cleave proto`.
#[derive(Debug, Args)]
#[command(after_help = "\
Without FILE, the command downloads the `.proto` files of a running node's public interfaces.

With FILE, it creates or updates one file for each WIT package: fields keep their numbers, those of removed fields are
reserved, and an incompatible type is refused. If cleave.toml lists public interfaces, only these are written. Set `proto` in
their sections, so that the node uses the file.

EXAMPLES:
  cleave proto                                      the files of the running node
  cleave proto --output protos data/handlers/catalog.wasm")]
pub(super) struct ProtoArgs {
    /// Components (`.wasm`)
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,

    /// Folder for the files that `proto` in cleave.toml does not name
    #[arg(long, short, value_name = "FOLDER", default_value = ".")]
    output: PathBuf,

    /// File with the public interfaces [default: cleave.toml, if it exists]
    #[arg(long, value_name = "FILE", requires = "files")]
    config: Option<PathBuf>,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &ProtoArgs) -> Result<(), Error> {
    let files = if args.files.is_empty() { fetch(args).await? } else { generate_all(args)? };

    // No file changes unless all can be written.
    let mut prepared = Vec::new();
    for (path, text) in files {
        let action = match previous(&path)? {
            None => "created",
            Some(before) if before == text => "unchanged",
            Some(_) => "updated",
        };
        let folder = path.parent().unwrap_or(&args.output);
        let file = std::fs::create_dir_all(folder)
            .and_then(|()| OutputFile::with_content(&path, text.as_bytes()))
            .map_err(Error::writing(&path))?;
        prepared.push((path, action, file));
    }

    let mut written = Vec::new();
    for (path, action, file) in prepared {
        file.finish().map_err(Error::writing(&path))?;
        if !args.remote.json {
            print(&format!("{action} {}\n", path.display()))?;
        }
        written.push(json!({ "file": path, "action": action }));
    }
    if args.remote.json { print_json(&written) } else { Ok(()) }
}

/// Returns the text of an existing file, which must be a generated one.
fn previous(path: &Path) -> Result<Option<String>, Error> {
    match path
        .exists()
        .then(|| read_text(path))
        .transpose()
        .map_err(Error::failed)?
    {
        Some(text) if !generate::is_generated(&text) => Err(failed!(
            "`{}` was not written by `cleave proto`; choose another folder with --output",
            path.display()
        )),
        text => Ok(text),
    }
}

async fn fetch(args: &ProtoArgs) -> Result<Vec<(PathBuf, String)>, Error> {
    let files = args.remote.client().fetch(&endpoints::PROTOS).await?.items;
    if files.is_empty() {
        let reason = "the node generates no `.proto` file; add a section [public.\"INTERFACE\"] without `proto` to its \
                      cleave.toml, or name components";
        return Err(Error::failed(reason));
    }
    // Only the last part of a name counts, so that no answer leads out of the folder.
    let path = |name: &str| args.output.join(Path::new(name).file_name().unwrap_or_default());
    Ok(files
        .into_iter()
        .map(|file| (path(&file.name), file.text))
        .collect())
}

fn generate_all(args: &ProtoArgs) -> Result<Vec<(PathBuf, String)>, Error> {
    let config = configuration(args.config.as_deref())?;
    let mut files = Vec::new();
    for (path, interfaces) in interfaces_by_file(args, &config)? {
        let text = generate::proto(
            &interfaces,
            &config.public_interfaces(),
            previous(&path)?.as_deref(),
            Changes::Apply,
        )
        .map_err(|reason| failed!("cannot update `{}`: {reason}", path.display()))?;
        for interface in interfaces {
            for function in &interface.functions {
                if let Some(obstacle) = function.structure().remote_call_obstacle() {
                    eprint_line(&format!(
                        "`{}` is left out: its type has {obstacle}",
                        function.name
                    ));
                }
            }
            if config.public_proto(&interface.name).flatten().is_none() {
                let name = interface.name.unversioned();
                let path = path.display();
                eprint_line(&format!(
                    "to serve it by this file, set `proto = \"{path}\"` in [public.\"{name}\"]"
                ));
            }
        }
        files.push((path, text));
    }
    if files.is_empty() {
        let reason = "there is nothing to write: the components export no public interface, or it has a file of your own";
        return Err(Error::failed(reason));
    }
    Ok(files)
}

fn interfaces_by_file(
    args: &ProtoArgs,
    config: &Config,
) -> Result<BTreeMap<PathBuf, Vec<Arc<Interface>>>, Error> {
    let mut by_file: BTreeMap<PathBuf, Vec<Arc<Interface>>> = BTreeMap::new();
    for file in &args.files {
        let wit_folder = config.wit_folder(&handler_name(file));
        let exported = exported_interfaces(file, wit_folder.as_deref());
        for interface in exported.map_err(|rejection| failed!("`{}`: {rejection}", file.display()))? {
            let path = match config.public_proto(&interface.name) {
                None if !config.public_interfaces().is_empty() => continue,
                Some(Some(path)) if read_text(&path).is_ok_and(|text| !generate::is_generated(&text)) => {
                    continue;
                }
                Some(Some(path)) => path,
                _ => args.output.join(generate::file_name(&interface.name)),
            };
            let interfaces = by_file.entry(path).or_default();
            if !interfaces
                .iter()
                .any(|other| other.name.is_compatible_with(&interface.name))
            {
                interfaces.push(config.client_view(interface));
            }
        }
    }
    Ok(by_file)
}
