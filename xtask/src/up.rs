//! `cargo xtask up`: builds everything and starts the shop, also from a fresh clone.
//!
//! Prints the expected time and disk space first. Copies only new or changed components, and never overwrites a newer
//! file. Finally replaces its own process by `cleave up`, so Ctrl-C and signals reach the server directly.
//! Not here: `cleave up` itself. Its options are passed on after `--`.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

use crate::format::size;
use anyhow::{Context, Result};
use clap::Args;

use crate::embedded::{self, Part};
use crate::guests::{Guest, GuestKind};
use crate::progress::{Progress, format_duration, print_detail};
use crate::project::{Project, read, write_if_changed};
use crate::{build, command, server};

/// Options of `cargo xtask up`.
#[derive(Debug, Args)]
#[command(after_help = "\
Builds the server, copies the handlers' components to ./data/handlers and starts `cleave up` in
this terminal. Ctrl-C drains it; a second Ctrl-C kills it. Handlers and web UI come from
server/crates/embedded; they are compiled only if their sources have changed.

A component in ./data/handlers that is newer than the built one is not overwritten.

Examples:
  cargo xtask up
  cargo xtask up -- --placement apart
  cargo xtask up -- --data /tmp/shop --ui 127.0.0.1:9090 --ingress 127.0.0.1:9080")]
pub struct Options {
    /// Build and copy, but do not start
    #[arg(long)]
    pub no_start: bool,

    /// Options of `cleave up`
    #[arg(last = true, value_name = "OPTIONS OF CLEAVE UP")]
    pub passed_on: Vec<String>,
}

/// Size of the target directory after a first build, in bytes.
const DISK_BYTES: u64 = 6_000_000_000;

/// Default addresses of `cleave up`.
const SHOP_ADDRESS: &str = "127.0.0.1:8080";
const CLEAVE_ADDRESS: &str = "127.0.0.1:7070";

pub fn run(project: &Project, options: &Options) -> Result<()> {
    server::check_c_compiler()?;
    announce(project);
    let mut stale = embedded::stale(project)?;
    // The shop does not need them.
    stale.retain(|part| *part != Part::Labs);
    let ui = stale.contains(&Part::Ui);
    // Handlers, server, copies, and the stale parts.
    let mut steps = Progress::new(3 + usize::from(!stale.is_empty()) + usize::from(ui));
    let guests = if stale.is_empty() {
        steps.run("Unpack the handlers", || {
            embedded::unpack(project, Part::Shop, GuestKind::Handler)
        })?
    } else {
        let wasm_std = build::wasm_std(project, &mut steps)?;
        let guests = steps.run("Build the handlers", || {
            build::components(project, &wasm_std, Part::Shop, GuestKind::Handler, &stale)
        })?;
        if ui {
            build::web_ui(project, &wasm_std, &mut steps)?;
        }
        guests
    };
    build::product(project, &mut steps)?;
    let data = data_dir(project, &options.passed_on)?;
    let folder = data.join("handlers");
    steps.run("Copy the handlers", || copy(project, &guests, &folder))?;
    println!("\nBuilt in {}.", format_duration(steps.elapsed()));
    print_instructions(project, &data, options);
    if !options.no_start {
        start(project, &data, &options.passed_on)
    } else {
        Ok(())
    }
}

fn announce(project: &Project) {
    if project.binary_path().is_file() {
        println!("Building changed parts, then starting the shop.");
        return;
    }
    println!(
        "The first build takes about 15 minutes on 2 cores and {} GB in {}. Later builds take seconds.",
        DISK_BYTES / 1_000_000_000,
        project.relative(&project.target)
    );
    if let Some(free) = free_bytes(&project.root).filter(|free| *free < DISK_BYTES) {
        println!("Warning: only {} are free there.", size(free));
    }
}

/// Returns the free space on the disk of a folder, if `df` knows it.
pub fn free_bytes(folder: &Path) -> Option<u64> {
    let table = command::capture_stdout(command::program("df").args(["-Pk"]).arg(folder)).ok()?;
    available(&table)
}

/// Returns the fourth column of the last line of `df -Pk`, in bytes.
fn available(table: &str) -> Option<u64> {
    let kilobytes: u64 = table.lines().last()?.split_whitespace().nth(3)?.parse().ok()?;
    Some(kilobytes * 1024)
}

/// Returns the value of `--name value` or `--name=value` in the options that are passed on.
fn option_value<'a>(passed_on: &'a [String], name: &str) -> Option<&'a str> {
    let joined = passed_on
        .iter()
        .find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
    let separate = || {
        passed_on
            .iter()
            .position(|word| word == name)
            .and_then(|at| passed_on.get(at + 1))
            .map(String::as_str)
    };
    joined.or_else(separate)
}

fn data_dir(project: &Project, passed_on: &[String]) -> Result<PathBuf> {
    match option_value(passed_on, "--data") {
        Some(folder) => std::path::absolute(folder).context("resolve --data"),
        None => Ok(project.root.join("data")),
    }
}

/// Result of copying one component.
#[derive(Debug, PartialEq, Eq)]
enum CopyOutcome {
    New,
    Replaced,
    Same,
    /// The existing file differs and is newer than the built one, so the user put it there.
    Kept,
}

fn copy(project: &Project, guests: &[Guest], folder: &Path) -> Result<()> {
    let mut same = 0;
    for guest in guests.iter().filter(|guest| guest.kind == GuestKind::Handler) {
        let to = folder.join(format!("{}.wasm", guest.name));
        match copy_one(&guest.component, &to)? {
            CopyOutcome::New => print_detail(&format!("{}: new", guest.name)),
            CopyOutcome::Replaced => print_detail(&format!("{}: replaced by the new build", guest.name)),
            CopyOutcome::Same => same += 1,
            CopyOutcome::Kept => print_detail(&format!(
                "{}: kept, because {} is newer than the built one; delete it to use the built one",
                guest.name,
                project.relative(&to)
            )),
        }
    }
    if same > 0 {
        print_detail(&format!("{same} unchanged in {}", project.relative(folder)));
    }
    Ok(())
}

fn copy_one(from: &Path, to: &Path) -> Result<CopyOutcome> {
    let built = read(from)?;
    let outcome = match fs::read(to) {
        Err(_) => CopyOutcome::New,
        Ok(present) if present == built => CopyOutcome::Same,
        Ok(_) if fs::metadata(to)?.modified()? > fs::metadata(from)?.modified()? => CopyOutcome::Kept,
        Ok(_) => CopyOutcome::Replaced,
    };
    if matches!(outcome, CopyOutcome::New | CopyOutcome::Replaced) {
        write_if_changed(to, &built)?;
    }
    Ok(outcome)
}

fn print_instructions(project: &Project, data: &Path, options: &Options) {
    let shop = option_value(&options.passed_on, "--ingress").unwrap_or(SHOP_ADDRESS);
    let cleave = option_value(&options.passed_on, "--ui").unwrap_or(CLEAVE_ADDRESS);
    if options.no_start {
        println!(
            "To start it: {} up --data {}\n",
            project.binary_path().display(),
            data.display()
        );
    } else {
        println!("Starting; Ctrl-C stops it.\n");
    }
    let directory = match project.binary_path().parent() {
        Some(directory) if directory == project.root.join("target/release") => {
            "$PWD/target/release".to_owned()
        }
        Some(directory) => directory.display().to_string(),
        None => String::new(),
    };
    println!("  The shop            http://{shop}");
    println!("  Cleave              http://{cleave}");
    println!("  cleave on PATH      export PATH=\"{directory}:$PATH\"\n");
}

/// Replaces this process by `cleave up`. Returns only if that fails.
fn start(project: &Project, data: &Path, passed_on: &[String]) -> Result<()> {
    let mut cleave = std::process::Command::new(project.binary_path());
    cleave
        .current_dir(&project.root)
        .env_remove("LD_LIBRARY_PATH")
        .arg("up");
    if option_value(passed_on, "--data").is_none() {
        cleave.arg("--data").arg(data);
    }
    cleave.args(passed_on);
    Err(cleave.exec()).with_context(|| format!("start `{}`", command::command_line(&cleave)))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn options_are_read_in_both_spellings() {
        assert_eq!(
            option_value(&words("--ui 127.0.0.1:1 --data=/x"), "--data"),
            Some("/x")
        );
        assert_eq!(
            option_value(&words("--ui 127.0.0.1:1 --data=/x"), "--ui"),
            Some("127.0.0.1:1")
        );
        assert_eq!(option_value(&words("--database=/x"), "--data"), None);
        assert_eq!(option_value(&words("--data"), "--data"), None);
    }

    #[test]
    fn free_space_is_read_from_df() {
        let table = "Filesystem 1024-blocks Used Available Capacity Mounted on\n/dev/vda 100 40 60 40% /\n";
        assert_eq!(available(table), Some(60 * 1024));
        assert_eq!(available(""), None);
    }

    #[test]
    fn copies_components_unless_the_target_is_newer() {
        let folder = std::env::temp_dir().join(format!("xtask-copy-{}", std::process::id()));
        let from = folder.join("built.wasm");
        let to = folder.join("handlers/catalog.wasm");
        let set_age = |path: &Path, age: u64| {
            let time = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000 - age);
            fs::File::options()
                .write(true)
                .open(path)
                .unwrap()
                .set_modified(time)
                .unwrap();
        };
        write_if_changed(&from, b"one").unwrap();
        assert_eq!(copy_one(&from, &to).unwrap(), CopyOutcome::New);
        assert_eq!(copy_one(&from, &to).unwrap(), CopyOutcome::Same);

        write_if_changed(&from, b"two").unwrap();
        set_age(&from, 1);
        set_age(&to, 2);
        assert_eq!(copy_one(&from, &to).unwrap(), CopyOutcome::Replaced);
        assert_eq!(fs::read(&to).unwrap(), b"two");

        fs::write(&to, b"mine").unwrap();
        set_age(&from, 2);
        set_age(&to, 1);
        assert_eq!(copy_one(&from, &to).unwrap(), CopyOutcome::Kept);
        assert_eq!(fs::read(&to).unwrap(), b"mine");
        fs::remove_dir_all(&folder).unwrap();
    }
}
