//! What a run finds out before it begins: whether the machine is busy, and whether the target stands the default rate.

use std::time::Duration;

use load_generator::client::Target;
use load_generator::meter::Meter;
use load_generator::progress::{Event, Sink};
use load_generator::stop::Stop;
use load_model::scenario::{Source, Variable};

use crate::experiments::run::{Options, prepare};
use crate::experiments::trial::{Speed, Trial, usual_rate};
use crate::node::api::Api;
use crate::node::process::MachineTime;
use crate::node::server_stats::StatsReader;
use crate::reports::report::warnings::OTHERS_MAX;

/// Requests per second of a run whose target stands them.
pub const RATE: f64 = 100.0;
/// Time in which the machine is watched. The kernel counts its CPU time in steps of 10 ms.
const WATCH_TIME: Duration = Duration::from_millis(400);

/// Warns if other processes use so much of the target's machine that the run will probably not be reliable.
pub async fn warn_of_busy_machine(options: &Options, sink: &Sink) {
    if !Target::resolve(&options.target)
        .await
        .is_ok_and(|target| target.is_loopback())
    {
        return;
    }

    let mut meter = StatsReader::new(Api::new(&options.server));
    let before = meter.read().await;
    tokio::time::sleep(WATCH_TIME).await;
    let others = meter.read().await.other_processes_since(&before);

    if let Some(share) = MachineTime::busy_share(others).filter(|share| *share >= OTHERS_MAX) {
        sink(&Event::Notice(format!(
            "Warning: The machine is busy: other processes use {:.0} % of its CPU time. Unless they stop, this run \
             takes longer and is not reliable.",
            share * 100.0
        )));
    }
}

/// Returns [`RATE`], or at most half of the target's throughput if that rate would overload it.
pub async fn suitable_rate(options: &Options, stop: &Stop, sink: &Sink) -> anyhow::Result<f64> {
    // A check must not become easier when the target becomes slower. And a trial would use up values of a sequence,
    // so that a repetition would send others.
    let is_sequence =
        |variable: &Variable| matches!(variable.source, Source::Counter(_) | Source::Row(Some(_)));
    if !options.thresholds.is_empty() || options.scenario.variables.iter().any(is_sequence) {
        return Ok(RATE);
    }

    sink(&Event::Phase("choosing a rate".to_owned()));
    let work = prepare(options).await?.work;
    work.set_up(options.users, stop, sink).await?;

    let mut trial = Trial::new(&work, options.seed);
    let is_too_slow = |speed: &Speed| speed.is_saturated && speed.per_s < RATE;
    let confirmed = async {
        trial.speed(RATE, options.users).await.filter(is_too_slow)?;
        trial.keep_busy(options.users).await;
        trial.speed(RATE, options.users).await.filter(is_too_slow)
    };
    let Some(speed) = stop.or_stopped(confirmed).await.flatten() else {
        return Ok(RATE);
    };

    let rate_per_s = usual_rate(speed.per_s / 2.0);
    sink(&Event::Notice(format!(
        "Rate: {rate_per_s} requests/s, because the target did not reach {RATE} in a short trial. `--rate` sets another."
    )));
    Ok(rate_per_s)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use load_generator::stop;
    use load_generator::test_server::{Behaviour, TestServer};
    use load_model::scenario::Scenario;
    use load_model::schedule::Arrivals;
    use protocol::api::load_tests::scenario_for_path;

    use super::*;
    use crate::experiments::run::USERS;

    const SLOW: Duration = Duration::from_millis(200);

    async fn rate(behaviour: Behaviour, thresholds: &[&str]) -> f64 {
        let fake = TestServer::start(behaviour).await;
        let options = Options {
            target: fake.url.clone(),
            server: fake.url.as_str().into(),
            scenario: Scenario::parse(&scenario_for_path("/cart")).unwrap(),
            arrivals: Arrivals::Poisson,
            users: USERS,
            adds_users: true,
            seed: 1,
            thresholds: thresholds.iter().map(|text| text.parse().unwrap()).collect(),
        };
        let (_handle, stop) = stop::channel();
        let sink: Sink = Arc::new(|_| {});
        suitable_rate(&options, &stop, &sink).await.unwrap()
    }

    #[tokio::test]
    async fn target_that_serves_five_requests_per_second_gets_at_most_two() {
        let one_at_a_time = Behaviour {
            service_time: SLOW,
            ..Behaviour::default()
        };
        assert!(rate(one_at_a_time.clone(), &[]).await <= 2.0);
        assert_eq!(rate(one_at_a_time, &["p99<1s"]).await, RATE);
    }

    #[tokio::test]
    async fn target_that_only_waits_or_fails_gets_the_default() {
        let waiting = Behaviour {
            together: SLOW,
            ..Behaviour::default()
        };
        let failing = Behaviour {
            fail_every: Some(1),
            ..Behaviour::default()
        };
        assert_eq!([rate(waiting, &[]).await, rate(failing, &[]).await], [RATE; 2]);
    }
}
