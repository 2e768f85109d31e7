//! `Shop`: the demo shop, which runs the built samples beside its own handlers.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use super::dev_command::DevCommand;
use super::sample::{Built, Sample};
use crate::command::{self, ChildGuard};
use crate::project::Project;

/// Timeout of one HTTP request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum time until all components are compiled.
const READY_TIMEOUT: Duration = Duration::from_secs(600);
/// Time between two requests for the state of the node.
const READY_POLL: Duration = Duration::from_secs(1);

/// The running demo shop.
pub(super) struct Shop {
    _process: ChildGuard,
    binary: PathBuf,
    /// Addresses of the ingress and of the API, as `HOST:PORT`.
    ingress: String,
    api: String,
}

impl Shop {
    /// Starts the shop with the handlers in `data`, and waits for its addresses.
    pub(super) fn start(project: &Project, data: &Path) -> Result<Self> {
        let binary = project.binary_path();
        let mut command = command::program(&binary);
        command.args([
            "demo",
            "--no-open",
            "--ui",
            "127.0.0.1:0",
            "--ingress",
            "127.0.0.1:0",
            "--data",
        ]);
        let mut process = ChildGuard::start(command.arg(data).stdout(Stdio::piped()))?;
        let output = BufReader::new(process.0.stdout.take().context("read the output of the shop")?);
        let mut shop = Self {
            _process: process,
            binary,
            ingress: String::new(),
            api: String::new(),
        };
        for line in output.lines() {
            let line = line?;
            let Some((label, address)) = line.split_once("http://") else {
                continue;
            };
            match label.trim() {
                "The shop" => shop.ingress = address.to_owned(),
                "Cleave" => {
                    shop.api = address.to_owned();
                    return Ok(shop);
                }
                _ => {}
            }
        }
        bail!("the shop did not start")
    }

    /// Runs a command of `cleave` for this node. Returns what it prints.
    pub(super) fn cleave(&self, arguments: &[&str]) -> Result<String> {
        let mut command = command::program(&self.binary);
        let server = format!("http://{}", self.api);
        command::capture_stdout(command.args(arguments).args(["--server", &server]))
    }

    /// Waits until every component serves or is rejected. Large ones are compiled after the start.
    pub(super) fn wait_until_ready(&self) -> Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        while !get(&self.api, "/readyz")?.starts_with("HTTP/1.1 200") {
            ensure!(
                Instant::now() < deadline,
                "the components did not load within {} s",
                READY_TIMEOUT.as_secs()
            );
            std::thread::sleep(READY_POLL);
        }
        Ok(())
    }

    /// Changes the greeting of a sample. Returns the time until the new version serves.
    pub(super) fn measure_edit(&self, built: &Built) -> Result<Duration> {
        let server = format!("http://{}", self.api);
        let dev = DevCommand::start(
            &self.binary,
            &built.directory,
            &["--server", &server],
            &built.environment,
        )?;
        dev.measure_edit(&built.directory.join(built.sample.greeting_file()))
    }

    /// Calls a sample. Fails unless it greets.
    pub(super) fn call(&self, sample: &Sample) -> Result<()> {
        let name = sample.name;
        let answer = if sample.is_http {
            get(&self.ingress, &format!("/~{name}/?name=Ada"))?
        } else if sample.is_websocket {
            greeting_over_websocket(&self.ingress, name)?
        } else {
            self.cleave(&["call", &format!("local:{name}/greeter"), "greet", "[\"Ada\"]"])?
        };
        ensure!(answer.contains("Hello"), "unexpected answer: {answer}");

        // Go's garbage collector must not start while the host allocates an argument.
        if name == "go-function" {
            let arguments = format!("[\"{}\"]", "a".repeat(60_000));
            for _ in 0..100 {
                self.cleave(&["call", "local:go-function/greeter", "greet", &arguments])?;
            }
        }
        Ok(())
    }
}

/// Sends a `GET` request and returns the response with its headers.
pub(super) fn get(address: &str, path: &str) -> Result<String> {
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    write!(
        connection,
        "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n"
    )?;
    let mut response = Vec::new();
    connection.read_to_end(&mut response)?;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

/// Opens a WebSocket connection and sends a name. Returns all that arrives up to the end of a greeting.
fn greeting_over_websocket(address: &str, handler: &str) -> Result<String> {
    let mut connection = TcpStream::connect(address)?;
    connection.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    write!(
        connection,
        "GET /~{handler}/ HTTP/1.1\r\nHost: {address}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    )?;
    // A text frame whose mask is zero.
    connection.write_all(b"\x81\x83\0\0\0\0Ada")?;
    let mut received = Vec::new();
    BufReader::new(connection).read_until(b'!', &mut received)?;
    Ok(String::from_utf8_lossy(&received).into_owned())
}
