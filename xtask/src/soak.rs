//! `cargo xtask soak`: runs the fault tests of queues and clusters much longer than `cargo xtask test` does. It also runs
//! the tests that are too slow for each change: all labs and the tutorial.
//!
//! Not here: the tests. They read the number of their faults from an environment variable.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::needs::Needs;
use crate::progress::{Progress, format_duration};
use crate::project::{Profile, Project};
use crate::server;
use crate::test::WITH_ALL_FEATURES;
use crate::test::binary::{self, SOAK};
use crate::test::summary::Summary;

/// Arguments of `cargo test` for the integration tests, which start nodes with handlers.
const INTEGRATION: &[&str] = &["--test", "it"];

/// Time after which a soak test counts as hanging, unless `--count` is set.
const TIMEOUT: Duration = Duration::from_secs(3 * 3600);

/// A test with a number of faults.
struct SoakTest {
    name: &'static str,
    /// Arguments of `cargo test` that select the binary, and the path of the test in it.
    binary: &'static [&'static str],
    test: &'static str,
    variable: &'static str,
    /// Number of faults, unless `--count` sets it.
    count: u32,
}

const TESTS: [SoakTest; 17] = [
    SoakTest {
        name: "power-cuts",
        binary: &["--package", "cleave-broker", "--lib"],
        test: "queue::sqlite::tests::power_cuts::",
        variable: "CLEAVE_POWER_CUTS",
        count: 30_000,
    },
    SoakTest {
        name: "kills",
        binary: INTEGRATION,
        test: "queue_faults::killed_processes",
        variable: "CLEAVE_KILLS",
        count: 200,
    },
    SoakTest {
        name: "servers",
        binary: &["--package", "cleave-queue-engines", "--test", "faults"],
        test: "keeps_its_promises",
        variable: "CLEAVE_FAULT_ROUNDS",
        count: 50,
    },
    SoakTest {
        name: "nats",
        binary: &["--package", "cleave-queue-engines", "--test", "nats"],
        test: "cluster::",
        variable: "CLEAVE_NATS_FREEZES",
        count: 6,
    },
    SoakTest {
        name: "zookeeper",
        binary: &["--package", "cleave-queue-engines", "--test", "zookeeper"],
        test: "ensemble::",
        variable: "CLEAVE_ZOOKEEPER_ROUNDS",
        count: 5,
    },
    SoakTest {
        name: "machines",
        binary: INTEGRATION,
        test: "cluster::failures::",
        variable: "CLEAVE_MACHINE_FAILURES",
        count: 50,
    },
    SoakTest {
        name: "failovers",
        binary: INTEGRATION,
        test: "failover::failing_home_nodes",
        variable: "CLEAVE_FAILOVERS",
        count: 50,
    },
    SoakTest {
        name: "backups",
        binary: INTEGRATION,
        test: "backup::backups_under_load",
        variable: "CLEAVE_BACKUPS",
        count: 20,
    },
    SoakTest {
        name: "operators",
        binary: INTEGRATION,
        test: "queue_operator::",
        variable: "CLEAVE_OPERATORS",
        count: 20,
    },
    SoakTest {
        name: "queries",
        binary: INTEGRATION,
        test: "query_reports::comparison",
        variable: "CLEAVE_COMPARISONS",
        count: 3,
    },
    SoakTest {
        name: "verdicts",
        binary: INTEGRATION,
        test: "split::equal_placements",
        variable: "CLEAVE_COMPARISONS",
        count: 20,
    },
    SoakTest {
        name: "rankings",
        binary: INTEGRATION,
        test: "ranking::accuracy::",
        variable: "CLEAVE_RANKINGS",
        count: 3,
    },
    SoakTest {
        name: "websockets",
        binary: INTEGRATION,
        test: "websocket::moves::idle_connections",
        variable: "CLEAVE_WEBSOCKETS",
        count: 4_000,
    },
    SoakTest {
        name: "storms",
        binary: INTEGRATION,
        test: "examples::retry_storm::",
        variable: "CLEAVE_STORMS",
        count: 1,
    },
    SoakTest {
        name: "labs",
        binary: INTEGRATION,
        test: "every_lab_is_completed",
        variable: "CLEAVE_LAB_ROUNDS",
        count: 1,
    },
    SoakTest {
        name: "lessons",
        binary: INTEGRATION,
        test: "all_labs_leave",
        variable: "CLEAVE_LESSON_ROUNDS",
        count: 3,
    },
    SoakTest {
        name: "tutorial",
        binary: &["--test", "manual"],
        test: "tutorial_ends",
        variable: "CLEAVE_TUTORIALS",
        count: 1,
    },
];

/// Options of `cargo xtask soak`.
#[derive(Debug, Args)]
#[command(after_help = "\
Runs the same tests as `cargo xtask test`, with more faults. Each test checks that no message was
lost and that the engine kept its other promises. An error names the seed, with which the same
faults can be repeated.

Names (default: all):
  power-cuts  30,000 power cuts of a simulated disk, with the SQLite engine
  kills       200 kills of the home node and of a handler's node
  servers     50 rounds with a lost connection, a restart and a frozen server, for each of Redis,
              Postgres, NATS and ZooKeeper
  nats        6 frozen servers in a NATS cluster of three, a start without one, and a full store
  zookeeper   5 rounds in which an ensemble of three loses its leader, is frozen and restarts
  machines    50 failures of a machine in a cluster: lost power, a freeze, and cuts of the network.
              Prints how long the detection and the recovery took, and how many calls failed
              (needs root)
  failovers   50 failures of the home node, with another one that takes over. Prints the same
              (needs Postgres)
  backups     20 backups under write load, each restored and checked. Prints the longest write
              during and between them
  operators   20 random sequences of deletions, retries, moves, backups and restarts, on all queue engines
  queries     3 comparisons of two placements, whose numbers of queries must be exact
  verdicts    20 comparisons of equal placements, of which at most 2 may have a winner (seven minutes)
  rankings    3 rankings of each of five applications with a known best cut and known CPU times; one
              size against a real run (twenty minutes, on an idle machine)
  websockets  4,000 idle WebSocket connections in 20 placement changes, 5 restarts and 5 new
              versions, beside busy ones. Prints their memory
  storms      1 round of examples/retry-storm, without and with policies (about a minute)
  labs        1 round of all labs in a browser, with few participants and in full size
  lessons     3 rounds of random steps of the tour and all labs, and the memory afterwards
  tutorial    1 round of docs/tutorial.md (needs node, npm, python3 and curl)

Examples:
  cargo xtask soak
  cargo xtask soak power-cuts --count 1000000
  cargo xtask soak machines --rounds 10
  cargo xtask soak failovers --binary target/release/cleave    # does not compile the server again")]
pub struct Options {
    /// Name of the test
    #[arg(value_parser = PossibleValuesParser::new(TESTS.map(|test| test.name)), hide_possible_values = true)]
    name: Option<String>,

    /// Number of faults or rounds, instead of that in the list
    #[arg(long, visible_alias = "rounds", value_name = "N", requires = "name", value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,

    /// With tests that start nodes, except `tutorial`: a finished, optimized `cleave` to test, instead of building one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

pub fn run(project: &Project, options: &Options) -> Result<()> {
    server::check_c_compiler()?;
    let is_chosen = |test: &SoakTest| options.name.as_ref().is_none_or(|name| name == test.name);
    let tests: Vec<SoakTest> = TESTS.into_iter().filter(is_chosen).collect();
    let mut steps = Progress::open_ended();
    let mut needs = Needs::default();
    needs.unmet.insert(SOAK.to_owned(), None);
    if let Some(file) = &options.binary {
        let starts_nodes = tests.iter().any(|test| test.binary == INTEGRATION);
        ensure!(starts_nodes, "--binary has no effect: no `cleave` is started");
        let copy = copy_binary(project, file)?;
        needs.variables.insert("CLEAVE_BINARY", copy.into());
    }
    let timeout = options.count.map_or(TIMEOUT, |_| Duration::MAX);
    let mut summary = Summary::default();
    for test in tests {
        let count = options.count.unwrap_or(test.count);
        needs.variables.insert(test.variable, count.to_string().into());
        // A test of a finished binary is compiled as for `cargo xtask test`, which has often done that before.
        let is_finished = options.binary.is_some() && test.binary == INTEGRATION;
        let profile = if is_finished { Profile::Dev } else { Profile::Release };
        let mut cargo = project.cargo();
        cargo.args(["test", profile.argument()]).args(test.binary);
        cargo.args(WITH_ALL_FEATURES.map(|name| format!("--package={name}")));
        let arguments = [test.test, "--nocapture"].map(str::to_owned);
        let outcomes_before = summary.outcomes.len();
        for binary in steps.run("Build the test", || binary::build(cargo))? {
            let mut selected = Vec::new();
            for listed in binary.list(&arguments)? {
                if let Some(reason) = needs.provide(project, &listed.needs, &mut steps)? {
                    bail!("`{}` {reason}", listed.name);
                }
                selected.push(listed.name);
            }
            if !selected.is_empty() {
                let run = || binary.run(&selected, 1, &arguments, &needs, timeout);
                let outcome = steps.run(&format!("Test {} ({count})", test.name), run)?;
                summary.outcomes.push(outcome);
            }
        }
        let has_run = summary.outcomes.len() > outcomes_before;
        ensure!(has_run, "`{}` selects no test with `{}`", test.name, test.test);
    }
    summary.report(&format_duration(steps.elapsed()))
}

/// Copies the binary to test, because cargo replaces `target/release/cleave` when it builds the tests.
fn copy_binary(project: &Project, file: &Path) -> Result<PathBuf> {
    let folder = project.target.join("soak");
    std::fs::create_dir_all(&folder).with_context(|| format!("create folder {}", folder.display()))?;
    let partial = folder.join("cleave.partial");
    let copy = folder.join("cleave");
    std::fs::copy(file, &partial)
        .and_then(|_| std::fs::rename(&partial, &copy))
        .with_context(|| format!("copy {}", file.display()))?;
    Ok(copy)
}
