//! Open-loop runs against servers of known behaviour.

use std::io::{Read, Write};

use cleave_common::polling::eventually;

use std::sync::Arc;
use std::time::Duration;

use crate::node::server_stats::{ServerStats, StatsReader};
use crate::statistics::bottleneck::Generator;
use crate::statistics::totals::PlacementTotals;
use cleave_load_generator::client::{Failure, Target};
use cleave_load_generator::open_loop::*;
use cleave_load_generator::progress::Sink;
use cleave_load_generator::recorder::WindowCounts;
use cleave_load_generator::stop;
use cleave_load_generator::stop::Stop;
use cleave_load_generator::test_server::{Behaviour, ClosedPort, TestServer};
use cleave_load_generator::variables::VariableValues;
use cleave_load_generator::workload::Workload;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::{Arrivals, Schedule, splitmix64};

const ONE_PAGE: &str = r#"
timeout = "30s"
[[operations]]
name = "cart"
steps = [{ path = "/cart", status = 200, contains = "here" }]
"#;

async fn plan(url: &str, scenario: &str, rate_per_s: f64, users: usize) -> OpenLoopPlan {
    let scenario = Scenario::parse(scenario).unwrap();
    let target = Target::resolve(url).await.unwrap();
    let values = VariableValues::load(&scenario, &target).await.unwrap();
    OpenLoopPlan {
        work: Arc::new(Workload {
            target,
            scenario: Arc::new(scenario),
            values: Arc::new(values),
        }),
        seed: 7,
        arrivals: Arrivals::Constant,
        rate_per_s,
        warmup: Duration::from_millis(200),
        duration: Duration::from_secs(1),
        peak: None,
        turns: None,
        journal: None,
        drain_max: None,
        users,
        adds_users: false,
        threads: 2,
        label: "test".to_owned(),
    }
}

async fn run_quietly(plan: &OpenLoopPlan, stop: &Stop) -> OpenLoopOutcome<ServerStats> {
    let sink: Sink = Arc::new(|_| {});
    let mut meter = StatsReader::client_only();
    let run = run(plan, &mut meter, stop, &sink);
    tokio::time::timeout(Duration::from_secs(60), run)
        .await
        .expect("a run has an end")
        .unwrap()
}

/// Returns the number of requests that took at least `limit`.
fn at_least(histogram: &hdrhistogram::Histogram<u64>, limit: Duration) -> u64 {
    histogram.count_between(cleave_load_generator::recorder::nanos(limit), u64::MAX)
}

/// The server delays every response for a second. At 100 requests/s, 100 are due in that time, and half of them wait
/// more than half a second. A generator that waits for responses sees only as many slow requests as it has users:
/// eight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stall_counts_from_intended_start() {
    let stall = Duration::from_secs(1);
    let fake = TestServer::start(Behaviour {
        stall: Some((60, stall)),
        ..Behaviour::default()
    })
    .await;
    let (_handle, stop) = stop::channel();
    let mut plan = plan(&fake.url, ONE_PAGE, 100.0, 8).await;
    plan.duration = Duration::from_secs(3);
    let recorder = run_quietly(&plan, &stop).await.recorder;
    assert_eq!((recorder.requests, recorder.errors), (299, 0));
    let felt = at_least(&recorder.response, stall / 2);
    let as_sent = at_least(&recorder.service, stall / 2);
    assert!(
        felt >= 48,
        "{felt} requests felt half the stall; some 50 were due in its first half"
    );
    assert!(
        (1..=16).contains(&as_sent),
        "{as_sent} requests were under way in the stall, with 8 users"
    );
    assert!(
        recorder.queued >= 80,
        "{} of some 92 waited for a user",
        recorder.queued
    );
    assert!(
        at_least(&recorder.queue_delay, stall / 4) >= 60,
        "what waited for a user was sent late and counted so"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sends_all_operations_and_excludes_warmup() {
    let fake = TestServer::start(Behaviour::default()).await;
    let (_handle, stop) = stop::channel();
    let mut plan = plan(&fake.url, cleave_load_generator::test_server::SHOP, 200.0, 16).await;
    plan.arrivals = Arrivals::Poisson;
    let discovery = fake.requests();
    let outcome = run_quietly(&plan, &stop).await;
    let scenario = &plan.work.scenario;
    let requests = |seed: u64, length: Duration, is_recorded: bool| -> u64 {
        Schedule::new(
            seed,
            plan.arrivals,
            200.0 / scenario.mean_steps(),
            &scenario.weights(),
        )
        .take_while(|arrival| Duration::from_nanos(arrival.at_ns) < length)
        .enumerate()
        .map(|(index, arrival)| {
            if is_recorded || index >= scenario.operations.len() {
                arrival.operation
            } else {
                // A warm-up begins with each operation once.
                index
            }
        })
        .map(|operation| scenario.operations[operation].steps.len() as u64)
        .sum()
    };
    let recorded = requests(plan.seed, plan.duration, true);
    assert_eq!(outcome.recorder.failures, std::collections::BTreeMap::new());
    assert_eq!(outcome.recorder.requests, recorded);
    assert_eq!(outcome.due.requests, recorded);
    assert_eq!(
        fake.requests() - discovery,
        recorded + requests(splitmix64(plan.seed, WARMUP), plan.warmup, false)
    );
    assert!(!outcome.interrupted);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn respects_user_limit() {
    let slow = Behaviour {
        together: Duration::from_millis(30),
        ..Behaviour::default()
    };
    let fake = TestServer::start(slow).await;
    let (_handle, stop) = stop::channel();
    let outcome = run_quietly(&plan(&fake.url, ONE_PAGE, 200.0, 4).await, &stop).await;
    assert_eq!(
        fake.state.in_flight_max.load(std::sync::atomic::Ordering::SeqCst),
        4
    );
    assert_eq!(outcome.recorder.requests, 199);
    assert!(outcome.recorder.queued > 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stop_returns_partial_results() {
    let fake = TestServer::start(Behaviour::default()).await;
    let (handle, stop) = stop::channel();
    let mut plan = plan(&fake.url, ONE_PAGE, 200.0, 4).await;
    plan.duration = Duration::from_secs(3600);
    let watch = async {
        eventually(async || fake.requests() >= 100).await;
        handle.stop();
    };
    let (outcome, ()) = tokio::join!(run_quietly(&plan, &stop), watch);
    assert!(outcome.interrupted && outcome.recorder.requests > 0);
    assert!(
        outcome.seconds < 60.0,
        "only what ran counts, not {} s",
        outcome.seconds
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counts_failures_by_kind_without_timing() {
    let (_handle, stop) = stop::channel();
    let fake = TestServer::start(Behaviour {
        fail_every: Some(4),
        ..Behaviour::default()
    })
    .await;
    let recorder = run_quietly(&plan(&fake.url, ONE_PAGE, 100.0, 4).await, &stop)
        .await
        .recorder;
    let failed = recorder.failures[&Failure::Status(500)];
    assert!((24..=26).contains(&failed), "{failed} of 100");
    assert_eq!(recorder.response.len(), recorder.requests - failed);

    let other_body = ONE_PAGE.replace("\"here\"", "\"there\"");
    let recorder = run_quietly(&plan(&fake.url, &other_body, 100.0, 4).await, &stop)
        .await
        .recorder;
    assert!(recorder.failures[&Failure::Body] >= 70);

    let hanging = Behaviour {
        together: Duration::from_secs(3600),
        ..Behaviour::default()
    };
    let fake = TestServer::start(hanging).await;
    let impatient = ONE_PAGE.replace("30s", "50ms");
    let recorder = run_quietly(&plan(&fake.url, &impatient, 50.0, 50).await, &stop)
        .await
        .recorder;
    assert_eq!(recorder.failures[&Failure::Timeout], recorder.requests);
    assert_eq!(
        recorder.response.len(),
        recorder.requests,
        "a timeout is a latency"
    );

    let closed = ClosedPort::reserve();
    let recorder = run_quietly(&plan(&closed.url, ONE_PAGE, 50.0, 4).await, &stop)
        .await
        .recorder;
    assert_eq!(recorder.failures[&Failure::Connect], recorder.requests);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closed_connections_count_as_broken() {
    let fake = TestServer::start(Behaviour {
        close_every: Some(4),
        ..Behaviour::default()
    })
    .await;
    let (_handle, stop) = stop::channel();
    let mut plan = plan(&fake.url, ONE_PAGE, 100.0, 4).await;
    plan.warmup = Duration::ZERO;
    let recorder = run_quietly(&plan, &stop).await.recorder;
    assert_eq!(fake.requests(), recorder.requests, "no request is repeated");
    assert_eq!(recorder.failures[&Failure::Broken], recorder.requests / 4);
    assert_eq!(recorder.errors, recorder.requests / 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fixed_latency_is_reported_exactly() {
    let delay = Duration::from_millis(20);
    let fake = TestServer::start(Behaviour {
        together: delay,
        ..Behaviour::default()
    })
    .await;
    let (_handle, stop) = stop::channel();
    let recorder = run_quietly(&plan(&fake.url, ONE_PAGE, 100.0, 64).await, &stop)
        .await
        .recorder;
    assert_eq!(at_least(&recorder.service, delay), recorder.requests);
    // Each response time is the sum of lag and service time, also on a busy machine.
    let sum = recorder.queue_delay.mean() + recorder.service.mean();
    let ratio = recorder.response.mean() / sum;
    assert!((0.99..=1.01).contains(&ratio), "{ratio}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_latency_has_both_modes() {
    let slow = Duration::from_millis(50);
    let fake = TestServer::start(Behaviour {
        slow_every: Some((10, slow)),
        ..Behaviour::default()
    })
    .await;
    let (_handle, stop) = stop::channel();
    let recorder = run_quietly(&plan(&fake.url, ONE_PAGE, 50.0, 64).await, &stop)
        .await
        .recorder;
    let at = |quantile| Duration::from_nanos(recorder.service.value_at_quantile(quantile));
    assert!(at(0.5) < slow && slow <= at(0.99), "{:?} {:?}", at(0.5), at(0.99));
}

/// At 20 requests/s, some schedules have fewer than 18 requests in their first second.
#[tokio::test]
async fn low_poisson_count_is_no_overload() {
    let fake = TestServer::start(Behaviour::default()).await;
    let mut plan = plan(&fake.url, ONE_PAGE, 20.0, 4).await;
    plan.arrivals = Arrivals::Poisson;
    let mut lowest = u64::MAX;
    for seed in 0..20 {
        plan.seed = seed;
        let due = due(&plan, plan.duration);
        let all = WindowCounts {
            answered: due.requests,
            operations: due.operations,
            postponed: 0,
        };
        let mut totals = PlacementTotals::new("target", 1);
        (totals.due, totals.recorder.window) = (due, all);
        assert!(!totals.is_overloaded(), "{due:?}");
        lowest = lowest.min(due.requests);
    }
    assert!(lowest < 18, "{lowest}");
}

/// The server needs 10 s for all requests of one second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overloaded_run_ends_in_time() {
    let fake = TestServer::start(Behaviour {
        service_time: Duration::from_millis(50),
        ..Behaviour::default()
    })
    .await;
    let (_handle, stop) = stop::channel();
    let mut plan = plan(&fake.url, ONE_PAGE, 200.0, 4).await;
    plan.warmup = Duration::ZERO;
    plan.drain_max = Some(Duration::from_millis(500));
    let recorder = run_quietly(&plan, &stop).await.recorder;
    let unsent = recorder.failures[&Failure::Unsent];
    assert_eq!(recorder.requests, 199);
    assert_eq!(fake.requests() + unsent, recorder.requests);
    assert!(unsent > recorder.requests / 2, "{unsent}");
    // Unsent requests have waited, but no server has served them.
    assert_eq!(recorder.response.len(), recorder.requests);
    assert_eq!(recorder.service.len(), fake.requests());
    assert!(at_least(&recorder.response, plan.drain_max.unwrap()) >= unsent);
}

async fn assess(plan: &OpenLoopPlan) -> Generator {
    let (_handle, stop) = stop::channel();
    let mut totals = PlacementTotals::new("target", 1);
    totals.add_block(&run_quietly(plan, &stop).await, 0);
    Generator::assess(&[totals], plan.threads, plan.users)
}

/// The server answers any number of requests in 500 ms, so 80 per second need 40 users.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_target_gets_more_users_or_the_report_names_them() {
    let fake = TestServer::start(Behaviour {
        together: Duration::from_millis(500),
        ..Behaviour::default()
    })
    .await;
    let mut plan = plan(&fake.url, ONE_PAGE, 80.0, 16).await;
    plan.warmup = Duration::ZERO;
    let few = assess(&plan).await;
    assert!(few.limited && few.ran_out_of_users, "{few:?}");
    assert!(few.reason.unwrap().contains("one of its 16 users"));

    plan.adds_users = true;
    let (_handle, stop) = stop::channel();
    let mut totals = PlacementTotals::new("target", 1);
    totals.add_block(&run_quietly(&plan, &stop).await, 0);
    assert!(
        (40..=79).contains(&totals.recorder.users),
        "{}",
        totals.recorder.users
    );
    assert_eq!((totals.recorder.queued, totals.is_overloaded()), (0, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn added_users_send_the_setup_themselves() {
    let fake = TestServer::start(Behaviour {
        together: Duration::from_millis(100),
        ..Behaviour::default()
    })
    .await;
    let scenario = format!("setup = [{{ path = \"/\" }}]\n{ONE_PAGE}");
    let mut plan = plan(&fake.url, &scenario, 100.0, 2).await;
    (plan.adds_users, plan.warmup) = (true, Duration::ZERO);
    let (_handle, stop) = stop::channel();
    let recorder = run_quietly(&plan, &stop).await.recorder;
    assert!(recorder.users >= 10 && recorder.errors == 0, "{}", recorder.users);
    assert_eq!(fake.requests(), recorder.requests + recorder.users as u64);
}

/// 100 users are needed. Eight setups at a time would add only 20 per second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn setups_of_added_users_follow_the_waiting_operations() {
    let fake = TestServer::start(Behaviour {
        together: Duration::from_millis(400),
        ..Behaviour::default()
    })
    .await;
    let scenario = format!("setup = [{{ path = \"/\" }}]\n{ONE_PAGE}");
    let mut plan = plan(&fake.url, &scenario, 250.0, 2).await;
    (plan.adds_users, plan.warmup, plan.duration) = (true, Duration::ZERO, Duration::from_secs(2));
    let (_handle, stop) = stop::channel();
    let users = run_quietly(&plan, &stop).await.recorder.users;
    assert!((100..=520).contains(&users), "{users}");
}

/// The server answers one request after the other, 100 per second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_are_not_blamed_for_a_target_that_becomes_slower() {
    let fake = TestServer::start(Behaviour {
        service_time: Duration::from_millis(10),
        ..Behaviour::default()
    })
    .await;
    let generator = assess(&plan(&fake.url, ONE_PAGE, 250.0, 48).await).await;
    assert!(generator.ran_out_of_users && !generator.limited, "{generator:?}");
}

/// Answers each request with a page that takes longer to search than to send.
fn serve_long_pages(listener: &std::net::TcpListener) {
    let page = format!("{}here", "x".repeat(1 << 20));
    let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{page}", page.len());
    let response: Arc<str> = response.into();
    while let Ok((mut peer, _)) = listener.accept() {
        let response = Arc::clone(&response);
        std::thread::spawn(move || {
            let mut request = [0; 4096];
            // A request is smaller than the buffer, and the next one follows the response.
            while peer.read(&mut request).is_ok_and(|bytes| bytes > 0) {
                if peer.write_all(response.as_bytes()).is_err() {
                    return;
                }
            }
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_saturated_generator_was_the_limit() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || serve_long_pages(&listener));
    let mut saturated = plan(&url, ONE_PAGE, 10_000.0, 8).await;
    saturated.threads = 1;
    saturated.drain_max = Some(Duration::ZERO);
    let generator = assess(&saturated).await;
    assert!(generator.limited, "{generator:?}");

    let fake = TestServer::start(Behaviour::default()).await;
    let generator = assess(&plan(&fake.url, ONE_PAGE, 20.0, 8).await).await;
    assert!(!generator.limited, "{generator:?}");
}
