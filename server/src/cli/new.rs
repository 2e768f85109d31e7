//! `cleave new`: creates a project with one or two handlers, in one of several languages, or adds a handler to a project.

use std::path::Path;

use clap::Args;
use cleave_project::new::addition::{self, Addition};
use cleave_project::new::language::Language;
use cleave_project::new::scaffold::{Kind, Place, Scaffold};
use cleave_project::new::{application, project_name, write};
use cleave_project::wit_packages::{self, WitPackages};
use cleave_project::{CONFIG, Project};
use cleave_protocol::api::endpoints;
use cleave_protocol::{HandlerName, InterfaceName, did_you_mean};
use serde_json::json;

use super::Remote;
use super::error::{ApiError, Error, failed};
use super::output::{Table, eprint_line, print, print_json};

/// Arguments of `cleave new`.
#[derive(Debug, Args)]
#[command(after_help = "\
The handler is written to a new directory with its name. Its README lists the commands to install, test and run it.
With --add, it becomes a part of the project in the current directory, and its build is appended to that cleave.toml.
In an empty directory, --add starts a project.

--import adds the WIT of an interface that the handler calls. It finds the interfaces of the project's other handlers,
of the demo shop and of Cleave itself, and those of the handlers on a running node.

EXAMPLES:
  cleave new hello --lang python --app                 two handlers, ready for `cleave load --split greeter`
  cleave new greeter --lang python                     a handler with one function
  cleave new blog --lang js --http                     a web service
  cleave new chat --lang python --websocket            a WebSocket server
  cleave new store --lang ts --http --import shop:catalog/catalog
  cleave new counter --lang rust --import cleave:state/store
  cleave new --add web --lang js --http --import local:greeter/greeter
  cleave new --list                                    the languages, with the tools that they need")]
pub(super) struct NewArgs {
    /// Name of the handler or application, and of its directory
    #[arg(required_unless_present = "list", value_parser = project_name)]
    name: Option<HandlerName>,

    /// Add the handler to the project in the current directory
    #[arg(long)]
    add: bool,

    /// Programming language
    #[arg(long, value_enum, value_name = "LANGUAGE", required_unless_present = "list")]
    lang: Option<Language>,

    /// Create an application: a web service, a handler that it calls, and a scenario; not in C or Go
    #[arg(long, conflicts_with_all = ["add", "http", "websocket", "imports"])]
    app: bool,

    /// Create a web service instead of a handler with functions
    #[arg(long)]
    http: bool,

    /// Create a handler for WebSocket connections, in Rust, JavaScript, TypeScript or Python
    #[arg(long, conflicts_with = "http")]
    websocket: bool,

    /// Interface that the handler calls, e.g. `shop:catalog/catalog`; can be repeated
    #[arg(long = "import", value_name = "INTERFACE")]
    imports: Vec<InterfaceName>,

    /// List the languages
    #[arg(long, conflicts_with_all = ["name", "add", "lang", "app", "http", "websocket", "imports"])]
    list: bool,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &NewArgs) -> Result<(), Error> {
    let (Some(name), Some(language)) = (&args.name, args.lang) else {
        return list(&args.remote);
    };
    if args.app {
        let paths = application::create(Path::new(name.as_str()), name, language)?;
        if args.remote.json {
            return print_files(name, language, &paths);
        }
        return print(&application::summary(name, language));
    }

    let project = if args.add { addition::open_project(name)? } else { None };
    let packages = find_imports(args, project.as_ref()).await?;
    let sections = project.as_ref().map(Project::node_sections).unwrap_or_default();
    let kind = Kind {
        language,
        is_http: args.http,
        is_websocket: args.websocket,
    };
    let place = Place {
        is_added: args.add,
        shares_tools: false,
        sections: &sections,
    };
    let scaffold = Scaffold::new(name, kind, place, packages, &args.imports)?;
    let mut files = scaffold.files();
    let config = files
        .extract_if(.., |(path, _)| args.add && path == CONFIG)
        .next();
    let addition = config
        .map(|(_, sections)| Addition::new(project.as_ref(), &sections))
        .transpose()?;
    write(Path::new(name.as_str()), &files)?;
    addition
        .as_ref()
        .map_or(Ok(()), |addition| addition.write(eprint_line))?;
    if args.remote.json {
        let paths: Vec<_> = files.into_iter().map(|(path, _)| path).collect();
        return print_files(name, language, &paths);
    }
    let added = if args.add { ", and added it to cleave.toml" } else { "" };
    print(&format!(
        "Created {} in {name}/{added}. Next:\n\n  cd {name}\n{}",
        scaffold.description(),
        scaffold.steps()
    ))
}

fn print_files(name: &HandlerName, language: Language, paths: &[String]) -> Result<(), Error> {
    print_json(&json!({ "directory": name, "language": language.name(), "files": paths }))
}

/// Returns packages that have all imports. Handlers of the project come first, and a running node comes last.
async fn find_imports(args: &NewArgs, project: Option<&Project>) -> Result<WitPackages, Error> {
    let mut packages = WitPackages::embedded();
    let mut siblings = Vec::new();
    for build in project.iter().flat_map(|project| &project.builds) {
        siblings.push((build, wit_packages::exports(build)));
    }
    for interface in &args.imports {
        let unusable = |error| failed!("the WIT of `{interface}` cannot be used: {error}");
        let provider = siblings
            .iter()
            .find(|(_, exports)| exports.iter().flatten().any(|export| interface.covers(export)));
        if let Some((build, _)) = provider {
            packages.add_handler(build).map_err(unusable)?;
        } else if packages.find(interface).is_none() {
            let mut known = packages.interface_names();
            for (build, exports) in &siblings {
                let exports = exports.as_ref().map_err(|error| {
                    failed!(
                        "`{interface}` was not found, and the WIT of `{}` has an error: {error}",
                        build.handler
                    )
                })?;
                known.extend(exports.iter().map(|export| export.unversioned().to_owned()));
            }
            let wit = find_on_node(&args.remote, interface, &known).await?;
            packages.add(&wit).map_err(unusable)?;
        }
    }
    Ok(packages)
}

fn list(remote: &Remote) -> Result<(), Error> {
    let languages = Language::ALL.map(
        |language| json!({ "name": language.name(), "title": language.title(), "tools": language.tools() }),
    );
    let table = Table::new(&Language::ALL)
        .left("--lang", |language| language.name())
        .left("LANGUAGE", |language| language.title())
        .left("TOOLS", |language| language.tools());
    remote.print(&languages, &table.render())
}

/// Returns the WIT of a handler on the running node that exports the interface. `known` has the other interfaces
/// that could be meant.
async fn find_on_node(remote: &Remote, interface: &InterfaceName, known: &[String]) -> Result<String, Error> {
    let client = remote.client();
    let handlers = match client.fetch(&endpoints::HANDLERS).await {
        Ok(handlers) => handlers,
        Err(ApiError::NotRunning { server, .. }) => {
            return Err(failed!(
                "`{interface}` is no interface of the project, of Cleave or of the demo shop, and no node is running at \
                 {server} that could have it{}",
                did_you_mean(interface.as_str(), known.iter().map(String::as_str))
            ));
        }
        Err(ApiError::NoNode(reason)) => {
            return Err(failed!(
                "`{interface}` is no interface of the project, of Cleave or of the demo shop, and {reason}{}",
                did_you_mean(interface.as_str(), known.iter().map(String::as_str))
            ));
        }
        Err(error) => return Err(error.into()),
    };
    let exports: Vec<(&HandlerName, &InterfaceName)> = handlers
        .items
        .iter()
        .flat_map(|handler| {
            handler
                .exports
                .iter()
                .map(move |export| (&handler.name, &export.interface))
        })
        .collect();
    let provider = exports.iter().find(|(_, export)| interface.covers(export));
    let Some((handler, _)) = provider else {
        let exported = exports.iter().map(|(_, export)| export.as_str());
        return Err(failed!(
            "no handler exports `{interface}`{}; `cleave handler ls` lists all exports",
            did_you_mean(
                interface.as_str(),
                exported.chain(known.iter().map(String::as_str))
            )
        ));
    };
    Ok(client.fetch(&endpoints::HANDLER.at(handler)).await?.wit)
}
