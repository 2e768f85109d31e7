//! CPU time per request of the load generator: JSON with captures compared with a plain GET, and that with `oha`.
//!
//! `cargo bench --profile release -p cleave-load --bench generator -- [RATE [ROUNDS]]`. The generators run alternately, each in
//! its own process, against a small server in another process. Only the generators' CPU time counts. `oha` is started
//! from `OHA` or from `PATH`; without it, only the own generator is measured. Other activity of the machine changes
//! absolute values, so compare ratios.

#![expect(clippy::print_stdout, reason = "a table is what this program is for")]

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cleave_load::experiments::run::{self, Options};
use cleave_load::reports::report::Report;
use cleave_load_generator::stop;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::Arrivals;
use cleave_os::procfs::{self, ProcessStat};
use serde_json::{Value, json};

/// Requests per second, unless given.
const RATE: u64 = 10_000;
/// Number of measurements of each generator, unless given.
const ROUNDS: usize = 5;
/// Length of each measurement. CPU time has a resolution of 10 ms.
const SECONDS: u64 = 4;
/// Connections of each generator.
const USERS: usize = run::USERS;

/// Most CPU time of a request with JSON and captures, relative to a plain GET.
const JSON_RATIO_MAX: f64 = 1.5;

const PLAIN: &str = r#"
[[operations]]
name = "page"
steps = [{ path = "/page", status = 200 }]
"#;

/// Every request has a token, a JSON body with variables, a check and captures. It is an operation of its own, like the
/// plain one, because each operation costs a wake-up by the timer.
const JSON: &str = r#"
headers = { Authorization = "Bearer {token}" }
variables = { n = { counter = 1 }, count = { random = [1, 9] }, key = { uuid = true } }

[[setup]]
method = "POST"
path = "/api/login"
capture = { token = { json = "/data/token" }, id = { json = "/data/id" } }

[[operations]]
name = "order"

[[operations.steps]]
method = "PUT"
path = "/api/orders/{id}"
json = { id = "{id}", key = "{key}", note = "order {n}", items = [{ product = "lamp", count = "{count}" }] }
check = { "/data/state" = "paid" }
capture = { id = { json = "/data/id" }, product = { json = "/data/items/1/product" } }
"#;

const JSON_BODY: &str = r#"{"data":{"id":48213,"state":"paid","created":"2026-03-14T09:26:53Z","note":"order 17",
"items":[{"product":"lamp","count":2,"price":24.5},{"product":"mug","count":1,"price":9.0}],
"token":"c2Vzc2lvbi00ODIxMy1vZi1hLWJlbmNobWFyay11c2VyLXdpdGgtYS1sb25nLXRva2Vu"},"errors":[]}"#;

fn main() -> anyhow::Result<()> {
    // `cargo bench` adds `--bench`.
    let words: Vec<String> = std::env::args()
        .skip(1)
        .filter(|word| !word.starts_with("--"))
        .collect();
    match words.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["serve"] => serve(),
        ["plain", url, rate] => send(PLAIN, url, rate.parse()?),
        ["json", url, rate] => send(JSON, url, rate.parse()?),
        [] => compare(RATE, ROUNDS),
        [rate] => compare(rate.parse()?, ROUNDS),
        [rate, rounds] => compare(rate.parse()?, rounds.parse()?),
        _ => anyhow::bail!("too many arguments; give a rate and a number of rounds"),
    }
}

/// Measures the generators alternately and prints a table.
fn compare(rate: u64, rounds: usize) -> anyhow::Result<()> {
    ensure!(rounds > 0, "measure at least one round");
    let server = Server::start()?;
    let oha = std::env::var("OHA").unwrap_or_else(|_| "oha".to_owned());
    let has_oha = Command::new(&oha)
        .arg("--version")
        .stdout(Stdio::null())
        .status()
        .is_ok();
    println!("{rate} requests/s for {SECONDS} s, {USERS} connections; µs of CPU time per request");
    let mut plain = Vec::new();
    let mut json = Vec::new();
    let mut others = Vec::new();
    for _ in 0..rounds {
        for (name, all) in [("plain", &mut plain), ("json", &mut json)] {
            let (us, result) = cpu_us_per_request(&mut own_command(name, &server.url, rate)?)?;
            println!(
                "{name:>6} {us:>6.1}  {}",
                result["state"].as_str().unwrap_or_default()
            );
            all.push(us);
        }
        if has_oha {
            let (us, _) = cpu_us_per_request(&mut oha_command(&oha, &server.url, rate))?;
            println!("{:>6} {us:>6.1}", "oha");
            others.push(us);
        }
    }
    if has_oha {
        _ = print_ratio("plain GET, compared with oha", &plain, &others);
    } else {
        println!("`{oha}` is not installed: `cargo install oha`, or set OHA to its path")
    }
    let ratio = print_ratio("JSON with captures, compared with a plain GET", &json, &plain);
    ensure!(
        ratio <= JSON_RATIO_MAX,
        "JSON with captures may need at most {JSON_RATIO_MAX} times the CPU time"
    );
    Ok(())
}

/// Prints and returns the median ratio of the rounds.
fn print_ratio(name: &str, measured: &[f64], base: &[f64]) -> f64 {
    let mut ratios: Vec<f64> = measured
        .iter()
        .zip(base)
        .map(|(measured, base)| measured / base)
        .collect();
    let [low, ratio, high] = quartiles(&mut ratios);
    let [measured, base] = [measured, base].map(|values| quartiles(&mut values.to_vec())[1]);
    println!(
        "{name}: {ratio:.2} (quartiles {low:.2} to {high:.2}); medians {measured:.1} µs and {base:.1} µs"
    );
    ratio
}

/// Returns the quartiles of at least one value.
fn quartiles(values: &mut [f64]) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [1, 2, 3].map(|quarter| values[(values.len() - 1) * quarter / 4])
}

fn own_command(scenario: &str, url: &str, rate: u64) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([scenario, url, &rate.to_string()]);
    Ok(command)
}

fn oha_command(program: &str, url: &str, rate: u64) -> Command {
    let mut command = Command::new(program);
    command
        .args(["--no-tui", "--latency-correction", "--output-format", "json"])
        .args(["-q", &rate.to_string(), "-c", &USERS.to_string()])
        .args(["-z", &format!("{SECONDS}s"), &format!("{url}/page")]);
    command
}

/// Runs a generator that prints its result as JSON. Returns the CPU time per successful request, and the result.
fn cpu_us_per_request(generator: &mut Command) -> anyhow::Result<(f64, Value)> {
    let before = ended_children_seconds()?;
    let output = generator.stderr(Stdio::inherit()).output()?;
    let used = ended_children_seconds()? - before;
    ensure!(output.status.success(), "{generator:?} failed");
    let result: Value = serde_json::from_slice(&output.stdout).context("read the generator's result")?;
    let requests = result["statusCodeDistribution"]["200"].as_f64();
    let requests = requests.context("no request succeeded")?;
    Ok((used * 1e6 / requests, result))
}

/// Returns the CPU time of all children that have ended.
fn ended_children_seconds() -> anyhow::Result<f64> {
    let stat = ProcessStat::read("self").context("this benchmark needs `/proc`")?;
    Ok(procfs::seconds(stat.ended_children_ticks))
}

/// Runs the generator as `cleave load` does, and prints the result with the names that `oha` uses.
fn send(scenario: &str, url: &str, rate: f64) -> anyhow::Result<()> {
    let options = Options {
        target: url.to_owned(),
        server: url.into(),
        scenario: Scenario::parse(scenario)?,
        arrivals: Arrivals::Poisson,
        users: USERS,
        adds_users: false,
        seed: 7,
        thresholds: Vec::new(),
    };
    let (_handle, stop) = stop::channel();
    let sink: cleave_load_generator::progress::Sink = Arc::new(|_| {});
    let duration = Duration::from_secs(SECONDS);
    let report = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?
        .block_on(run::run(&options, rate, Duration::ZERO, duration, &stop, &sink))?;
    let placement = report.placements.first().context("a run has one placement")?;
    ensure!(
        placement.errors == 0,
        "requests failed: {:?}",
        placement.errors_by_kind
    );
    let result = json!({
        "statusCodeDistribution": { "200": placement.requests },
        "state": describe(&report),
    });
    println!("{result}");
    Ok(())
}

/// Describes if the generator kept its schedule.
fn describe(report: &Report) -> String {
    let generator = &report.generator;
    let late = generator
        .schedule_error_ns
        .map_or((0, 0), |late| (late.p50, late.p99));
    let busy = generator.busy.unwrap_or_default() * 100.0;
    let reason = generator.reason.as_ref();
    let limit = reason.map_or_else(String::new, |reason| format!("; it was the limit: {reason}"));
    format!(
        "busy {busy:.0} %, late by {} µs (p50), {} µs (p99){limit}",
        late.0 / 1000,
        late.1 / 1000
    )
}

/// The server process. Dropping it stops it.
struct Server {
    child: Child,
    url: String,
}

impl Server {
    fn start() -> anyhow::Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .arg("serve")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut address = String::new();
        let output = child.stdout.take().context("its output is piped")?;
        BufReader::new(output).read_line(&mut address)?;
        let url = format!("http://{}", address.trim());
        Ok(Self { child, url })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Both fail only if it has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Answers every request with a page or with JSON until standard input is closed. One thread per connection keeps it simple
/// and fast enough.
fn serve() -> anyhow::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            // A connection ends when its client closes it.
            std::thread::spawn(move || answer(stream).ok());
        }
    });
    std::io::stdin().read_to_end(&mut Vec::new())?;
    Ok(())
}

fn answer(mut stream: TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let response = |media_type: &str, body: &str| {
        format!(
            "HTTP/1.1 200 OK\r\ncontent-type: {media_type}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        )
    };
    let page = response("text/plain", "hello");
    let json = response("application/json", JSON_BODY);
    let mut buffer = [0; 4096];
    let mut filled = 0;
    loop {
        match stream.read(&mut buffer[filled..])? {
            0 => return Ok(()),
            read => filled += read,
        }
        // The clients wait for each response, and their only bodies are JSON objects.
        let request = &buffer[..filled];
        if request.ends_with(b"\r\n\r\n") || request.ends_with(b"}") {
            stream.write_all(if request.starts_with(b"GET") { &page } else { &json }.as_bytes())?;
            filled = 0;
        }
    }
}
