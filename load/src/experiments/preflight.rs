//! What a run finds out before it begins: whether the machine is busy, and whether the target stands the default rate.

use std::sync::Arc;
use std::time::Duration;

use cleave_load_generator::client::{Failure, Target};
use cleave_load_generator::meter::Meter;
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop::Stop;
use cleave_load_model::scenario::{Source, Variable};
use cleave_os::MachineTime;

use crate::experiments::run::{Options, prepare};
use crate::experiments::trial::{Speed, Trial, usual_rate};
use crate::node::api::Api;
use crate::node::server_stats::StatsReader;
use crate::node::sides::TrialSide;
use crate::reports::report::warnings::OTHERS_MAX;

/// Requests per second of a run whose target stands them.
pub const RATE: f64 = 100.0;
/// Time in which the machine is watched. The kernel counts its CPU time in steps of 10 ms.
const WATCH_TIME: Duration = Duration::from_millis(400);
/// Time of a request from which a few users keep a saturated target busy for seconds.
const LONG_REQUEST: Duration = Duration::from_millis(500);

/// Warns if other processes use so much of the target's machine that the run will probably not be reliable.
pub async fn warn_of_busy_machine(options: &Options, sink: &Sink) {
    if !Target::resolve(&options.target)
        .await
        .is_ok_and(|target| target.is_loopback())
    {
        return;
    }

    if cleave_os::system().machine_time().is_none() {
        let notice = "The load of this machine is not known, so no warning tells whether other processes disturb the run.";
        return sink(&Event::Notice(notice.to_owned()));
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

/// Returns [`RATE`], or at most half of the target's throughput if that rate would overload it. With a `side`, the
/// trial loads that one.
pub async fn suitable_rate(
    options: &Options,
    side: Option<TrialSide<'_>>,
    stop: &Stop,
    sink: &Sink,
) -> anyhow::Result<f64> {
    // A check must not become easier when the target becomes slower. And a trial would use up values of a sequence,
    // so that a repetition would send others.
    let is_sequence =
        |variable: &Variable| matches!(variable.source, Source::Counter(_) | Source::Row(Some(_)));
    if !options.thresholds.is_empty() || options.scenario.variables.iter().any(is_sequence) {
        return Ok(RATE);
    }

    sink(&Event::Phase("choosing a rate".to_owned()));
    let preparing = match &side {
        Some(side) => side.lease.preparation_side(&options.scenario).await?,
        None => None,
    };
    let mut work = prepare(options, preparing.as_ref()).await?.work;
    work.set_up(options.users, stop, sink).await?;
    if let Some(side) = side {
        let Some(token) = side.start().await? else {
            return Ok(RATE);
        };
        Arc::make_mut(&mut work).target.side = Some(token);
    }

    let trying = throughput_below_default(Trial::new(&work, options.seed), options.users);
    let Some(per_s) = stop.or_stopped(trying).await.flatten() else {
        return Ok(RATE);
    };

    let rate_per_s = usual_rate(per_s / 2.0);
    sink(&Event::Notice(format!(
        "Rate: {rate_per_s} requests/s, because the target did not reach {RATE} in a short trial. `--rate` sets another."
    )));
    Ok(rate_per_s)
}

/// Returns the requests per second that a target answers, if they are fewer than [`RATE`].
async fn throughput_below_default(mut trial: Trial, users: usize) -> Option<f64> {
    let limit = |speed: Speed| (speed.is_saturated && speed.per_s < RATE).then_some(speed.per_s);
    let Some(first) = trial.speed(RATE, users).await else {
        // Other failures leave no backlog, and the report shows them.
        return (trial.failure == Some(Failure::Timeout)).then_some(0.0);
    };

    // With long requests, the first trial has kept the target busy for long enough.
    let is_confirmed = first.request_seconds >= LONG_REQUEST.as_secs_f64();
    let per_s = limit(first)?;
    if is_confirmed {
        return Some(per_s);
    }
    trial.keep_busy(users).await;
    trial.speed(RATE, users).await.map_or(Some(per_s), limit)
}

#[cfg(test)]
mod tests {
    use cleave_load_generator::stop;
    use cleave_load_generator::test_server::{Behaviour, TestServer};
    use cleave_load_model::scenario::Scenario;
    use cleave_load_model::schedule::Arrivals;
    use cleave_protocol::api::load_requests::{RequestLine, scenario_for};

    use super::*;
    use crate::experiments::run::USERS;

    const SLOW: Duration = Duration::from_millis(200);

    async fn rate(behaviour: Behaviour, thresholds: &[&str]) -> f64 {
        let fake = TestServer::start(behaviour).await;
        let options = Options {
            target: fake.url.clone(),
            server: fake.url.as_str().into(),
            scenario: Scenario::parse(&format!(
                "timeout = '3s'\n{}",
                scenario_for(&[RequestLine::get("/cart")])
            ))
            .unwrap(),
            arrivals: Arrivals::Poisson,
            users: USERS,
            adds_users: true,
            seed: 1,
            thresholds: thresholds.iter().map(|text| text.parse().unwrap()).collect(),
        };
        let (_handle, stop) = stop::channel();
        let sink: Sink = Arc::new(|_| {});
        suitable_rate(&options, None, &stop, &sink).await.unwrap()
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
    async fn target_whose_requests_time_out_gets_less_than_it_serves() {
        for seconds in [2, 4] {
            let behaviour = Behaviour {
                service_time: Duration::from_secs(seconds),
                ..Behaviour::default()
            };
            assert!(rate(behaviour, &[]).await <= 0.5 / seconds as f64);
        }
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
