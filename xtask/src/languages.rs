//! `cargo xtask languages`: builds the templates of `cleave new` with the tools of their languages, and calls them.
//!
//! Each project is created, installed, tested and built as its README says. Then all of them run beside the demo shop,
//! together and apart. The table shows sizes and times. A project whose tools are missing is listed with the reason, and
//! the command fails, because it proved less than it was asked for. It runs only each night, since it needs the
//! registries of six languages.
//!
//! The projects with the code of `xtask/applications` run on a node of their own, and the script there uses them.
//! Those of `cleave new --app` run in `cleave dev`.

mod app_project;
mod dev_command;
mod sample;
mod shop;

use std::fs;
use std::path::Path;
use std::time::Duration;

use crate::format::size;
use anyhow::{Result, bail, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;
use serde_json::Value;

use self::sample::{APPLICATIONS_FOLDER, Built, SAMPLES, Sample};
use self::shop::Shop;
use crate::progress::{Progress, format_duration, print_detail};
use crate::project::{Project, empty_folder};
use crate::{build, command, server};

/// Options of `cargo xtask languages`.
#[derive(Debug, Args)]
#[command(after_help = "\
Needs the tools of the languages (`cleave new --list`) and their registries, and for
Python also redis-server and openssl. Builds in target/languages.

Columns of the table:
  NEW    from `cleave new` until the component is built, with installation and tests
  BUILD  one build
  START  start of an instance, median
  EDIT   with --edits: from a saved change until the new version serves

Examples:
  cargo xtask languages
  cargo xtask languages rust js python --edits")]
pub struct Options {
    /// Languages to test (default: all)
    #[arg(value_parser = PossibleValuesParser::new(["rust", "js", "ts", "python", "c", "go"]))]
    languages: Vec<String>,

    /// Also measure how long a saved change takes until it serves
    #[arg(long)]
    edits: bool,
}

pub fn run(project: &Project, options: &Options) -> Result<()> {
    let is_chosen = |language: &str| {
        options.languages.is_empty() || options.languages.iter().any(|name| name == language)
    };
    let samples: Vec<&'static Sample> = SAMPLES
        .iter()
        .filter(|sample| is_chosen(sample.language))
        .collect();
    let app_languages: Vec<_> = app_project::LANGUAGES
        .into_iter()
        .filter(|language| is_chosen(language))
        .collect();
    let needs_rust = samples.iter().any(|sample| sample.language == "rust");
    let mut steps = Progress::new(samples.len() + app_languages.len() + 3 + usize::from(needs_rust));
    steps.run("Build the server", || server::build(project, &[]))?;
    let wasm_std = if needs_rust { Some(build::wasm_std(project, &mut steps)?) } else { None };
    let folder = project.target.join("languages");
    let mut built = Vec::new();
    let mut problems = Vec::new();
    for sample in samples {
        let outcome = steps.run(sample.name, || sample.build(project, &folder, wasm_std.as_ref()));
        match outcome {
            Ok(sample) => built.push(sample),
            Err(error) => {
                print_detail(&format!("{error:#}"));
                problems.push(format!("{}: {error:#}", sample.name));
            }
        }
    }

    let environment = wasm_std.map_or_else(Vec::new, |wasm_std| sample::environment(&wasm_std, project));
    for language in app_languages {
        let name = format!("{language}-app");
        let parent = folder.join(&name);
        empty_folder(&parent)?;
        let outcome = steps.run(&name, || {
            app_project::check(&project.binary_path(), &parent, language, &environment)
        });
        if let Err(error) = outcome {
            print_detail(&format!("{error:#}"));
            problems.push(format!("{name}: {error:#}"));
        }
    }

    let (applications, built): (Vec<_>, Vec<_>) =
        built.into_iter().partition(|built| built.sample.is_application);
    steps.run("Call them, together and apart", || {
        call_all(project, &folder, &built, options.edits)
    })?;
    steps.run("Use the applications, together and apart", || {
        use_applications(project, &folder, &applications)
    })?;
    if !problems.is_empty() {
        bail!(
            "{} of the projects failed:\n  {}",
            problems.len(),
            problems.join("\n  ")
        );
    }
    Ok(())
}

/// Runs the script that uses the applications as their users would.
fn use_applications(project: &Project, folder: &Path, applications: &[Built]) -> Result<()> {
    if applications.is_empty() {
        return Ok(());
    }
    let node = folder.join("node");
    empty_folder(&node)?;
    let mut check = command::program("python3");
    check.arg(project.root.join(APPLICATIONS_FOLDER).join("check.py"));
    check.arg(project.binary_path()).arg(node);
    command::run(check.args(applications.iter().map(Built::component)))
}

/// Runs the components beside the shop, calls each in both placements, and prints a table.
fn call_all(project: &Project, folder: &Path, built: &[Built], with_edits: bool) -> Result<()> {
    let data = folder.join("data");
    empty_folder(&data)?;
    let handlers = data.join("handlers");
    fs::create_dir_all(&handlers)?;
    for built in built {
        fs::copy(
            built.component(),
            handlers.join(format!("{}.wasm", built.sample.name)),
        )?;
    }
    let shop = Shop::start(project, &data)?;
    shop.wait_until_ready()?;
    let mut failures = Vec::new();
    for placement in ["together", "apart"] {
        shop.cleave(&["place", placement, "--timeout", "5min"])?;
        for built in built {
            if let Err(error) = shop.call(built.sample) {
                failures.push(format!("{}, {placement}: {error:#}", built.sample.name));
            }
        }
    }
    let mut edit_times = vec![None; built.len()];
    if with_edits {
        shop.cleave(&["place", "together", "--timeout", "5min"])?;
        for (built, time) in built.iter().zip(&mut edit_times) {
            match shop.measure_edit(built) {
                Ok(measured) => *time = Some(measured),
                Err(error) => failures.push(format!("{}, after a change: {error:#}", built.sample.name)),
            }
        }
    }
    print_table(&shop, built, &edit_times)?;
    ensure!(
        failures.is_empty(),
        "{} calls failed:\n  {}",
        failures.len(),
        failures.join("\n  ")
    );
    Ok(())
}

/// Prints the size and the times of each project.
fn print_table(shop: &Shop, built: &[Built], edit_times: &[Option<Duration>]) -> Result<()> {
    let listed: Value = serde_json::from_str(&shop.cleave(&["ls", "--json"])?)?;
    let start_time = |name: &str| {
        let mut handlers = listed.as_array()?.iter();
        let handler = handlers.find(|handler| handler["name"] == name)?;
        handler["figures"]["instance_start_p50_us"]
            .as_u64()
            .map(Duration::from_micros)
    };
    let text = |time: Option<Duration>| time.map_or_else(String::new, format_duration);
    println!(
        "\n{:<18}{:>12}{:>12}{:>12}{:>12}{:>12}",
        "PROJECT", "SIZE", "NEW", "BUILD", "START", "EDIT"
    );
    for (built, edit_time) in built.iter().zip(edit_times) {
        let name = built.sample.name;
        println!(
            "{name:<18}{:>12}{:>12}{:>12}{:>12}{:>12}",
            size(fs::metadata(built.component())?.len()),
            format_duration(built.total_time),
            format_duration(built.build_time),
            text(start_time(name)),
            text(*edit_time)
        );
    }
    Ok(())
}
