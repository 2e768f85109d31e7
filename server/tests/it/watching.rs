//! What it costs to watch a node, and the CPU time and memory that the watcher sees.

#![expect(
    clippy::unwrap_used,
    reason = "what fails here fails the test, and says where"
)]

use cleave_load::node::api::Api;
use cleave_load::node::server_stats::StatsReader;
use cleave_load_generator::meter::Meter as _;
use cleave_os::procfs::{self, ProcessStat};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_tests::LoadTestState;
use serde_json::{Value, json};

use crate::support::{Home, Req, cleave, launcher_of, wait_for};

/// Returns the sum of a metric's samples.
fn metric(home: &Home, name: &str) -> f64 {
    let text = home.api.send(Req::get("/metrics")).text();
    let samples = text.lines().filter(|line| line.starts_with(name));
    let values = samples.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap());
    values.reduce(|sum, value| sum + value).unwrap()
}

pub(crate) fn blocks_read(home: &Home) -> u64 {
    metric(home, "cleave_trace_blocks_read_total") as u64
}

/// Calls a handler, which adds a trace.
pub(crate) fn call(home: &Home) {
    home.call("currency", "supported-currencies", &json!([]))
        .expect::<Value>();
}

/// Imports traces of another program, each with one span.
pub(crate) fn import(home: &Home, ids: std::ops::Range<u64>) {
    let span = |id| {
        json!({
            "traceId": format!("{id:016x}"), "id": "1", "kind": "SERVER", "name": "get",
            "timestamp": 1_600_000_000_000_000_u64, "duration": 900, "localEndpoint": { "serviceName": "stock" },
        })
    };
    let request = Req::to(&endpoints::IMPORT_TRACES).json(&ids.map(span).collect());
    home.api.send(request).expect::<Value>();
}

/// CPU time in seconds: as a load test reads it, and that of home and its ended children in `/proc`.
#[derive(Debug)]
struct CpuTime {
    application: f64,
    api: f64,
    all: f64,
}

fn cpu_time_of(home: &Home, work: impl FnOnce()) -> CpuTime {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let mut reader = StatsReader::new(Api::new(&cleave_client::Client::new(&home.url(), Ok(None))));
    let all = || {
        let stat = ProcessStat::read(home.pid()).unwrap();
        procfs::seconds(stat.ticks + stat.ended_children_ticks)
    };

    let before = runtime.block_on(reader.read());
    let all_before = all();
    work();
    let after = runtime.block_on(reader.read());
    CpuTime {
        application: after.cpu_seconds_since(&before).unwrap(),
        api: after.api_cpu_seconds_since(&before).unwrap(),
        all: all() - all_before,
    }
}

#[test]
fn reports_of_edges_read_each_trace_once() {
    let home = Home::with(&["currency"]).start();
    import(&home, 1..21);
    // Each request has another period, as for "the last 15 minutes", so no whole report can be reused.
    let reads = |path: &str, since: u64| {
        let before = blocks_read(&home);
        home.api
            .get::<Value>(&format!("/api/v1/edges/{path}?since={since}"));
        blocks_read(&home) - before
    };

    assert_eq!([reads("foreign", 1), reads("foreign", 2)], [20, 0]);
    assert_eq!([reads("costs", 3), reads("costs", 4)], [20, 0]);
    import(&home, 21..24);
    assert_eq!([reads("foreign", 1), reads("costs", 4)], [3, 3]);
}

#[test]
fn only_calls_of_handlers_are_cpu_time_of_the_application() {
    let home = Home::with(&["currency"]).start();
    call(&home);
    import(&home, 1..2_000);

    // Their work is in the task of the request, in readers of the stores, and on blocking threads.
    for path in [
        "/metrics",
        "/api/v1/attention",
        "/api/v1/traces?sort=duration&limit=1",
        "/api/v1/edges/foreign?since=NUMBER",
    ] {
        let time = cpu_time_of(&home, || {
            let ticks = || ProcessStat::read(home.pid()).unwrap().ticks;
            let end = ticks() + 40;
            for number in (0..).take_while(|_| ticks() < end) {
                let path = path.replace("NUMBER", &number.to_string());
                assert_eq!(home.api.send(Req::get(&path)).status, 200);
            }
        });
        assert!(time.application < time.all / 3.0, "{path}: {time:?}");
        assert!(
            (time.application + time.api - time.all).abs() < 0.05,
            "{path}: {time:?}"
        );
    }

    let time = cpu_time_of(&home, || {
        let test = json!({"predict": true});
        home.api
            .send(Req::to(&endpoints::START_LOAD_TEST).json(&test))
            .expect::<Value>();
        wait_for("the end of the test", || {
            match home.api.fetch(&endpoints::LOAD_TEST).test.unwrap().state {
                LoadTestState::Running => Err("it runs".to_owned()),
                _ => Ok(()),
            }
        });
    });
    let of_test = home.node("home").load_tests_cpu_seconds.unwrap();
    let of_children = procfs::seconds(ProcessStat::read(home.pid()).unwrap().ended_children_ticks);
    assert!(
        of_test > 0.0 && (of_test - of_children).abs() < 0.03,
        "{of_test} {of_children}"
    );
    assert!(
        (time.application + time.api + of_test - time.all).abs() < 0.05,
        "{of_test} {time:?}"
    );

    let fault = json!({"cpu_ms": 200, "expires_in_ms": 600_000});
    home.api
        .send(Req::to(&endpoints::SET_FAULT.at("currency")).json(&fault))
        .expect::<Value>();
    let time = cpu_time_of(&home, || call(&home));
    assert!(time.application >= 0.19, "{time:?}");
}

#[test]
fn memory_is_the_same_everywhere() {
    // With their own copy of the binary, the nodes share no code with processes that come and go.
    let folder = tempfile::tempdir().unwrap();
    let binary = folder.path().join("cleave");
    let copied = std::process::Command::new("cp")
        .arg(env!("CARGO_BIN_EXE_cleave"))
        .arg(&binary)
        .status();
    assert!(copied.unwrap().success());
    let home = Home::shop()
        .launcher(launcher_of(binary.to_str().unwrap()))
        .start();
    home.place(&json!({"mode": "groups", "groups": [["currency"], ["ad"]]}));

    let server = home.url();
    let load = [
        "load",
        "--server",
        &server,
        "--rate=10",
        "--seed=1",
        "--warmup",
        "0s",
        "--duration",
        "1s",
        "--no-save",
        "--json",
        "-",
    ];
    let report = cleave(&load).json();
    let table = cleave(&["node", "ls", "--server", &server]).ok().stdout;
    let in_row = |row: &str| {
        row.split_once(" MB")
            .unwrap()
            .0
            .rsplit(' ')
            .next()
            .unwrap()
            .parse::<f64>()
            .unwrap()
            * 1e6
    };
    let nodes = home.nodes();
    let in_proc = |field| {
        let files = nodes
            .iter()
            .map(|node| format!("/proc/{}/smaps_rollup", node.pid));
        files
            .map(|file| procfs::field_bytes(&file, field).unwrap() as f64)
            .sum::<f64>()
    };

    assert!(in_proc("Rss") > 1.25 * in_proc("Pss"), "the nodes share pages");
    for (source, field, bytes) in [
        (
            "report",
            "Pss",
            report["placements"]["groups"]["memory_bytes"].as_f64().unwrap(),
        ),
        ("command", "Pss", table.lines().skip(1).map(in_row).sum()),
        (
            "API",
            "Pss",
            nodes.iter().map(|node| node.memory_bytes.unwrap() as f64).sum(),
        ),
        ("metrics", "Pss", metric(&home, "cleave_node_memory_bytes")),
        (
            "API",
            "Rss",
            nodes.iter().map(|node| node.resident_bytes.unwrap() as f64).sum(),
        ),
        ("metrics", "Rss", metric(&home, "cleave_node_resident_bytes")),
    ] {
        let ratio = bytes / in_proc(field);
        assert!((0.9..1.1).contains(&ratio), "{source}: {ratio} times {field}");
    }
}
