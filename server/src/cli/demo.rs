//! `cleave demo`: the output of the demo shop and of the labs, and the shop's requests. `node::demo` runs them.

use std::path::Path;
use std::process::ExitCode;

use cleave_common::console;
use cleave_common::error_chain;
use cleave_load_generator::client::Target;
use cleave_load_generator::variables::VariableValues;
use cleave_load_model::scenario::Scenario;
use cleave_node::demo::{self, Content, DemoArgs, Exported, StartupSummary};
use cleave_node::quoted;
use cleave_node::temporary::{Addresses, end_with};
use cleave_protocol::api::handlers::Handler;

use super::output::{list, print};
use super::{client, run_multi_threaded};

/// Text before the address of the shop in the output.
const SHOP_LABEL: &str = "The shop   ";
/// Text before the address of the UI and the API in the output.
const CLEAVE_LABEL: &str = "Cleave     ";

/// Runs the shop until Ctrl-C, or exports its files.
pub(super) fn run(args: &DemoArgs) -> ExitCode {
    let Some(directory) = &args.export else {
        return serve(args);
    };
    match demo::export(directory, &Content::new(args.labs), args.force) {
        Ok(exported) => {
            print_line(&exported_text(directory, &exported));
            ExitCode::SUCCESS
        }
        Err(error) => failed(&error),
    }
}

/// Returns the requests of the shop's visitors. A copy of the shop gets them even without its `scenario.toml`.
pub(super) fn scenario() -> Scenario {
    Scenario::parse(cleave_embedded::demo_scenario()).expect("a test reads this file")
}

/// Returns true if these handlers serve the pages of the shop.
pub(super) fn is_shop(handlers: &[Handler]) -> bool {
    let mut imports = handlers
        .iter()
        .filter(|handler| handler.http)
        .flat_map(|handler| &handler.imports);
    imports.any(|import| import.interface.unversioned() == "shop:checkout/checkout")
}

/// Fails unless the page at this URL lists the products of the shop.
pub(super) async fn find_shop(url: &str) -> anyhow::Result<()> {
    VariableValues::load(&scenario(), &Target::resolve(url).await?)
        .await
        .map(drop)
}

fn serve(args: &DemoArgs) -> ExitCode {
    if let Some(command) = args.stop_with_parent
        && let Err(error) = end_with(command)
    {
        return failed(&error);
    }
    let mut data = None;
    let mut outcome = Ok(());
    let code = run_multi_threaded(async {
        let run = demo::run(args, &mut data, |started| {
            if args.stop_with_parent.is_some() {
                Addresses::print(started.ui_url, started.shop_url);
            } else {
                print_line(&started_text(args, started));
            }
        });
        outcome = Box::pin(run).await;
        ExitCode::SUCCESS
    });
    // The directory is deleted only now, because no task can write to it any more.
    drop(data);
    match outcome {
        Ok(()) => code,
        Err(error) => failed(&error),
    }
}

fn failed(error: &anyhow::Error) -> ExitCode {
    console::print(&format!("cleave demo: {}", error_chain::describe(&**error)));
    ExitCode::FAILURE
}

/// Prints to standard output. Errors are ignored: the shop keeps running if the reader is gone.
fn print_line(text: &str) {
    let _ = print(text);
}

fn started_text(args: &DemoArgs, started: &StartupSummary) -> String {
    let cleave = format!("http://{}", started.ui_url);
    let server = client::option_for(&cleave);
    let mut text = String::new();
    for (wanted, got) in &started.replaced_ports {
        text.push_str(&format!("Port {wanted} is in use; using {got} instead.\n"));
    }
    if !started.modified_handlers.is_empty() {
        let names = list(&started.modified_handlers);
        text.push_str(&format!("Not updated, because you changed them: {names}.\n"));
    }
    if let (Some(first), Some(data)) = (started.deleted_handlers.first(), &started.data) {
        text.push_str(&format!(
            "Not started, because you deleted them: {}. To get one back, run `cleave demo --export DIR`, and copy \
             its file, such as DIR/data/handlers/{first}.wasm, to {}.\n",
            list(&started.deleted_handlers),
            quoted(&data.join("handlers"))
        ));
    }
    text.push_str(&if args.labs {
        labs_text(&cleave, &server)
    } else {
        shop_text(started, &cleave, &server)
    });
    let subject = if args.labs { "labs" } else { "shop" };
    text.push_str(&match &started.data {
        None => format!("Ctrl-C stops the {subject} and deletes all data; `--data DIR` keeps it.\n"),
        Some(data) => {
            let option = if args.labs { " --labs" } else { "" };
            format!(
                "Ctrl-C stops the {subject}. The data stays in {0}; `cleave demo{option} --data {0}` continues with it.\n",
                quoted(data)
            )
        }
    });
    text
}

fn shop_text(started: &StartupSummary, cleave: &str, server: &str) -> String {
    format!(
        "\
{SHOP_LABEL}http://{}
{CLEAVE_LABEL}{cleave}

Open Cleave, and press the three buttons of its map:
  1. Send traffic lets simulated visitors use the shop.
  2. Split gives each handler a process of its own. In another terminal, that is:
     cleave place apart{server}
  3. See the cost measures how much longer requests take after the split.

",
        started.shop_url
    )
}

fn labs_text(cleave: &str, server: &str) -> String {
    format!(
        "\
{CLEAVE_LABEL}{cleave}/labs

Open this page: it explains each protocol while it runs. Or look at a participant yourself:
  cleave call raft-1@cleave:labs/raft status{server}

"
    )
}

fn exported_text(directory: &Path, exported: &Exported) -> String {
    let composed = exported.composed.iter();
    let composed = composed.map(|file| format!("{} has two of them as one composed file.\n", file.display()));
    format!(
        "\
Wrote {} handlers to {} and their configuration to {}.
{}Change what you like, then start them:

  cleave up --config {} --data {}
",
        exported.count,
        exported.handlers.display(),
        exported.config.display(),
        String::from_iter(composed),
        quoted(&exported.config),
        quoted(&directory.join("data")),
    )
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;

    fn started(cleave: u16) -> StartupSummary {
        StartupSummary {
            shop_url: SocketAddr::from(([127, 0, 0, 1], 8080)),
            ui_url: SocketAddr::from(([127, 0, 0, 1], cleave)),
            replaced_ports: Vec::new(),
            modified_handlers: Vec::new(),
            deleted_handlers: Vec::new(),
            data: None,
        }
    }

    #[derive(Debug, clap::Parser)]
    struct Command {
        #[command(flatten)]
        args: DemoArgs,
    }

    fn parse(arguments: &[&str]) -> DemoArgs {
        let words = std::iter::once("demo").chain(arguments.iter().copied());
        <Command as clap::Parser>::parse_from(words).args
    }

    #[test]
    fn suggested_commands_include_server_and_data() {
        let shop = parse(&[]);
        assert!(started_text(&shop, &started(7070)).contains("cleave place apart\n"));
        let moved = StartupSummary {
            replaced_ports: vec![(7070, 7071)],
            data: Some("my shop".into()),
            ..started(7071)
        };
        let text = started_text(&shop, &moved);
        assert!(
            text.contains("cleave place apart --server http://127.0.0.1:7071\n"),
            "{text}"
        );
        assert!(text.contains("Port 7070 is in use; using 7071"), "{text}");
        assert!(text.contains("cleave demo --data 'my shop'"), "{text}");
        let text = started_text(&parse(&["--labs"]), &moved);
        assert!(text.contains("http://127.0.0.1:7071/labs\n"), "{text}");
        assert!(text.contains("status --server http://127.0.0.1:7071\n"), "{text}");
        assert!(text.contains("cleave demo --labs --data 'my shop'"), "{text}");
    }
}
