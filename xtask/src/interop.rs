//! `cargo xtask interop`: tests Cleave against third-party clients.
//!
//! Installs each set of clients from PyPI into a virtual environment below the target directory.

use std::path::Path;

use anyhow::{Context, Result};

use crate::progress::print_detail;
use crate::project::Project;
use crate::python_tool::PythonTool;
use crate::{command, server};

/// Details for `cargo xtask interop --help`.
pub const HELP: &str = "\
Installs clients from PyPI below target.

OpenTelemetry's SDK sends spans to two servers on free ports, over HTTP and gRPC. They are read back through
the APIs of Cleave, Jaeger and Tempo, through /metrics, and from the second server, to which the first
one exports them. That of the Model Context Protocol uses every tool of `cleave mcp`. grpcio,
schemathesis and a client that is generated from the OpenAPI document call the shop's public functions.

Shops in Django, FastAPI and Express really run with and without a split (xtask/applications/splits). The measured
change of p50 is compared with `cleave record --split`, and with the ranges of `cleave predict`.
This needs npm and an idle machine.";

/// Only the major versions of the packages are fixed, so that new releases are tested early.
const OPENTELEMETRY: PythonTool = PythonTool {
    program: "opentelemetry",
    package: "opentelemetry-sdk>=1.30 opentelemetry-exporter-otlp-proto-http>=1.30 \
              opentelemetry-exporter-otlp-proto-grpc>=1.30 prometheus_client>=0.20",
};

const MCP: PythonTool = PythonTool {
    program: "mcp",
    package: "mcp>=2,<3",
};

const API_CLIENTS: PythonTool = PythonTool {
    program: "schemathesis",
    package: "schemathesis>=4,<5 openapi-python-client grpcio-tools>=1.60 grpcio-status grpcio-health-checking",
};

/// The frameworks of the shops.
const SHOPS: PythonTool = PythonTool {
    program: "splits",
    package: "--requirement xtask/applications/splits/requirements.txt",
};

pub fn run(project: &Project) -> Result<()> {
    server::build(project, &[])?;
    let data = project
        .target
        .join(format!("interop/data-{}", std::process::id()));
    let clients = [
        (OPENTELEMETRY, "sdk.py"),
        (MCP, "mcp_client.py"),
        (API_CLIENTS, "public_functions.py"),
    ];
    let outcome = clients
        .into_iter()
        .try_for_each(|(sdk, script)| {
            let installed = sdk.find_installed(project)?;
            print_detail(&format!("running {script}"));
            let mut python = command::program(installed.with_file_name("python"));
            python.arg(project.root.join("server/tests/interop").join(script));
            command::run(python.arg(project.binary_path()).arg(&data))
        })
        .and_then(|()| validate_predictions(project, &data));
    // A failure to remove the data does not matter, because the output has the result.
    let _ = std::fs::remove_dir_all(&data);
    outcome
}

/// Compares rehearsals and estimates with real splits and merges, and prints the errors.
fn validate_predictions(project: &Project, data: &Path) -> Result<()> {
    let python = SHOPS.find_installed(project)?.with_file_name("python");
    let applications = project.root.join("xtask/applications/splits");
    let packages = project.target.join("splits");
    std::fs::copy(applications.join("package.json"), packages.join("package.json"))
        .context("copy package.json")?;
    let mut npm = command::program("npm");
    command::run(npm.current_dir(&packages).args([
        "install",
        "--loglevel=error",
        "--no-audit",
        "--ignore-scripts",
    ]))?;

    print_detail("splitting and merging the shops");
    let mut measure = command::program(&python);
    measure.env("NODE_PATH", packages.join("node_modules"));
    measure.arg("-B").arg(applications.join("measure.py"));
    command::run(measure.arg(project.binary_path()).arg(data.join("splits")))
}
