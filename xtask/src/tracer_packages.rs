//! Installs the real frameworks, drivers, queues and test runners with which the tracers of `cleave record` are tested.
//!
//! | below `target/tracer-packages` | content |
//! |---|---|
//! | `runtimes` | a recent Node.js and Python, in which the tracers use other mechanisms than in those of Debian 12 |
//! | `venv` | `server/tracers/tests/requirements.txt`, for the system's Python |
//! | `node_modules` | `server/tracers/tests/package.json`, for the recent Node.js |

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::command;
use crate::progress::print_detail;
use crate::project::{Project, empty_folder};

/// The need of the programs and headers for the installation.
pub const TOOLS: &str = "tracer-tools";
/// From conda-forge.
const RUNTIMES: [&str; 2] = ["nodejs=26", "python=3.14"];

/// Returns the folder. Does nothing if it has these versions.
pub fn install(project: &Project) -> Result<PathBuf> {
    let folder = project.target.join("tracer-packages");
    let tests = project.root.join("server/tracers/tests");
    let requirements = tests.join("requirements.txt");
    let manifest = fs::read_to_string(tests.join("package.json"))?;

    let wanted = [
        &RUNTIMES.join(" "),
        &manifest,
        &fs::read_to_string(&requirements)?,
    ]
    .map(String::as_str)
    .join("\n");
    let stamp = folder.join("installed.txt");
    if fs::read_to_string(&stamp).is_ok_and(|installed| installed == wanted) {
        return Ok(folder);
    }

    print_detail(&format!(
        "installing from conda-forge, PyPI and npm into {}",
        project.relative(&folder)
    ));
    empty_folder(&folder)?;
    fs::write(folder.join("package.json"), manifest)?;
    std::thread::scope(|scope| {
        let python = scope.spawn(|| install_for_python(&folder, &requirements));
        install_runtimes(&folder)?;
        install_for_node(&folder)?;
        python.join().ok().context("the installation panicked")?
    })?;

    fs::write(stamp, wanted)?;
    Ok(folder)
}

fn install_runtimes(folder: &Path) -> Result<()> {
    let mut create = command::program("micromamba");
    create.args([
        "create",
        "--quiet",
        "--yes",
        "--channel",
        "conda-forge",
        "--prefix",
    ]);
    command::run(create.arg(folder.join("runtimes")).args(RUNTIMES))
}

fn install_for_python(folder: &Path, requirements: &Path) -> Result<()> {
    command::run(
        command::program("python3")
            .args(["-m", "venv"])
            .arg(folder.join("venv")),
    )?;

    let mut pip = command::program(folder.join("venv/bin/python"));
    pip.args([
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "--no-compile",
    ]);
    command::run(pip.arg("--requirement").arg(requirements))
}

fn install_for_node(folder: &Path) -> Result<()> {
    let runtimes = folder.join("runtimes");
    let path = command::path_with(runtimes.join("bin"))?;

    let mut npm = command::program(runtimes.join("bin/npm"));
    npm.args([
        "install",
        "--loglevel=error",
        "--no-audit",
        "--no-fund",
        "--ignore-scripts",
    ]);
    command::run(npm.current_dir(folder).env("PATH", &path))?;

    // The script of `sqlite3` would download a binary from outside of the registry.
    let mut build = command::program(folder.join("node_modules/.bin/node-gyp"));
    build
        .args(["rebuild", "--loglevel=error", "--sqlite=/usr", "--nodedir"])
        .arg(&runtimes);
    build
        .current_dir(folder.join("node_modules/sqlite3"))
        .env("PATH", &path);
    build
        .env("CXXFLAGS", "-O0 -w")
        .env("CPLUS_INCLUDE_PATH", runtimes.join("include"));
    command::capture_stdout(&mut build).map(drop)
}
