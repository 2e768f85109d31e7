//! `Hosts`: starts Cleave and `wasmtime serve` with the same file, and the same rules for its instances.
//!
//! Each has a disk cache that is empty at first, and that later starts of the same `Hosts` use.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::LISTENER;
use super::client::wait_for_answer;
use super::components::{Component, Instances};
use crate::process::{BACKTRACE_VARIABLE, Process};

/// The best settings of Wasmtime for all files. Without the long timeout, it would drop its instances while Cleave has
/// its turn.
const OPTIONS: &str = "-S cli -O pooling-allocator=y,pooling-table-keep-resident=1048576,\
    pooling-async-stack-keep-resident=65536 --idle-instance-timeout 600s";
/// Two ways to reset the memory of an instance: only the pages that a request has written, or the first 16 MiB. For a new
/// instance of an interpreter, either can be faster.
const SCAN_OPTIONS: &str = "-O pooling-pagemap-scan=y,pooling-memory-keep-resident=67108864";
const COPY_OPTIONS: &str = "-O pooling-pagemap-scan=n,pooling-memory-keep-resident=16777216";
/// Inlining speeds up calls between modules, but it would delay the first answer of an interpreter.
const RUST_OPTIONS: &str = "-C inlining=y";
const NEW_OPTIONS: &str = "--max-instance-reuse-count 1 --max-instance-concurrent-reuse-count 1";
const POOLED_OPTIONS: &str = "--max-instance-reuse-count 1000000000 --max-instance-concurrent-reuse-count 1";
/// 64 is the default of `instance_calls`.
const SHARED_OPTIONS: &str = "--max-instance-reuse-count 1000000000 --max-instance-concurrent-reuse-count 64";

/// How long a request may wait and run in Cleave. Wasmtime sheds no load, so Cleave must answer every request too.
const PATIENCE: &str = "60s";

/// A server that needs less than this share of a core for this long has finished its start.
const IDLE_SHARE: f64 = 0.05;
const IDLE_PERIOD: Duration = Duration::from_millis(250);
const IDLE_WAIT_MAX: Duration = Duration::from_secs(120);

/// A server that has answered.
pub struct Started {
    pub server: Process,
    /// Time from the start of the process.
    pub first_answer: Duration,
}

pub struct Hosts {
    directory: TempDir,
    /// The only server that components may call.
    upstream: SocketAddr,
}

impl Hosts {
    pub fn new(upstream: SocketAddr) -> Self {
        Self {
            directory: tempfile::tempdir().expect("a directory for the hosts"),
            upstream,
        }
    }

    pub fn upstream(&self) -> SocketAddr {
        self.upstream
    }

    /// Starts Cleave with the component at `/`. Those of earlier starts remain its handlers.
    pub fn cleave(&self, component: &Component, instances: Instances) -> Started {
        let name = component.handler();
        let (policy, _) = reuse(component, instances);
        let rules = format!(
            "[ingress]\nroot = \"{name}\"\ntimeout = \"{PATIENCE}\"\n[policies]\nmax_wait = \"{PATIENCE}\"\n\
             [handler.{name}]\npolicy = \"{policy}\"\nhosts = [\"{}\"]\n",
            self.upstream
        );
        let directory = self.directory.path();
        std::fs::write(directory.join("cleave.toml"), rules).expect("its rules");
        self.install(component);

        start(component, || Process::cleave(directory, &[LISTENER]))
    }

    pub fn wasmtime(&self, component: &Component, instances: Instances) -> Started {
        self.wasmtime_with(SCAN_OPTIONS, component, instances)
    }

    /// Starts Wasmtime once for each of the settings that can be the best.
    pub fn wasmtime_candidates(&self, component: &Component, instances: Instances) -> Vec<Process> {
        let mut servers = vec![self.wasmtime(component, instances).server];
        if component.is_script() && instances == Instances::New {
            servers.push(self.wasmtime_with(COPY_OPTIONS, component, instances).server);
        }
        servers
    }

    fn wasmtime_with(&self, reset_options: &str, component: &Component, instances: Instances) -> Started {
        let (_, reuse_options) = reuse(component, instances);
        let compiler_options = if component.is_script() { "" } else { RUST_OPTIONS };
        let options = [OPTIONS, reset_options, compiler_options, reuse_options].join(" ");
        let file = self.install(component);

        start(component, || serve(self.directory.path(), &options, &file))
    }

    /// Puts the file into the folder of the handlers, and returns its path.
    fn install(&self, component: &Component) -> PathBuf {
        let folder = self.directory.path().join("data/handlers");
        let file = folder.join(format!("{}.wasm", component.handler()));

        if !file.exists() {
            std::fs::create_dir_all(&folder).expect("a folder for the handlers");
            std::fs::write(&file, component.bytes()).expect("a copy of the component");
        }
        file
    }
}

/// Returns the version and the settings of both hosts, or `None` if `wasmtime` is not on `PATH`.
pub fn describe() -> Option<String> {
    let output = Command::new("wasmtime").arg("--version").output().ok()?;
    let version = String::from_utf8_lossy(&output.stdout);

    Some(format!(
        "{}: serve {OPTIONS} {SCAN_OPTIONS}\n  \
         new interpreters, if that is faster: {COPY_OPTIONS}\n  \
         Rust: {RUST_OPTIONS}\n  \
         new: {NEW_OPTIONS}\n  \
         reused, WASI 0.2: {POOLED_OPTIONS}\n  \
         reused, WASI 0.3: {SHARED_OPTIONS}\n\
         Cleave: its defaults, with tracing; policy fresh, pooled or shared; timeout and max_wait {PATIENCE}\n",
        version.trim()
    ))
}

/// Returns Cleave's policy, and the options with which Wasmtime does the same.
fn reuse(component: &Component, instances: Instances) -> (&'static str, &'static str) {
    match instances {
        Instances::New => ("fresh", NEW_OPTIONS),
        Instances::Reused if component.is_async => ("shared", SHARED_OPTIONS),
        Instances::Reused => ("pooled", POOLED_OPTIONS),
    }
}

fn start(component: &Component, spawn: impl FnOnce() -> Process) -> Started {
    let began = Instant::now();
    let server = spawn();
    wait_for_answer(&server, component.path());
    let first_answer = began.elapsed();

    wait_until_idle(&server);
    Started { server, first_answer }
}

/// Lets a server finish what it does after its first answer, such as writing its cache.
fn wait_until_idle(server: &Process) {
    let began = Instant::now();
    loop {
        let before_ns = server.cpu_ns();
        std::thread::sleep(IDLE_PERIOD);
        // The sum falls when a process that compiles ends.
        if (server.cpu_ns() - before_ns).abs() / 1e9 < IDLE_PERIOD.as_secs_f64() * IDLE_SHARE {
            return;
        }

        assert!(
            began.elapsed() < IDLE_WAIT_MAX,
            "a server without requests becomes idle"
        );
    }
}

/// Starts `wasmtime serve`, and returns when it listens.
fn serve(directory: &Path, options: &str, file: &Path) -> Process {
    let mut child = Command::new("wasmtime")
        .args(["serve", "--addr", "127.0.0.1:0"])
        .args(options.split_whitespace())
        .arg(file)
        .env("XDG_CACHE_HOME", directory.join("cache"))
        .env_remove(BACKTRACE_VARIABLE)
        .stderr(Stdio::piped())
        .spawn()
        .expect("wasmtime starts");

    let stderr = child.stderr.take().expect("its messages are piped");
    let mut lines = BufReader::new(stderr).lines().map_while(Result::ok);
    let mut messages = Vec::new();
    let url = lines
        .by_ref()
        .inspect(|line| messages.push(line.clone()))
        .find_map(|line| Some(line.strip_prefix("Serving HTTP on ")?.to_owned()));
    let url = url.unwrap_or_else(|| panic!("`wasmtime serve {options}` failed: {}", messages.join("\n")));

    // The remaining output is read, so that it cannot fill the pipe.
    std::thread::spawn(move || lines.for_each(drop));
    Process::from_child(child, LISTENER, url)
}
