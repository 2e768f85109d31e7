//! Random applications whose call graph is known: every number about an edge must be exactly right.
//!
//! An application is a plan for copies of the guest `call-graph`. All copies serve HTTP and the same two interfaces, so
//! only the callee tells their edges apart.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::edge_costs::EdgeCosts;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_tests::LoadSummary;
use cleave_protocol::api::map::MapLayout;
use cleave_protocol::{HandlerName, InterfaceName, Transport};
use http::Method;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::support::{Home, Req, cleave, cleave_in, read_component, wait_for};

/// The first one receives the jobs of the others, through queues.
const HANDLERS: [&str; 5] = ["worker", "alpha", "beta", "gamma", "delta"];
const HTTP: &str = "cleave:http/exchange";
const WORK: &str = "test:graph/work";
const JOBS: &str = "test:graph/jobs";

/// Number of calls by caller, callee and interface.
type Calls = BTreeMap<(String, String, String), u64>;

/// One request, and all calls that it causes.
#[derive(Debug)]
struct Operation {
    path: String,
    calls: Calls,
    /// Caller and callee of each call that the request waits for.
    awaited: Vec<(&'static str, &'static str)>,
}

impl Operation {
    fn random(random: &mut StdRng) -> Self {
        let entry = *HANDLERS.choose(random).expect("there are handlers");
        let mut operation = Self {
            path: String::new(),
            calls: Calls::new(),
            awaited: Vec::new(),
        };
        operation.add(("ingress", entry), HTTP, true);
        operation.path = format!("/~{entry}/{}", operation.plan(random, entry, 2, true));
        operation
    }

    /// Returns a plan of `caller` with `depth` levels of calls, and counts them.
    fn plan(&mut self, random: &mut StdRng, caller: &'static str, depth: u32, is_awaited: bool) -> String {
        let mut plan = String::new();
        for _ in 0..random.random_range(depth..=2 * depth) {
            let others: Vec<_> = HANDLERS.into_iter().filter(|name| *name != caller).collect();
            let callee = *others.choose(random).expect("there are other handlers");
            let (step, interface) = [("http", HTTP), ("call", WORK)][random.random_range(0..2)];
            if caller != HANDLERS[0] && random.random_ratio(1, 4) {
                self.add((caller, HANDLERS[0]), JOBS, false);
                self.add(("queue", HANDLERS[0]), JOBS, false);
                plan += &format!("job.({})", self.plan(random, HANDLERS[0], depth - 1, false));
            } else {
                self.add((caller, callee), interface, is_awaited);
                plan += &format!(
                    "{step}.{callee}({})",
                    self.plan(random, callee, depth - 1, is_awaited)
                );
            }
        }
        plan
    }

    fn add(&mut self, (caller, callee): (&'static str, &'static str), interface: &str, is_awaited: bool) {
        *self
            .calls
            .entry((caller.into(), callee.into(), interface.into()))
            .or_default() += 1;
        self.awaited.extend(is_awaited.then_some((caller, callee)));
    }

    /// Returns the number of calls by caller and callee.
    fn calls_by_pair(&self) -> BTreeMap<String, f64> {
        let calls = self.calls.iter();
        sum_by_pair(calls.map(|((caller, callee, _), count)| (&**caller, &**callee, *count as f64)))
    }
}

fn sum_by_pair<'a>(calls: impl Iterator<Item = (&'a str, &'a str, f64)>) -> BTreeMap<String, f64> {
    let mut sums = BTreeMap::new();
    for (caller, callee, count) in calls {
        *sums.entry(format!("{caller} -> {callee}")).or_default() += count;
    }
    sums
}

fn key(caller: &HandlerName, callee: &HandlerName, interface: &InterfaceName) -> (String, String, String) {
    (
        caller.to_string(),
        callee.to_string(),
        interface.unversioned().to_owned(),
    )
}

fn start(others: &[&str]) -> Home {
    let mut rules = format!("[interface.\"{JOBS}\"]\nhandler = \"{}\"\n", HANDLERS[0]);
    for caller in &HANDLERS[1..] {
        rules += &format!("[edge.\"{caller} -> {JOBS}\"]\nvia = \"queue\"\n");
    }
    Home::with(&[])
        .copies("guests/call-graph", &[&HANDLERS, others].concat())
        .more_rules(&rules)
        .start()
}

/// Returns placements that differ from the one before: random groups, one of them with replicas.
fn placement(round: u64, random: &mut StdRng) -> Value {
    let mut names = HANDLERS;
    names.shuffle(random);
    match round % 3 {
        0 => json!({ "mode": "apart", "replicas": {} }),
        1 => json!({ "mode": "together", "replicas": {} }),
        _ => {
            json!({ "mode": "groups", "groups": [[names[0]], [names[1], names[2]]], "replicas": { names[0]: 2 } })
        }
    }
}

#[test]
#[ignore = "needs components"]
fn api_and_map_have_exactly_the_calls_of_each_edge() {
    let home = start(&[]);
    let mut since_start = Calls::new();
    for seed in 0..6 {
        let mut random = StdRng::seed_from_u64(seed);
        let placed = home.place(&placement(seed, &mut random));
        let transport = |(caller, callee, interface): &(String, String, String)| {
            let nodes = |name: &str| {
                let place = placed.handlers.iter().find(|(known, _)| known.as_str() == name);
                place.map_or("home", |(_, place)| place.nodes[0].as_str())
            };
            match interface.as_str() {
                JOBS if caller != "queue" => Transport::Queue,
                _ if nodes(caller) == nodes(callee) => Transport::Direct,
                _ => Transport::Quic,
            }
        };
        let idle: EdgeCosts = home.api.get("/api/v1/edges/costs");
        for edge in &idle.edges {
            let key = key(&edge.caller, &edge.callee, &edge.interface);
            assert_eq!(
                (edge.transport, &edge.sample),
                (transport(&key), &None),
                "{seed}: {key:?}"
            );
        }

        let mut expected = Calls::new();
        let mut requests = 0;
        for times in [1, 2, 4] {
            let operation = Operation::random(&mut random);
            for _ in 0..times {
                let response = home.ingress.send(Req::get(&operation.path));
                assert_eq!(response.text(), "ok", "{}", operation.path);
            }
            requests += times;
            for (edge, calls) in operation.calls {
                *since_start.entry(edge.clone()).or_default() += calls * times;
                *expected.entry(edge).or_default() += calls * times;
            }
        }
        wait_for_equal(&format!("counters of seed {seed}"), &since_start, || {
            let edges: Vec<Edge> = home.api.list("/api/v1/edges");
            let calls = |edge: &Edge| (key(&edge.caller, &edge.callee, &edge.interface), edge.calls);
            edges.iter().map(calls).collect()
        });
        let expected = (requests, expected);
        for query in [format!("?since={}", idle.now_unix_ms), String::new()] {
            wait_for_equal(&format!("costs{query} of seed {seed}"), &expected, || {
                sampled_calls(&home.api.get(&format!("/api/v1/edges/costs{query}")))
            });
        }
        assert_map_has(&home, &since_start);
    }
}

/// The calls and the failed calls that an application has made.
#[derive(Default)]
struct Ledger {
    edges: BTreeMap<(String, String, String), (u64, u64)>,
    handlers: BTreeMap<String, (u64, u64)>,
    /// The edges of removed handlers. Their counters are gone, and their traces stay.
    removed_edges: BTreeSet<(String, String, String)>,
}

impl Ledger {
    fn add(&mut self, (caller, callee, interface): (&str, &str, &str), calls: u64, failed: u64) {
        let edge = self.edges.entry((caller.into(), callee.into(), interface.into()));
        let is_stored = interface == JOBS && caller != "queue";
        let handler = (!is_stored).then(|| self.handlers.entry(callee.into()).or_default());
        for counts in handler.into_iter().chain([edge.or_default()]) {
            *counts = (counts.0 + calls, counts.1 + failed);
        }
    }

    fn remove(&mut self, handler: &str) {
        let removed = self.edges.extract_if(.., |(caller, callee, _), _| {
            caller == handler || callee == handler
        });
        self.removed_edges.extend(removed.map(|(edge, _)| edge));
        self.handlers.remove(handler);
    }

    fn send_random(&mut self, home: &Home, random: &mut StdRng) {
        for _ in 0..4 {
            let operation = Operation::random(random);
            assert_eq!(home.ingress.send(Req::get(&operation.path)).text(), "ok");
            for ((caller, callee, interface), calls) in &operation.calls {
                self.add((caller, callee, interface), *calls, 0);
            }
        }
    }

    /// Waits until the edges, their costs, the metrics, the handlers and the map have these calls and no others.
    fn assert_shown(&self, home: &Home) {
        wait_for_equal("edges", &self.edges, || {
            let edges = home.api.fetch(&endpoints::EDGES).items.into_iter();
            let counts = |edge: Edge| {
                (
                    key(&edge.caller, &edge.callee, &edge.interface),
                    (edge.calls, edge.errors),
                )
            };
            edges.map(counts).collect()
        });
        let mut of_period = BTreeMap::from_iter(self.removed_edges.iter().map(|edge| (edge.clone(), (0, 0))));
        of_period.extend(self.edges.clone());
        wait_for_equal("the edges of the period", &of_period, || {
            let costs: EdgeCosts = home.api.get("/api/v1/edges/costs?since=0");
            let mut in_costs = BTreeMap::new();
            for edge in costs.edges {
                let is_awaited = edge.sample.is_some_and(|sample| sample.overhead_share > 0.0);
                assert!(
                    !is_awaited || edge.caller.as_str() != "queue",
                    "nobody waits for a delivery"
                );
                in_costs.insert(
                    key(&edge.caller, &edge.callee, &edge.interface),
                    (edge.calls, edge.errors),
                );
            }
            in_costs
        });

        let metrics = home.api.send(Req::get("/metrics")).text();
        let mut in_metrics = BTreeMap::<_, (u64, u64)>::new();
        for line in metrics.lines().filter(|line| line.contains("{caller=")) {
            let labels: Vec<&str> = line.split('"').collect();
            let interface = labels[5].split('@').next().expect("a name");
            let edge = (labels[1].to_owned(), labels[3].to_owned(), interface.to_owned());
            let counts = in_metrics.entry(edge).or_default();
            if line.starts_with("cleave_edge_calls_total") {
                let calls: u64 = labels[8].trim_matches(['}', ' ']).parse().expect("a count");
                *counts = (
                    counts.0 + calls,
                    counts.1 + calls * u64::from(labels[7] == "failed"),
                );
            }
        }
        assert_eq!(in_metrics, self.edges);

        let called = home
            .handlers()
            .into_iter()
            .filter(|handler| handler.stats.calls > 0);
        let counts = called.map(|handler| {
            (
                handler.name.to_string(),
                (handler.stats.calls, handler.stats.errors),
            )
        });
        assert_eq!(counts.collect::<BTreeMap<_, _>>(), self.handlers);
        assert_map_has(
            home,
            &self
                .edges
                .iter()
                .map(|(edge, counts)| (edge.clone(), counts.0))
                .collect(),
        );
    }
}

/// Scenario: processes end right after their last call, while a canary runs and a policy repeats calls. Then a
/// handler is removed and installed again.
#[test]
#[ignore = "needs components"]
fn counts_outlast_placements_retries_canaries_and_removed_handlers() {
    let home = start(&["broken"]);
    let run = |line: &str| {
        let line = format!("{line} --server {}", home.url());
        cleave(&line.split(' ').collect::<Vec<_>>()).ok();
    };
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let second = folder.path().join("second.wasm");
    // An empty custom section makes it another version.
    std::fs::write(
        &second,
        [read_component("guests/call-graph"), vec![0, 2, 1, b'x']].concat(),
    )
    .expect("the folder is writable");
    run(&format!("canary start gamma {} --share 50%", second.display()));
    run("fault set broken --errors 100% --for 1h");
    run(&format!(
        "policy set alpha->{WORK} --idempotent run --retries 2 --fallback delta"
    ));
    let mut ledger = Ledger::default();
    let mut random = StdRng::seed_from_u64(7);
    for round in [0, 2, 1, 0] {
        home.place(&placement(round, &mut random));
        ledger.send_random(&home, &mut random);
        assert_eq!(home.ingress.send(Req::get("/~alpha/call.broken()")).text(), "ok");
        ledger.add(("ingress", "alpha", HTTP), 1, 0);
        ledger.add(("alpha", "broken", WORK), 3, 3);
        ledger.add(("alpha", "delta", WORK), 1, 0);
    }
    ledger.assert_shown(&home);
    // The callee reports these counts, and the callers those of the edges.
    wait_for_equal("the calls of both versions", &ledger.handlers["gamma"].0, || {
        let canary = home.api.fetch(&endpoints::CANARY.at("gamma"));
        canary.stable.calls + canary.canary.calls
    });
    run("canary promote gamma");

    // Only now a request fails.
    let failed_requests_per_s = || home.api.fetch(&endpoints::STATUS).failed_requests_per_s;
    assert_eq!(failed_requests_per_s(), 0.0);
    let failed = home.ingress.send(Req::get("/~beta/http.broken()"));
    assert_eq!(failed.status.as_u16(), 599);
    assert!(failed_requests_per_s() > 0.0);
    ledger.add(("ingress", "beta", HTTP), 1, 1);
    ledger.add(("beta", "broken", HTTP), 1, 1);

    let removed = home.api.send(Req::new(Method::DELETE, "/api/v1/handlers/beta"));
    assert!(removed.status.is_success(), "{}", removed.text());
    ledger.remove("beta");
    ledger.assert_shown(&home);
    home.install_component("beta", "guests/call-graph");
    home.wait_serving("beta");
    home.place(&placement(2, &mut random));
    ledger.send_random(&home, &mut random);
    ledger.assert_shown(&home);
}

fn wait_for_equal<T: PartialEq + std::fmt::Debug>(what: &str, expected: &T, read: impl Fn() -> T) {
    wait_for(what, || {
        let found = read();
        let is_equal = (found == *expected).then_some(());
        is_equal.ok_or_else(|| format!("{found:?}, not {expected:?}"))
    });
}

/// Returns the number of requests, and their calls as the calls per request give them.
fn sampled_calls(costs: &EdgeCosts) -> (u64, Calls) {
    let sampled = costs.edges.iter().filter_map(|edge| {
        let sample = edge.sample.as_ref()?;
        let calls = (sample.calls_per_request * f64::from(sample.requests)).round() as u64;
        assert_eq!(calls, u64::from(sample.calls));
        Some((key(&edge.caller, &edge.callee, &edge.interface), calls))
    });
    (costs.requests.into(), sampled.collect())
}

/// Checks that the map has a line for each pair of handlers with calls, and others only for imports.
fn assert_map_has(home: &Home, calls: &Calls) {
    let handlers = home.handlers();
    let imports = handlers.iter().flat_map(|handler| {
        let providers = handler.providers();
        providers.map(|callee| (handler.name.as_str(), callee.as_str()))
    });
    let called = calls
        .keys()
        .map(|(caller, callee, _)| (caller.as_str(), callee.as_str()));
    let is_between_handlers = |(caller, _): &(&str, &str)| HANDLERS.contains(caller);
    let expected: BTreeSet<_> = called.chain(imports).filter(is_between_handlers).collect();
    let map: MapLayout = home.api.get("/api/v1/map?width=1280");
    let lines = map
        .lines
        .iter()
        .map(|line| (line.caller.as_str(), line.callee.as_str()));
    assert_eq!(
        lines.filter(is_between_handlers).collect::<BTreeSet<_>>(),
        expected
    );
}

#[test]
#[ignore = "needs quiet; slow"]
fn report_and_prediction_have_exactly_the_calls_and_the_delay() {
    const DELAY_NS: i64 = 25_000_000;
    let home = start(&[]);
    // An operation with all kinds of edges, whose request crosses the split only by calls that it waits for.
    let is_suitable = |operation: &Operation| {
        let has = |interface| {
            operation
                .calls
                .keys()
                .any(|(caller, _, used)| used == interface && caller != "ingress")
        };
        let sends_jobs = operation
            .calls
            .contains_key(&("beta".into(), "worker".into(), JOBS.into()));
        [HTTP, WORK, JOBS].into_iter().all(has) && !sends_jobs && crossings(operation) >= 2
    };
    let mut operations = (0..).map(|seed| Operation::random(&mut StdRng::seed_from_u64(seed)));
    let operation = operations.find(is_suitable).expect("the seeds do not end");
    let folder = tempfile::tempdir().expect("a temporary directory can be created");
    let scenario = format!(
        "[[operations]]\nname = \"plan\"\nsteps = [{{ path = {:?} }}]\n",
        operation.path
    );
    std::fs::write(folder.path().join("plan.toml"), scenario).expect("the folder is writable");
    let run = |line: &str| {
        let server = home.url();
        let target = home.ingress.address();
        let line = format!("{line} --scenario plan.toml --server {server} --target http://{target}");
        cleave_in(folder.path(), &line.split(' ').collect::<Vec<_>>()).json()
    };
    let calls_per_request = |edges: &Value| {
        let edges = edges.as_array().expect("a list of edges").iter();
        sum_by_pair(edges.map(|edge| {
            let name = |field: &str| edge[field].as_str().expect("a name");
            (
                name("caller"),
                name("callee"),
                edge["calls_per_request"].as_f64().expect("a number"),
            )
        }))
    };

    // A prediction needs 30 requests, and a slow machine may shed some.
    let prediction = run("predict --split beta --run --rate 15 --duration 6s --warmup 500ms --json");
    assert_eq!(
        calls_per_request(&prediction["edges"]),
        operation.calls_by_pair(),
        "{prediction}"
    );

    home.place(&json!({ "mode": "together", "delay": "25ms" }));
    let report = run("load --split beta --rate 15 --duration 1s --warmup 300ms --no-save --json -");
    let placements = report["placements"].as_object().expect("placements");
    assert_eq!(placements.len(), 2, "{report}");
    for (name, placement) in placements {
        let found = calls_per_request(&placement["calls"]["edges"]);
        assert_eq!(found, operation.calls_by_pair(), "{name}: {operation:?}");
    }
    let summary: LoadSummary = serde_json::from_value(report["summary"].clone()).expect("it has a summary");
    let answer = &summary.answers[0];
    let added_ns = (answer.other_ns.expect("it ran") - answer.base_ns.expect("it ran")) as i64;
    // Each call adds the delay in both directions. One call more or less would be outside of these bounds.
    let delay_ns = 2 * DELAY_NS * crossings(&operation);
    assert!(
        (added_ns - delay_ns).abs() < 2 * DELAY_NS,
        "{delay_ns}: {summary:#?}"
    );
    let path = report["placements"][&answer.placement]["operations"][0]["critical_path"].as_array();
    let remote = path
        .expect("it has traces")
        .iter()
        .filter_map(|calls| calls["remote_calls"].as_f64());
    assert_eq!(remote.sum::<f64>().round() as i64, crossings(&operation));
}

/// Returns the number of calls to and from `beta` that a request waits for.
fn crossings(operation: &Operation) -> i64 {
    let calls = operation.awaited.iter();
    calls
        .filter(|(caller, callee)| *caller == "beta" || *callee == "beta")
        .count() as i64
}
