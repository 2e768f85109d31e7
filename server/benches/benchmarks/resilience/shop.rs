//! `Shop`: the demo shop in its own process, with commands and load from this one.

use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use cleave_client::Client;
use cleave_load::experiments::run::{self, Options};
use cleave_load::reports::report::PlacementResult;
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::Arrivals;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::policies::PolicyChange;
use tokio::runtime::Runtime;

use crate::process::{Process, copy_components, program};

/// Time after which a visitor gives up.
pub const PATIENCE: Duration = Duration::from_secs(1);

/// Requests of one measurement.
#[derive(Debug, Clone)]
pub struct Load {
    pub scenario: Scenario,
    pub rate_per_s: f64,
    pub users: usize,
    pub warmup_s: u64,
    pub duration_s: u64,
}

impl Load {
    /// Requests the home page, which calls `catalog` once.
    pub fn home_page(rate_per_s: f64, warmup_s: u64, duration_s: u64) -> Self {
        let text = "[[operations]]\nname = \"home\"\nsteps = [{ path = \"/\", status = 200 }]";
        Self {
            scenario: Scenario::parse(text).expect("a scenario"),
            rate_per_s,
            users: 1_000,
            warmup_s,
            duration_s,
        }
    }
}

/// A running shop.
pub struct Shop<'e> {
    executor: &'e Runtime,
    process: Process,
    directory: tempfile::TempDir,
}

impl<'e> Shop<'e> {
    /// Starts all handlers in one process. `edge` has the settings of the calls from `frontend` to `catalog`.
    pub fn together(executor: &'e Runtime, edge: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory for home");
        copy_components(directory.path());
        let rules =
            format!("[ingress]\nroot = \"frontend\"\n[edge.\"frontend -> shop:catalog/catalog\"]\n{edge}\n");
        std::fs::write(directory.path().join("cleave.toml"), rules).expect("the shop's rules");
        let process = Process::cleave(directory.path(), &["Cleave", "ingress"]);
        process.place("together");
        Self {
            executor,
            process,
            directory,
        }
    }

    /// Starts the shop with three replicas of `catalog`.
    pub fn with_replicas(executor: &'e Runtime, edge: &str) -> Self {
        let shop = Self::together(executor, edge);
        let placement = "[placement]\nmode = \"groups\"\ngroups = [[\"catalog\"]]\n";
        std::fs::write(shop.path("split.toml"), placement).expect("the placement");
        shop.run("place split.toml");
        shop.run("scale catalog=3");
        shop
    }

    /// Returns the path of a file in the directory of its commands.
    pub fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    /// Runs a command of `cleave`.
    pub fn run(&self, command: &str) {
        let output = Command::new(program("cleave"))
            .current_dir(self.directory.path())
            .args(command.split(' '))
            .args(["--server", self.process.url("Cleave")])
            .output();
        let is_ok = output.as_ref().is_ok_and(|output| output.status.success());
        assert!(is_ok, "`{command}`: {output:?}");
    }

    fn client(&self) -> Client {
        self.process.url("Cleave").into()
    }

    /// Measures with the policies off, and then on. Returns both results, the one with policies first.
    pub fn on_and_off<T>(&self, mut measure: impl FnMut() -> T) -> (T, T) {
        let [off, on] = [false, true].map(|enabled| {
            self.enable_policies(enabled);
            measure()
        });
        (on, off)
    }

    fn enable_policies(&self, enabled: bool) {
        let change = PolicyChange {
            enabled: Some(enabled),
            ..PolicyChange::default()
        };
        let client = self.client();
        let changed = self
            .executor
            .block_on(client.send(&endpoints::SET_POLICIES, &change));
        changed.expect("the policies change");
    }

    pub fn handlers(&self) -> Vec<Handler> {
        let client = self.client();
        let handlers = self.executor.block_on(client.fetch(&endpoints::HANDLERS));
        handlers.expect("the handlers").items
    }

    /// Returns the number of further attempts on all edges.
    pub fn retries(&self) -> u64 {
        let client = self.client();
        let edges = self.executor.block_on(client.fetch(&endpoints::EDGES));
        let edges = edges.expect("the edges").items.into_iter();
        edges
            .filter_map(|edge| Some(edge.policy_status?.decisions.retried))
            .sum()
    }

    /// Sends an open loop. Returns its result, and the start of its warm-up. Requests that could no longer be answered in
    /// time are not sent after the end.
    pub fn send(&self, load: &Load) -> (PlacementResult, Instant) {
        let mut options = Options {
            target: self.process.url("ingress").to_owned(),
            // The ingress has no API, so the run spends no time on reading traces.
            server: self.process.url("ingress").into(),
            scenario: load.scenario.clone(),
            arrivals: Arrivals::Poisson,
            users: load.users,
            adds_users: false,
            seed: 7,
            thresholds: Vec::new(),
        };
        options.scenario.timeout = PATIENCE;
        let [warmup, duration] = [load.warmup_s, load.duration_s].map(Duration::from_secs);
        let (handle, stop) = cleave_load_generator::stop::channel();
        let start = Arc::new(OnceLock::new());
        let seen_start = Arc::clone(&start);
        let sink: Sink = Arc::new(move |event| {
            if let Event::Second(second) = event {
                seen_start.get_or_init(|| Instant::now() - second.elapsed);
                if second.elapsed >= warmup + duration + 2 * PATIENCE {
                    handle.stop();
                }
            }
        });
        let running = run::run(&options, load.rate_per_s, warmup, duration, &stop, &sink);
        let mut report = self.executor.block_on(running).expect("the load runs");
        let start = *start.get().expect("the load lasts a second");
        (report.placements.remove(0), start)
    }
}
