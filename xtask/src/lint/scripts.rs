//! Checks the Python and JavaScript of the tracers, the templates, their test applications and the example `notes`.
//!
//! The tools have fixed versions, because each new one has new rules. They are installed below the target directory.
//! Their settings are in `xtask/lint`.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use crate::command;
use crate::progress::print_detail;
use crate::project::Project;
use crate::python_tool::PythonTool;

const FOLDERS: [&str; 4] = [
    "examples/notes",
    "server/templates",
    "server/tracers",
    "xtask/applications",
];
/// Has only Python, and ESLint refuses a folder without its files.
const PYTHON_FIXTURES: &str = "server/tests/manual";
const PYTHON_TRACER: &str = "server/tracers/python";
/// The routes of `cleave new --app`, which need no generated types.
const PYTHON_APP: &str = "server/templates/python/app/web/src/service.py";
const NODE_TRACER: &str = "server/tracers/node";

/// mypy needs the types of Flask, and those that `componentize-py` generates from WIT.
const PYTHON_TOOLS: PythonTool = PythonTool {
    program: "mypy",
    package: "mypy==2.5.0 ruff==0.17.8 componentize-py==0.25.1 Flask==3.1.3",
};

/// Handlers of the example in Python. They link to the files of the templates.
const PYTHON_HANDLERS: [&str; 2] = ["accounts", "render"];

const ESLINT: [&str; 3] = ["eslint@10.17.0", "@eslint/js@10.0.1", "globals@17.15.1"];
/// Checks the types in the comments of the tracer.
const TYPESCRIPT: [&str; 2] = ["typescript@5.9.3", "@types/node@22.20.8"];
const NODE_MIN: [u32; 2] = [20, 19];
const ESLINT_CONFIG: &str = "eslint.config.mjs";

pub(super) fn python(project: &Project) -> Result<()> {
    let mypy = match PYTHON_TOOLS.find_installed(project) {
        Ok(program) => program,
        Err(error) => return super::skip("Python", &format!("{error:#}")),
    };
    let tool = |name: &str| {
        let mut command = command::program(mypy.with_file_name(name));
        command.current_dir(&project.root);
        command
    };
    let mut ruff = tool("ruff");
    ruff.args([
        "check",
        "--quiet",
        "--no-cache",
        "--config",
        "xtask/lint/ruff.toml",
    ]);
    command::run(ruff.args(FOLDERS).arg(PYTHON_FIXTURES))?;
    let mut tracer = tool("mypy");
    tracer.args(["--config-file", "xtask/lint/mypy.ini", "--cache-dir"]);
    tracer.arg(project.target.join("python-types/tracer"));
    command::run(tracer.args([PYTHON_TRACER, PYTHON_APP]))?;
    for handler in PYTHON_HANDLERS {
        let folder = Path::new("examples/notes").join(handler);
        let generated = project.target.join("python-types").join(handler);
        let bindings = generated.join("bindings");
        if bindings.exists() {
            fs::remove_dir_all(&bindings).with_context(|| format!("remove {}", bindings.display()))?;
        }
        let mut generate = tool("componentize-py");
        generate.args(["--quiet", "--wit-path", "handlers/wit"]);
        generate.args(["--wit-path", "server/templates/deps/spin-sqlite", "--wit-path"]);
        generate.arg(folder.join("wit/world.wit"));
        generate.args(["--world", &format!("local:{handler}/handler")]);
        generate.args(["--import-interface-name", "wasi:http/types@0.2.12=http_types"]);
        command::run(generate.arg("bindings").arg(&bindings))?;
        let mut mypy = tool("mypy");
        mypy.env("MYPYPATH", &bindings);
        mypy.args(["--config-file", "xtask/lint/mypy.ini", "--cache-dir"]);
        command::run(mypy.arg(generated.join("cache")).arg(folder.join("src")))?;
    }
    Ok(())
}

pub(super) fn javascript(project: &Project) -> Result<()> {
    let Some(npm) = command::on_path("npm") else {
        return super::skip("JavaScript", "there is no npm");
    };
    let version = command::capture_stdout(command::program("node").arg("--version")).unwrap_or_default();
    let numbers: Vec<u32> = version.split(['v', '.']).flat_map(str::parse).collect();
    if numbers[..] < NODE_MIN[..] {
        let [major, minor] = NODE_MIN;
        return super::skip(
            "JavaScript",
            &format!("ESLint needs Node.js {major}.{minor} or later"),
        );
    }
    let folder = project.target.join("eslint");
    let eslint = folder.join("node_modules/.bin/eslint");
    let tsc = eslint.with_file_name("tsc");
    if !eslint.is_file() || !tsc.is_file() {
        print_detail(&format!(
            "installing {} from npm into {}",
            ESLINT[0],
            project.relative(&folder)
        ));
        let mut install = command::program(npm);
        install.args([
            "install",
            "--silent",
            "--no-audit",
            "--ignore-scripts",
            "--prefix",
        ]);
        if let Err(error) = command::run(install.arg(&folder).args(ESLINT).args(TYPESCRIPT)) {
            return super::skip("JavaScript", &format!("{error:#}"));
        }
    }
    // The settings import packages, which are found only beside them.
    let config = folder.join(ESLINT_CONFIG);
    fs::copy(project.root.join("xtask/lint").join(ESLINT_CONFIG), &config)
        .context("copy the settings of ESLint")?;
    let mut eslint = command::program(eslint);
    eslint.current_dir(&project.root).arg("--config").arg(config);
    command::run(eslint.args(FOLDERS))?;
    let mut tsc = command::program(tsc);
    tsc.args(["--allowJs", "--checkJs", "--strict", "--noEmit", "--skipLibCheck"]);
    tsc.args(["--target", "es2023", "--lib", "es2023", "--module", "node16"]);
    tsc.args(["--types", "node", "--typeRoots"]);
    tsc.arg(folder.join("node_modules/@types"));
    for file in fs::read_dir(project.root.join(NODE_TRACER)).context("list the tracer for Node.js")? {
        let path = file?.path();
        if path
            .extension()
            .is_some_and(|ending| ending == "cjs" || ending == "mjs")
        {
            tsc.arg(path);
        }
    }
    command::run(&mut tsc)
}
