//! The linters from conda-forge: for shell scripts, workflows, Lua, Go, C and Makefiles.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

use super::sources::{Kind, Sources};
use super::{Tools, skip};
use crate::project::{Project, write_if_changed};
use crate::{command, install};

const PACKAGES: [&str; 6] = [
    "actionlint=1.7.12",
    "cppcheck=2.20.1",
    "gofumpt=0.10.0",
    "make=4.4.1",
    "selene=0.29.0",
    "shellcheck=0.11.0",
];

/// The folder whose `script.rs` lists the files of each script for Redis.
const REDIS: &str = "server/crates/queue-engines/src/redis";

pub(super) fn check(project: &Project, sources: &Sources) -> Result<()> {
    let folder = project.target.join("linters");
    if let Err(error) = install::from_conda(project, &folder, &PACKAGES) {
        return skip(
            "shell, workflows, Lua, Go, C and Makefiles",
            &format!("{error:#}"),
        );
    }
    let shellcheck = folder.join("bin/shellcheck");
    let tools = Tools::beside(project, &shellcheck);

    command::run_on(&mut tools.command("shellcheck"), sources.paths(Kind::Shell))?;

    let workflows = sources
        .of(Kind::Yaml)
        .filter(|file| file.name.starts_with(".github/workflows/"));
    let mut actionlint = tools.command("actionlint");
    actionlint.arg("-shellcheck").arg(shellcheck);
    command::run_on(&mut actionlint, workflows.map(|file| &file.path))?;

    let mut selene = tools.command("selene");
    selene
        .current_dir(project.root.join("xtask/lint"))
        .arg("--no-summary");
    command::run_on(&mut selene, lua_scripts(project, sources)?)?;

    let mut cppcheck = tools.command("cppcheck");
    cppcheck.args([
        "--quiet",
        "--error-exitcode=1",
        "--enable=warning,portability,performance",
    ]);
    command::run_on(&mut cppcheck, sources.paths(Kind::C))?;

    command::run_on(tools.command("gofumpt").arg("-d"), sources.paths(Kind::Go))?;

    // With an empty target, make only parses the file.
    for path in sources.paths(Kind::Makefile) {
        command::capture_stdout(
            tools
                .command("make")
                .args(["--eval=parse:", "parse", "--file"])
                .arg(path),
        )?;
    }
    Ok(())
}

/// Returns the Lua files. A script for Redis is written with the shared files before it, as the server sends it.
fn lua_scripts(project: &Project, sources: &Sources) -> Result<Vec<PathBuf>> {
    let folder = project.root.join(REDIS);
    let table = fs::read_to_string(folder.join("script.rs")).context("read the list of Lua scripts")?;
    let mut texts = BTreeMap::new();
    for source in sources.of(Kind::Lua) {
        texts.insert(source.path.clone(), source.text()?);
    }

    let mut scripts = Vec::new();
    let mut unused: Vec<PathBuf> = texts.keys().cloned().collect();
    for parts in table.lines().filter_map(script_parts) {
        let mut text = String::new();
        for part in &parts {
            let path = folder.join(part);
            text += texts.get(&path).with_context(|| format!("find {part}"))?;
            unused.retain(|other| *other != path);
        }

        let script = sources.scratch.join(parts.last().context("a script has a file")?);
        write_if_changed(&script, text.as_bytes())?;
        scripts.push(script);
    }
    Ok([scripts, unused].concat())
}

/// Returns the files of a line such as `SCAN = [QUEUE, SELECT], "lua/scan.lua";`.
fn script_parts(line: &str) -> Option<Vec<String>> {
    let (shared, own) = line.split_once(" = [")?.1.split_once("], \"")?;
    let shared = shared
        .split_terminator(", ")
        .map(|name| format!("lua/{}.lua", name.to_lowercase()));
    Some(shared.chain([own.strip_suffix("\";")?.to_owned()]).collect())
}
