//! The test suite that every engine must pass: [`run`].
//!
//! - Each case tests promises of [`Engine`] on queues of its own, so all cases run at the same time on one server.
//! - A failure names the case and the broken promise. One run reports all failures.
//! - Waits follow from short leases and delays. A slow machine makes the suite slower, but breaks no case.
//! - Two engines with the same settings stand for two machines.
//!
//! [`workload`] drives an engine with random producers and consumers, and [`history`] checks what they have seen.

mod admin;
mod attempts;
mod case;
mod delivery;
pub mod history;
mod leases;
mod limits;
mod machines;
mod moves;
mod order;
mod reconfigured;
mod restart;
mod selections;
pub mod servers;
mod topics;
pub mod workload;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::timeout;

use crate::{Engine, EngineKind, EngineOptions};
use case::{Broken, Case, CaseResult};

/// Time after which a case is stuck. It is longer than all waits of a case.
const CASE_TIMEOUT: Duration = Duration::from_secs(180);

/// Runs all cases.
///
/// `open` opens an engine, each time on the same initially empty server or file. Except for SQLite, which serves one
/// machine, two engines are open at the same time.
///
/// # Panics
///
/// Panics with a list of the broken promises.
pub async fn run(open: impl Fn(EngineOptions) -> BoxFuture<'static, Arc<dyn Engine>>) {
    let first = open(EngineOptions::default()).await;
    let guarantee = first.guarantee();
    first.close().await;
    drop(first);
    let cases = all_cases();
    let mut options = EngineOptions::default();
    for case in &cases {
        case.configure(&mut options);
    }
    restart::configure(&mut options);
    let engine = open(options.clone()).await;
    let other = if guarantee.engine == EngineKind::Sqlite {
        Arc::clone(&engine)
    } else {
        open(options.clone()).await
    };
    let one = &engine;
    let two = &other;
    let outcomes = cases.iter().map(|case| async move {
        let outcome = timeout(CASE_TIMEOUT, case.run(Arc::clone(one), Arc::clone(two)))
            .await
            .unwrap_or_else(|_| Err(Broken("an operation never ends".into())));
        describe_failure(case.name, outcome)
    });
    let mut failures: Vec<String> = join_all(outcomes).await.into_iter().flatten().collect();
    let restarted = restart::check([engine, other], &open, options).await;
    failures.extend(describe_failure("restart", restarted));
    let lowered = reconfigured::lowered_limit(&open).await;
    failures.extend(describe_failure("lowered_limit", lowered));
    if guarantee.engine != EngineKind::Sqlite {
        let elsewhere = reconfigured::subscriber_elsewhere(&open).await;
        failures.extend(describe_failure("subscriber_elsewhere", elsewhere));
    }
    assert!(
        failures.is_empty(),
        "{} breaks its contract:\n{}",
        guarantee.engine,
        failures.join("\n")
    );
}

fn all_cases() -> Vec<Case> {
    [
        delivery::cases(),
        leases::cases(),
        attempts::cases(),
        order::cases(),
        limits::cases(),
        admin::cases(),
        selections::cases(),
        topics::cases(),
        machines::cases(),
        moves::cases(),
        workload::cases(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn describe_failure(case: &str, outcome: CaseResult) -> Option<String> {
    let Broken(promise) = outcome.err()?;
    Some(format!("- {case}: {promise}"))
}
