//! `Server`: a node or a native server in its own directory, and the CPU time that requests cost it.

use std::cell::Cell;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::{Side, native};
use crate::process::Process;
use crate::request::Request;

pub const API: &str = "Cleave";
pub const INGRESS: &str = "ingress";
/// Length of one measurement.
pub const PERIOD: Duration = Duration::from_millis(100);
/// Timeout of anything that is awaited. It takes far less.
pub const WATCHDOG: Duration = Duration::from_secs(60);
/// Time after a measurement in which postponed work still counts.
const AFTERMATH: Duration = Duration::from_millis(30);
const POLL: Duration = Duration::from_millis(100);

/// Requests of one measurement. It ends at the first of its limits, but not before each sender has had a response.
#[derive(Clone, Copy)]
pub struct Load {
    pub in_flight: usize,
    pub requests_max: usize,
    pub duration: Duration,
}

pub const STEADY: Load = Load {
    in_flight: 8,
    requests_max: usize::MAX,
    duration: PERIOD,
};
pub const SERIAL: Load = Load {
    in_flight: 1,
    ..STEADY
};

pub struct Server<'a> {
    pub process: Process,
    executor: &'a Runtime,
    is_native: bool,
    /// Number of requests of all measurements so far.
    sent: Cell<usize>,
    _directory: TempDir,
}

impl<'a> Server<'a> {
    /// Starts a node after `prepare` has filled its directory. Returns when its handlers serve.
    pub fn node(executor: &'a Runtime, prepare: impl FnOnce(&Path)) -> Self {
        let directory = tempfile::tempdir().expect("a directory for home");
        prepare(directory.path());

        let process = Process::cleave(directory.path(), &[API, INGRESS]);
        process.place("together");
        Self {
            process,
            executor,
            is_native: false,
            sent: Cell::new(0),
            _directory: directory,
        }
    }

    /// Starts one of the servers of [`native`]. The script fills its database.
    pub fn native(executor: &'a Runtime, kind: &str, script: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory for the server");
        let mut command = Command::new(std::env::current_exe().expect("the path of this program"));
        command
            .args([native::SERVER, kind, script])
            .current_dir(directory.path());

        let process = Process::native(&mut command, INGRESS);
        Self {
            process,
            executor,
            is_native: true,
            sent: Cell::new(0),
            _directory: directory,
        }
    }

    /// Returns the URL of the listener that has this path.
    pub fn url(&self, path: &str) -> &str {
        let is_api = !self.is_native && path.starts_with("/api/");
        self.process.url(if is_api { API } else { INGRESS })
    }

    pub fn send(&self, request: &Request) -> Bytes {
        self.executor
            .block_on(request.send(&request.client(), self.url(&request.path)))
    }

    pub fn fetch(&self, path: &str) -> serde_json::Value {
        serde_json::from_slice(&self.send(&Request::get(path))).expect("the response is JSON")
    }

    /// Sends a load, and returns the number of its steps. `step` returns the requests of the step with a number, which
    /// counts on from the last load.
    pub fn repeat(&self, load: Load, step: impl Fn(usize) -> Vec<Request>) -> usize {
        let first = self.sent.get();
        let client = step(first)[0].client();
        let end = Instant::now() + load.duration;

        let senders = (0..load.in_flight).map(|_| async {
            while self.sent.get() - first < load.requests_max {
                for request in step(self.sent.replace(self.sent.get() + 1)) {
                    request.send(&client, self.url(&request.path)).await;
                }
                if Instant::now() >= end {
                    break;
                }
            }
        });
        self.executor.block_on(join_all(senders));
        self.sent.get() - first
    }

    /// Returns the CPU time per unit of some work, which returns its number of units.
    pub fn cpu_us(&self, work: impl FnOnce() -> usize) -> f64 {
        let before_ns = self.process.total_cpu_ns();
        let units = work();
        std::thread::sleep(AFTERMATH);
        (self.process.total_cpu_ns() - before_ns) / 1e3 / units as f64
    }

    /// Returns the CPU time per step of a load.
    pub fn step_us(&self, load: Load, step: impl Fn(usize) -> Vec<Request>) -> f64 {
        self.cpu_us(|| self.repeat(load, step))
    }
}

/// A node and a native server for each input.
pub struct Servers<'a> {
    pub nodes: [Server<'a>; 2],
    pub natives: [Server<'a>; 2],
}

impl<'a> Servers<'a> {
    pub fn of(&self, side: Side) -> &Server<'a> {
        if side.is_baseline {
            &self.natives[side.input]
        } else {
            &self.nodes[side.input]
        }
    }
}

pub fn wait_until(what: &str, is_done: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_done() {
        assert!(began.elapsed() < WATCHDOG, "waited in vain until {what}");
        std::thread::sleep(POLL);
    }
}
