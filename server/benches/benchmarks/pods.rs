//! Time from a change of the list of pods until 200 pods have the new routes.
//!
//! The controller is the real one, and each pod is a real endpoint of this process on loopback. There is no API server,
//! and the pods run no handlers. So the time is that of the controller and the protocol.

use std::time::{Duration, Instant};

use cleave_common::open_files;
use cleave_kubernetes::names::INGRESS_GROUP;
use cleave_kubernetes::test_harness::Application;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::control::Routes;

use crate::table::{Row, quantile};

/// Number of handlers. Each is a group, and so is the ingress.
const HANDLERS: usize = 19;
const REPLICAS: usize = 10;
const PODS: usize = (HANDLERS + 1) * REPLICAS;
/// Number of measured changes.
const CHANGES: usize = 20;
/// The default of `[cluster] lost_after`, which also sets how often the pods report.
const LOST_AFTER: Duration = Duration::from_secs(2);
/// Pause before each change, so that it does not join the previous one.
const PAUSE: Duration = Duration::from_millis(300);
/// Limit and target, in seconds.
const LIMITS_S: (f64, f64) = (2.0, 0.5);

/// Runs the simulation.
pub fn rows(executor: &tokio::runtime::Runtime) -> Vec<Row> {
    // Each endpoint has two sockets.
    open_files::raise_limit();
    executor.block_on(async {
        let application = start().await;
        let mut seconds = Vec::new();
        for change in 0..CHANGES {
            tokio::time::sleep(PAUSE).await;
            // A pod of each group in turn stops being ready, and then is ready again.
            let pod = format!("service{}-0", change / 2 % HANDLERS);
            let elapsed = set_ready(&application, &pod, change % 2 == 1).await;
            seconds.push(elapsed.as_secs_f64());
        }
        application.tasks.cancel();

        let row = |name, q, which: &str| {
            let detail = format!("until all {PODS} pods have the new routes; {which} of {CHANGES} changes");
            Row::at_most(name, quantile(&seconds, q), LIMITS_S, &detail)
        };
        vec![
            row("pods_change_s", 0.5, "median"),
            row("pods_change_max_s", 1.0, "slowest"),
        ]
    })
}

/// Starts all pods, and waits until they serve.
async fn start() -> Application {
    let names = Vec::from_iter((0..HANDLERS).map(|index| format!("service{index}")));
    let handlers = Vec::from_iter(names.iter().map(String::as_str));
    let application = Application::start(&handlers, LOST_AFTER);
    let apart = Placement {
        mode: Mode::Apart,
        ..Placement::default()
    };
    let groups = Vec::from_iter(handlers.iter().map(|name| (*name, REPLICAS as u32)));
    application.set_workloads(apart, &groups);
    for group in handlers.iter().chain(&[INGRESS_GROUP]) {
        for replica in 0..REPLICAS {
            application.start_pod(&format!("{group}-{replica}"), group, 0);
        }
    }

    let is_complete = |routes: &Routes| routes.handlers.len() == HANDLERS * REPLICAS;
    wait_for_routes(&application, "the start", is_complete).await;
    application.pods.send_modify(|pods| {
        for pod in pods.iter_mut().flat_map(|pods| pods.values_mut()) {
            pod.is_ready = true;
        }
    });
    // The controller must see that a pod is ready before it can see the opposite.
    tokio::time::sleep(LOST_AFTER).await;
    application
}

/// Changes a pod in the list. Returns the time until all pods have routes that agree with that.
async fn set_ready(application: &Application, pod: &str, is_ready: bool) -> Duration {
    let began = Instant::now();
    application.pods.send_modify(|pods| {
        let listed = pods.as_mut().and_then(|pods| pods.get_mut(pod));
        listed.expect("the pod was started").is_ready = is_ready;
    });
    let agrees = |routes: &Routes| routes.handlers.iter().any(|route| route.node.as_str() == pod) == is_ready;
    wait_for_routes(application, pod, agrees).await;
    began.elapsed()
}

/// Waits until home's latest routes are as wanted, and all pods have them.
async fn wait_for_routes(application: &Application, what: &str, is_wanted: impl Fn(&Routes) -> bool) {
    let have_arrived = || {
        let latest = application.home.0.lock().last().cloned();
        latest.is_some_and(|routes| {
            let generations = application.generations.lock();
            let current = generations.values().filter(|own| **own >= routes.generation);
            current.count() == PODS && is_wanted(&routes)
        })
    };
    application.wait_for(what, have_arrived).await;
}
