//! The linters from npm: ESLint for JavaScript, Biome for TypeScript, CSS, HTML and JSON, and tsc for types.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use super::sources::{Kind, Sources};
use super::{Tools, skip, templates};
use crate::project::Project;
use crate::{command, install};

const PACKAGES: [&str; 9] = [
    "eslint@10.17.0",
    "@eslint/js@10.0.1",
    "globals@17.16.0",
    "@biomejs/biome@2.6.13",
    // For the templates.
    "typescript@7.1.2",
    "@bytecodealliance/jco-transpile@0.25.0",
    "hono@4.13.30",
    // For the tracer. Later versions of TypeScript do not find the types that its CommonJS modules export.
    "typescript-5@npm:typescript@5.9.3",
    "@types/node@22.20.8",
];

const NODE_MIN: u32 = 26;
const TRACER: &str = "server/tracers/node/";

pub(super) fn check(project: &Project, sources: &Sources) -> Result<()> {
    let folder = project.target.join("eslint");
    if let Err(error) = install(project, &folder) {
        return skip(
            "JavaScript, TypeScript, CSS, HTML and JSON",
            &format!("{error:#}"),
        );
    }
    let tools = Tools::beside(project, &folder.join("node_modules/.bin/eslint"));

    let mut eslint = tools.command("eslint");
    eslint.args(["--max-warnings=0", "--config"]);
    eslint.arg(copy_script(project, &folder, "eslint.config.mjs")?);
    command::run_on(&mut eslint, sources.paths(Kind::JavaScript))?;

    let mut biome = tools.command("biome");
    biome.args([
        "lint",
        "--error-on-warnings",
        "--config-path=xtask/lint/biome.json",
    ]);
    command::run_on(
        &mut biome,
        sources.paths(Kind::TypeScript).chain(sources.paths(Kind::Web)),
    )?;

    tracer_types(sources, &folder)?;
    template_types(project, sources, &folder)
}

fn install(project: &Project, folder: &Path) -> Result<()> {
    let version = command::capture_stdout(command::program("node").arg("--version"))?;
    let major = version.split(['v', '.']).find_map(|number| number.parse().ok());
    ensure!(
        major >= Some(NODE_MIN),
        "the linters need Node.js {NODE_MIN} or later"
    );

    let mut npm = command::program("npm");
    npm.args([
        "install",
        "--silent",
        "--no-audit",
        "--ignore-scripts",
        "--prefix",
    ]);
    install::once(project, &mut npm, folder, &PACKAGES)
}

/// Copies a script of `xtask/lint` into the folder of the packages, because it finds them only there.
fn copy_script(project: &Project, folder: &Path, name: &str) -> Result<PathBuf> {
    let copy = folder.join(name);
    fs::copy(project.root.join("xtask/lint").join(name), &copy).with_context(|| format!("copy {name}"))?;
    Ok(copy)
}

/// Checks the types in the comments of the tracer.
fn tracer_types(sources: &Sources, folder: &Path) -> Result<()> {
    let mut tsc = command::program(folder.join("node_modules/typescript-5/bin/tsc"));
    tsc.args(["--allowJs", "--checkJs", "--strict", "--noEmit", "--skipLibCheck"]);
    tsc.args(["--target", "es2023", "--lib", "es2023", "--module", "node16"]);
    tsc.args(["--types", "node", "--typeRoots"]);
    tsc.arg(folder.join("node_modules/@types"));

    let files = sources
        .of(Kind::JavaScript)
        .filter(|file| file.name.starts_with(TRACER));
    command::run_on(&mut tsc, files.map(|file| &file.path))
}

/// Checks each project in TypeScript with its own `tsconfig.json`.
fn template_types(project: &Project, sources: &Sources, folder: &Path) -> Result<()> {
    let projects = templates::write_projects(sources, "ts")?;
    symlink(
        folder.join("node_modules"),
        sources.scratch.join("ts/node_modules"),
    )
    .context("link the packages of the templates")?;

    let mut generate = command::program("node");
    generate.arg(copy_script(project, folder, "guest-types.mjs")?);
    generate.arg(templates::write_world(project, sources)?);
    command::run(generate.args(projects.iter().map(|project| project.join("types"))))?;

    for project in projects {
        let mut tsc = command::program(folder.join("node_modules/typescript/bin/tsc"));
        command::run(tsc.args(["--noEmit", "--project"]).arg(project))?;
    }
    Ok(())
}
