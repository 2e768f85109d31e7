//! `Sample`: a project of `cleave new` that is installed, tested and built as its README says.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::command;
use crate::project::Project;
use crate::wasm_std::WasmStd;

/// A project to build.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) name: &'static str,
    pub(super) language: &'static str,
    /// True for a web service, false for a handler with a function.
    pub(super) is_http: bool,
    /// True for a handler of WebSocket connections instead of a function.
    pub(super) is_websocket: bool,
    /// The value of `--import`.
    import: &'static str,
    /// Packages of npm or PyPI that the template does not have.
    packages: &'static [&'static str],
    /// Files that replace those of the template, with their paths.
    changes: &'static [(&'static str, &'static str)],
    /// True if `check.py` in [`APPLICATIONS_FOLDER`] uses it. It runs without the shop.
    pub(super) is_application: bool,
}

/// Applications with the needs of ordinary ones, and the scripts that add them and the examples of the manual
/// to a project, and use them.
pub(super) const APPLICATIONS_FOLDER: &str = "xtask/applications";

const SHOP_IMPORT: &str = "shop:catalog/catalog";

const fn sample(name: &'static str, language: &'static str, is_http: bool) -> Sample {
    Sample {
        name,
        language,
        is_http,
        is_websocket: false,
        import: SHOP_IMPORT,
        packages: &[],
        changes: &[],
        is_application: false,
    }
}

const fn websocket(name: &'static str, language: &'static str) -> Sample {
    Sample {
        is_websocket: true,
        ..sample(name, language, false)
    }
}

const fn application(template: Sample, import: &'static str, packages: &'static [&'static str]) -> Sample {
    Sample {
        import,
        packages,
        // The script checks that this is not in the component.
        changes: &[("src/.env", "KEY=a secret of the build\n")],
        is_application: true,
        ..template
    }
}

/// The frameworks Hono and Flask are in the templates. This one also calls a handler of the shop.
const ITTY_ROUTER: Sample = Sample {
    packages: &["itty-router@5"],
    changes: &[
        // The test of the template calls a function of Hono.
        (
            "test/app.test.js",
            "import test from \"node:test\";\n\ntest(\"needs a component\", () => {});\n",
        ),
        (
            "src/app.js",
            "import { AutoRouter, text } from \"itty-router\";\n\
             import { listProducts } from \"shop:catalog/catalog@0.1.0\";\n\n\
             export function createApp() {\n\
             \x20 return AutoRouter().get(\"/\", () => text(`Hello, ${listProducts().length} products!\\n`));\n\
             }\n",
        ),
    ],
    ..sample("itty-router", "js", true)
};

pub(super) static SAMPLES: [Sample; 23] = [
    sample("rust-function", "rust", false),
    sample("rust-service", "rust", true),
    sample("js-function", "js", false),
    sample("hono", "js", true),
    ITTY_ROUTER,
    application(sample("hono-files", "js", true), "cleave:state/store", &[]),
    application(sample("js-visits", "js", false), "cleave:state/store", &[]),
    sample("ts-function", "ts", false),
    sample("ts-service", "ts", true),
    sample("python-function", "python", false),
    sample("flask", "python", true),
    application(
        sample("python-visits", "python", false),
        "cleave:state/store",
        &[],
    ),
    application(
        sample("python-settings", "python", false),
        "wasi:clocks/monotonic-clock@0.3.0",
        &["./src/.library"],
    ),
    application(
        sample("flask-starlette", "python", true),
        "cleave:state/store",
        &[
            "starlette~=1.0",
            "python-multipart",
            "redis~=8.0",
            "requests~=2.0",
            "httpx",
            "uvicorn",
            "elasticsearch",
            "rq",
            "SQLAlchemy",
            "pg8000",
            "psycopg2-binary",
            "Pillow",
        ],
    ),
    application(
        sample("django-admin", "python", true),
        "cleave:state/store",
        &[
            "Django~=5.2.0",
            "tzdata",
            "django-pg8000",
            "'fastapi<0.116'",
            "'pydantic<2'",
            "httpx",
        ],
    ),
    websocket("rust-websocket", "rust"),
    websocket("js-websocket", "js"),
    websocket("ts-websocket", "ts"),
    websocket("python-websocket", "python"),
    sample("c-function", "c", false),
    sample("c-service", "c", true),
    sample("go-function", "go", false),
    sample("go-service", "go", true),
];

/// A sample that was built.
pub(super) struct Built {
    pub(super) sample: &'static Sample,
    pub(super) directory: PathBuf,
    /// Variables that the build needs.
    pub(super) environment: Vec<(String, String)>,
    /// Time of all steps from `cleave new` to the end of the build.
    pub(super) total_time: Duration,
    pub(super) build_time: Duration,
}

impl Built {
    /// Returns the path of the component.
    pub(super) fn component(&self) -> PathBuf {
        self.directory.join(format!("{}.wasm", self.sample.name))
    }
}

impl Sample {
    /// Creates, installs, tests and builds the project.
    pub(super) fn build(
        &'static self,
        project: &Project,
        folder: &Path,
        wasm_std: Option<&WasmStd>,
    ) -> Result<Built> {
        let directory = folder.join(self.name);
        if directory.exists() {
            fs::remove_dir_all(&directory).with_context(|| format!("remove {}", directory.display()))?;
        }
        fs::create_dir_all(folder)?;
        let created = Instant::now();
        let cleave = project.binary_path();
        let mut new = command::program(&cleave);
        new.current_dir(folder)
            .args(["new", self.name, "--lang", self.language]);
        new.args(["--import", self.import])
            .args(self.is_http.then_some("--http"))
            .args(self.is_websocket.then_some("--websocket"));
        command::capture_stdout(&mut new)?;
        let mut prepare = command::program("python3");
        prepare.arg(project.root.join(APPLICATIONS_FOLDER).join("prepare.py"));
        command::run(prepare.arg(&directory).arg(self.language))?;
        for (path, text) in self.changes {
            let path = directory.join(path);
            fs::write(&path, text).with_context(|| format!("change {}", path.display()))?;
        }
        let commands = readme_commands(&directory)?;
        // Only these install packages into the project. The others install tools for the whole machine, which is left
        // to its user.
        let installs_locally = matches!(self.language, "js" | "ts" | "python");
        let install = installs_locally.then(|| commands[0].clone());
        let installer = if self.language == "python" { ".venv/bin/pip" } else { "npm" };
        let more =
            (!self.packages.is_empty()).then(|| format!("{installer} install {}", self.packages.join(" ")));
        for line in install.into_iter().chain(more).chain([commands[1].clone()]) {
            let mut shell = command::program("sh");
            command::capture_stdout(shell.current_dir(&directory).args(["-c", &line]))?;
        }
        let environment = wasm_std.map_or_else(Vec::new, |wasm_std| environment(wasm_std, project));
        let mut dev = command::program(&cleave);
        dev.current_dir(&directory).args(["dev", "--once"]);
        dev.envs(environment.iter().cloned());
        let began = Instant::now();
        command::run(&mut dev)?;
        Ok(Built {
            sample: self,
            directory,
            environment,
            total_time: created.elapsed(),
            build_time: began.elapsed(),
        })
    }

    /// Returns the path of the file with the greeting, relative to the project.
    pub(super) fn greeting_file(&self) -> String {
        match (self.language, self.is_http) {
            ("rust", _) => "src/lib.rs".to_owned(),
            ("python", false) => "src/greeting.py".to_owned(),
            ("python", true) => "src/service.py".to_owned(),
            ("c", true) => "src/service.c".to_owned(),
            ("go", false) => "greeting/greeting.go".to_owned(),
            ("go", true) => "service/service.go".to_owned(),
            (extension, false) => format!("src/greeting.{extension}"),
            (extension, true) => format!("src/app.{extension}"),
        }
    }
}

/// Returns the variables with which cargo finds the WebAssembly standard library. Projects have their own target
/// directory.
pub(super) fn environment(wasm_std: &WasmStd, project: &Project) -> Vec<(String, String)> {
    let cargo = wasm_std.cargo(project);
    let variables = cargo.get_envs().filter_map(|(name, value)| {
        let value = value?.to_string_lossy().into_owned();
        Some((name.to_string_lossy().into_owned(), value))
    });
    variables.filter(|(name, _)| name != "CARGO_TARGET_DIR").collect()
}

/// Returns the three commands of a project's README.
fn readme_commands(directory: &Path) -> Result<Vec<String>> {
    let readme = fs::read_to_string(directory.join("README.md")).context("read the README of the project")?;
    let commands: Vec<_> = readme
        .split("```")
        .nth(1)
        .unwrap_or_default()
        .lines()
        .skip(1)
        .map(str::to_owned)
        .collect();
    ensure!(
        commands.len() == 3,
        "the README must have three commands: {commands:?}"
    );
    Ok(commands)
}
