//! `cargo xtask build`: builds the parts of the product in the order of their dependencies.
//!
//! The embedded files are rebuilt only when their sources have changed. No other command compiles them.

use anyhow::Result;
use clap::Args;

use crate::embedded::{self, Part};
use crate::guests::{Guest, GuestKind};
use crate::progress::{Progress, print_detail};
use crate::project::Project;
use crate::wasm_std::WasmStd;
use crate::{guests, server, web_ui};

/// Parts to build. Without one, all are built.
#[derive(Debug, Args)]
#[command(after_help = "\
Without options, builds all three in this order. The repository contains the compiled handlers of
the shop and the web UI in server/crates/embedded. They are rebuilt when their sources have changed;
commit them with your change.")]
pub struct Options {
    /// Handlers, examples and test guests: target/components/*.wasm
    #[arg(long)]
    guests: bool,

    /// The web UI: server/crates/embedded/ui
    #[arg(long)]
    ui: bool,

    /// The binary: target/release/cleave
    #[arg(long)]
    server: bool,
}

pub fn run(project: &Project, mut options: Options) -> Result<()> {
    if !(options.guests || options.ui || options.server) {
        options = Options {
            guests: true,
            ui: true,
            server: true,
        };
    }
    let stale = embedded::stale(project)?;
    let ui = options.ui && stale.contains(&Part::Ui);
    let wasm = options.guests || ui;
    let total = [wasm, options.guests, ui, options.server]
        .into_iter()
        .filter(|wanted| *wanted)
        .count();
    let mut steps = Progress::new(total);
    if options.ui && !ui {
        println!("The embedded web UI is up to date.");
    }
    if wasm {
        let wasm_std = wasm_std(project, &mut steps)?;
        if options.guests {
            handlers(project, &wasm_std, &stale, &mut steps)?;
        }
        if ui {
            web_ui(project, &wasm_std, &mut steps)?;
        }
    }
    if options.server {
        product(project, &mut steps)?;
    }
    Ok(())
}

/// Step of every command that needs WASM.
pub fn wasm_std(project: &Project, steps: &mut Progress) -> Result<WasmStd> {
    steps.run("Find the WASM standard library", || WasmStd::set_up(project))
}

/// Step of every command that needs all components. Compiles examples and test guests, and the shop and the labs only
/// if they are stale.
pub fn handlers(project: &Project, wasm_std: &WasmStd, stale: &[Part], steps: &mut Progress) -> Result<()> {
    steps.run("Build the handlers", || {
        guests::build(project, wasm_std, &[GuestKind::Example, GuestKind::Test])?;
        components(project, wasm_std, Part::Labs, GuestKind::Lab, stale)?;
        components(project, wasm_std, Part::Shop, GuestKind::Handler, stale)?;
        Ok(())
    })
}

/// Returns the components of a part. Compiles and embeds them if they are stale, otherwise unpacks the embedded ones.
pub fn components(
    project: &Project,
    wasm_std: &WasmStd,
    part: Part,
    kind: GuestKind,
    stale: &[Part],
) -> Result<Vec<Guest>> {
    if !stale.contains(&part) {
        return embedded::unpack(project, part, kind);
    }
    let guests = guests::build(project, wasm_std, &[kind])?;
    embedded::store(project, part, &guests)?;
    remind(part);
    Ok(guests)
}

/// Step of every command that needs the web UI when it is stale.
pub fn web_ui(project: &Project, wasm_std: &WasmStd, steps: &mut Progress) -> Result<()> {
    steps.run("Build the web UI", || {
        web_ui::build(project, wasm_std)?;
        embedded::record(project, Part::Ui)?;
        remind(Part::Ui);
        Ok(())
    })
}

fn remind(part: Part) {
    print_detail(&format!(
        "warning: server/crates/embedded/{} was older than its sources and has been rebuilt: commit it",
        part.name()
    ));
}

/// Step of every command that needs the binary.
pub fn product(project: &Project, steps: &mut Progress) -> Result<()> {
    steps.run("Build the server", || server::build(project, &[]))
}
