//! `cargo xtask bench NAME`: runs a benchmark that compares alternatives side by side.
//!
//! The benchmark is compiled with the release profile of the product. It prints a table to standard output and writes
//! ratios to `<target>/bench/NAME.json`.
//! Not here: the measurements, which are in `server/benches/benchmarks`.

mod components;

use std::path::PathBuf;

use anyhow::{Result, bail};
use clap::Args;
use clap::builder::PossibleValuesParser;

use crate::progress::print_detail;
use crate::project::Project;
use crate::server;
use crate::up::free_bytes;
use crate::{command, needs, tracer_packages};

/// Names of the benchmarks.
const NAMES: [&str; 20] = [
    CALIBRATION,
    CALLS,
    "cluster",
    COMPARE,
    HTTP,
    INTERFACES,
    "isolation",
    "ladder",
    "moves",
    "pods",
    "predict",
    "public",
    QUEUE,
    "record",
    RESILIENCE,
    "shop",
    SQL,
    "traces",
    "ui",
    "wire",
];

/// The benchmarks that have options or requirements of their own.
const CALIBRATION: &str = "calibration";
const CALLS: &str = "calls";
const COMPARE: &str = "compare";
const HTTP: &str = "http";
const INTERFACES: &str = "interfaces";
const QUEUE: &str = "queue";
const RESILIENCE: &str = "resilience";
const SQL: &str = "sql";
/// Defaults of the options of `calibration`. The time includes everything except the build.
const REPETITIONS: u32 = 20;
const MINUTES: u32 = 15;
/// Number of waiting messages of `queue`, and the space on the disk that each of them needs.
const WAITING: u64 = 10_000_000;
const WAITING_MIN: u64 = 1_000;
const WAITING_MAX: u64 = 100_000_000;
const WAITING_BYTES: u64 = 500;

/// Options of `cargo xtask bench`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each benchmark alternates between two measurements and prints their ratios with the limit of each
ratio. A missed limit is reported, but the command still succeeds. The ratios are also written to
target/bench/NAME.json. Run benchmarks on an idle machine.

Names:
  calibration
             `cleave load`: how many intervals of repeated comparisons contain their mean, how many
             comparisons of a placement with itself name a winner, and how much equal runs differ
             (15 minutes, see the options; needs `cargo xtask build` first)
  calls      A call between handlers in one process, compared with wasmtime's typed call, its
             dynamic values and four copies; arguments of up to 8 MiB; fresh and shared instances;
             recording a span; a thousand handlers compared with ten (about half a minute)
  cluster    New routes for a thousand handlers on 100 simulated machines: size, bytes sent by the
             home node, and time until all nodes use them (about a minute)
  http       Components in Rust, JavaScript and Python, compared with the `wasmtime serve` on PATH.
             Requests per second of CPU time, in rows such as py_p2_new_mib_64: the component
             (rust_p2, rust_p3, composed, js_p2, py_p2, py_p3), its instances (new, reused), the
             request (empty, mib, call, page) and the connections (1, 64). The first answer of a
             second module (js_second_module, py_second_module). Bodies of 100 MiB (body, upload,
             echo), and a thousand connections compared with 16 (http_connections). About six
             minutes; needs npm, python3 and `cargo xtask build --guests` first
  compare    Time until `cleave compare` has its answer, and the precision of that answer (about
             five minutes). Time and lines of the shop's ranking (--only rank; about three minutes).
             Then how many of 40 intervals contain a planted cost, also beside a busy loop (--only
             planted; about ten minutes; needs `cargo xtask build` first)
  interfaces CPU time per unit on a small and a tenfold input, each beside a native baseline: http,
             public_json, public_grpc, websocket, state, sql, queue, deploy, search, and the API
             requests of each page. Then the shop's memory a minute after an overload (memory).
             About five minutes; needs `cargo xtask build` first
  isolation  p99 of a handler next to hostile handlers, compared with its p99 alone; time until
             endless loops are stopped (about a minute)
  ladder     Round trip and CPU time of a call over each transport: in process, through the wire
             codec, Unix socket, TCP with TLS, QUIC, and QUIC with 1 ms of delay; the multiplexer
             compared with yamux and h2 (about three minutes)
  moves      Failed calls during a thousand placement changes of every kind under constant load
             (about three minutes; needs `cargo xtask build` first)
  pods       Time from a change of the list of pods until 200 simulated pods of Kubernetes have the
             new routes (needs no cluster)
  predict    Errors of `cleave predict` for five placements of the shop, and for its traces without
             Cleave's attributes; time and memory for 100,000 traces (about eight minutes; needs
             `cargo xtask build` first)
  public     Public functions of the shop's catalog: calls per second of CPU time, compared with
             native servers of tonic for gRPC and of axum for JSON (about two minutes; needs
             `cargo xtask build` first)
  queue      Queues compared with Redis Streams and NATS JetStream, if they are installed: sending
             and processing messages, and the latency of a single one; throughput with 10,000
             order keys and with ten million waiting messages, which need 5 GB in the directory for
             temporary files (about three minutes)
  record     CPU time per request of a shop in Flask and one in Express under `cleave record`,
             compared with the same without it; growth of their memory (about three minutes)
  resilience The shop with and without policies: answers at three times its capacity, a slow and a
             failing replica, calls to a dead handler, recovery, a canary, and the time that they
             add to a call (about five minutes; needs `cargo xtask build` first)
  shop       CPU time per request of the shop in one process, compared with the same handlers
             linked natively, at 150 requests/s and under full load; one process per handler,
             compared with bare round trips, plain quinn and ten services of tonic; memory of an
             idle server (about five minutes; needs `cargo xtask build` first)
  sql        CPU time of a query by primary key from a handler, compared with sqlx in native code,
             with SQLite and Postgres (about a minute; needs `cargo xtask build` first)
  traces     The trace store: spans stored per second of CPU time, opening and searching a trace
             of a million spans, backlinks, and the delay of the live tail (about a minute)
  ui         The pages in a browser: first load, opening, scrolling and searching traces of
             10,000 and a million spans, a comparison, the live tail under load (about three
             minutes). Then the node's CPU time with each page open, compared with none
             (--only watch; about ten minutes; needs `cargo xtask build` first)
  wire       A call between two nodes: calls per second of CPU time, compared with gRPC over TLS
             and with plain quinn; round trip, compared with gRPC (about a minute)")]
pub struct Options {
    /// Name of the benchmark
    #[arg(value_parser = PossibleValuesParser::new(NAMES), hide_possible_values = true)]
    name: String,

    /// With `http`, `interfaces`, `public`, `shop` and `ui`: server to measure [default: a release build]
    #[arg(long, value_name = "FILE", value_parser = server::existing_file)]
    binary: Option<PathBuf>,

    /// With `calibration`: number of comparisons [default: 20]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(2..=1_000))]
    repetitions: Option<u32>,

    /// With `calibration`: total time in minutes, unless the comparisons need more [default: 15]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    minutes: Option<u32>,

    /// With `calls`, `compare`, `http`, `interfaces`, `predict`, `queue`, `resilience` and `ui`: only rows that
    /// begin with this
    #[arg(long, value_name = "PREFIX")]
    only: Option<String>,

    /// With `queue`: number of waiting messages [default: 10000000, or fewer if the disk has no room]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(WAITING_MIN..=WAITING_MAX))]
    waiting: Option<u64>,
}

pub fn run(project: &Project, options: &Options) -> Result<()> {
    let name = options.name.as_str();
    check_options(options)?;
    server::check_c_compiler()?;
    if matches!(
        name,
        CALIBRATION | COMPARE | INTERFACES | "moves" | "predict" | "public" | RESILIENCE | "shop" | "ui"
    ) && !project.components_dir().join("frontend.wasm").exists()
    {
        bail!("the shop's handlers are not built: run `cargo xtask build` first");
    }
    if matches!(name, HTTP | INTERFACES | SQL)
        && !project.components_dir().join("guests/http-fetch.wasm").exists()
    {
        bail!("the handler of this benchmark is not built: run `cargo xtask build --guests` first");
    }
    // The other benchmarks also run commands of the release build.
    if name != HTTP || options.binary.is_none() {
        server::build(project, &["--bin", "shop-native"])?;
    }
    if name == "ui" {
        needs::find(project, needs::BROWSER)?;
    }
    let mut cargo = project.cargo();
    if name == HTTP {
        let cleave = options.binary.clone().unwrap_or_else(|| project.binary_path());
        let only = options.only.as_deref().unwrap_or_default();
        cargo.env(
            "CLEAVE_BENCH_COMPONENTS",
            components::build(project, &cleave, only)?,
        );
    }
    if name == "record" {
        needs::find(project, tracer_packages::TOOLS)?;
        cargo.env("CLEAVE_TRACER_PACKAGES", tracer_packages::install(project)?);
    }
    cargo
        .args(["bench", "--profile", "release", "--workspace"])
        .args(["--bench", "benchmarks", "--", name])
        .args(arguments(options))
        .env("CLEAVE_BENCH_DIR", project.target.join("bench"))
        .env("CLEAVE_BENCH_PROGRAMS", project.target.join("release"))
        .env("CLEAVE_COMPONENTS", project.components_dir())
        .envs(options.binary.iter().map(|file| ("CLEAVE_BENCH_BINARY", file)));
    command::run(&mut cargo)
}

/// Rejects options of another benchmark.
fn check_options(options: &Options) -> Result<()> {
    let name = options.name.as_str();
    let has_calibration = options.repetitions.is_some() || options.minutes.is_some();
    if has_calibration && name != CALIBRATION {
        bail!("--repetitions and --minutes belong to `{CALIBRATION}`, not to `{name}`");
    }
    if options.only.is_some()
        && !matches!(
            name,
            CALLS | COMPARE | HTTP | INTERFACES | "predict" | QUEUE | RESILIENCE | "ui"
        )
    {
        bail!(
            "--only belongs to `{CALLS}`, `{COMPARE}`, `{HTTP}`, `{INTERFACES}`, `predict`, `{QUEUE}`, `{RESILIENCE}` and `ui`, not to `{name}`"
        );
    }
    if options.binary.is_some() && !matches!(name, HTTP | INTERFACES | "public" | "shop" | "ui") {
        bail!("--binary belongs to `{HTTP}`, `{INTERFACES}`, `public`, `shop` and `ui`, not to `{name}`");
    }
    if options.waiting.is_some() && name != QUEUE {
        bail!("--waiting belongs to `{QUEUE}`, not to `{name}`");
    }
    Ok(())
}

/// Returns the arguments of the benchmark.
fn arguments(options: &Options) -> Vec<String> {
    let only = || options.only.clone().unwrap_or_default();
    match options.name.as_str() {
        CALIBRATION => {
            let repetitions = options.repetitions.unwrap_or(REPETITIONS);
            let minutes = options.minutes.unwrap_or(MINUTES);
            vec![repetitions.to_string(), minutes.to_string()]
        }
        CALLS | COMPARE | HTTP | INTERFACES | "predict" | RESILIENCE | "ui" => vec![only()],
        QUEUE => vec![only(), waiting_messages(options).to_string()],
        _ => Vec::new(),
    }
}

/// Returns the number of waiting messages. If the disk has too little space, it is smaller, and a message says so.
fn waiting_messages(options: &Options) -> u64 {
    let wanted = options.waiting.unwrap_or(WAITING);
    let folder = std::env::temp_dir();
    let Some(free) = free_bytes(&folder) else {
        return wanted;
    };
    // The rest is for the other databases of the benchmark.
    let possible = (free / 5 * 4 / WAITING_BYTES).max(WAITING_MIN);
    if possible < wanted {
        print_detail(&format!(
            "`{}` has no room for {wanted} waiting messages: using {possible}; set TMPDIR to choose another disk",
            folder.display()
        ));
    }
    wanted.min(possible)
}
