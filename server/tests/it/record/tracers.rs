//! Runs the tests of the tracers, which are in `server/tracers/tests`, in their own languages.

use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cleave_queue_engines::conformance::servers;
use tempfile::TempDir;

use super::project;
use crate::support::{Slot, wait_for};

/// Returns a path below what `cargo xtask test` has installed.
pub(super) fn installed(path: &str) -> PathBuf {
    Path::new(&std::env::var_os("CLEAVE_TRACER_PACKAGES").expect("the need `tracer-packages`")).join(path)
}

/// Runs a file within `cleave record`, which serves the probes. It sets up the tracers for its programs itself, and
/// limits the time of each.
fn run(interpreter: &Path, file: &str, ports: &[(&str, u16)]) {
    let _slot = Slot::take();
    let folder = project(&[("package.json", "{}")]);
    let output = Command::new(env!("CARGO_BIN_EXE_cleave"))
        .args([
            "record",
            "--",
            "env",
            "NODE_OPTIONS=",
            "PYTHONPATH=",
            "PYTHONDONTWRITEBYTECODE=1",
        ])
        .arg(interpreter)
        .arg(
            Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("tracers/tests")
                .join(file),
        )
        .envs(ports.iter().map(|(name, port)| (name, port.to_string())))
        .current_dir(&folder)
        .output()
        .expect("the command starts");

    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

fn run_with_servers(interpreter: &Path, file: &str) {
    let postgres = servers::postgres(&[]);
    let redis = servers::redis(&[]);
    let mariadb = MariaDb::start();
    let ports = [
        ("POSTGRES_PORT", postgres.port()),
        ("REDIS_PORT", redis.port()),
        ("MARIADB_PORT", mariadb.port),
    ];
    run(interpreter, file, &ports);
}

/// An empty server on loopback, without users.
struct MariaDb {
    process: Child,
    port: u16,
    _folder: TempDir,
}

impl MariaDb {
    fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let address = TcpListener::bind("127.0.0.1:0")
            .and_then(|free| free.local_addr())
            .expect("a port");
        let process = Command::new("mariadbd")
            .args([
                "--no-defaults",
                "--skip-grant-tables",
                "--bind-address=127.0.0.1",
                "--socket=socket",
            ])
            .args(rustix::process::getuid().is_root().then_some("--user=root"))
            .arg(format!("--port={}", address.port()))
            .arg(format!("--datadir={}", folder.path().display()))
            .env("PATH", std::env::var("PATH").unwrap_or_default() + ":/usr/sbin")
            .stderr(Stdio::null())
            .spawn()
            .expect("MariaDB starts");
        let server = Self {
            process,
            port: address.port(),
            _folder: folder,
        };

        wait_for("MariaDB", || {
            TcpStream::connect(address).map_err(|error| error.to_string())
        });
        server
    }
}

impl Drop for MariaDb {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
#[ignore = "needs python3"]
fn python_of_the_system_is_traced() {
    run(Path::new("python3"), "test_python.py", &[]);
}

#[test]
#[ignore = "needs tracer-packages"]
fn recent_python_is_traced() {
    run(&installed("runtimes/bin/python3"), "test_python.py", &[]);
}

#[test]
#[ignore = "needs tracer-packages, postgres, redis, mariadb"]
fn packages_of_python_are_traced() {
    run_with_servers(&installed("venv/bin/python"), "test_python_packages.py");
}

#[test]
#[ignore = "needs node"]
fn node_of_the_system_is_traced() {
    run(Path::new("node"), "node.test.cjs", &[]);
}

#[test]
#[ignore = "needs tracer-packages"]
fn recent_node_is_traced() {
    run(&installed("runtimes/bin/node"), "node.test.cjs", &[]);
}

#[test]
#[ignore = "needs tracer-packages, postgres, redis, mariadb"]
fn packages_of_node_are_traced() {
    run_with_servers(&installed("runtimes/bin/node"), "node-packages.test.cjs");
}
