//! The short check before a comparison: concurrent requests must get the same answers after the split.
//!
//! Replays one after the other keep one instance of each handler busy, so a callee that remembers something between two
//! calls looks correct. With concurrent requests, the second call can reach another instance. Such differences come and go,
//! so each answer counts by itself, in what the reference keeps stable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cleave_load_analysis::answer::{self, AnswerResult};
use cleave_load_generator::client::Failure;
use cleave_load_generator::progress::Sink;
use cleave_load_generator::stop::Stop;
use cleave_protocol::HandlerName;
use cleave_protocol::api::composition::DeployQuery;
use cleave_protocol::api::endpoints;
use tokio::task::JoinSet;

use super::analysis::count_unstable;
use super::replay::{self, PlannedRequest, Visitors};
use super::{INTERVAL_MIN, STOPPED};
use crate::experiments::driver::Driver;
use crate::experiments::run::Options;
use crate::node::side::Side;
use crate::node::sides::Sides;
use crate::reports::changed_answers::ChangedAnswers;

/// Number of visitors who send at the same time.
const CONCURRENCY: u64 = 8;
/// Replays of each side. The reference gets as many before and after the others.
const REPLAYS: usize = 2;
/// Time that the visits of a replay may need together, and the bounds of their number.
const REPLAY_TIME: Duration = Duration::from_millis(500);
const VISITS_MIN: usize = 4;
const VISITS_MAX: usize = 64;
/// Smallest number of changed answers that is not taken for a rare random value.
const CHANGED_MIN: usize = 3;
/// Time in which the node must have loaded a file that it has compiled before.
const DEPLOY_TIMEOUT: Duration = Duration::from_secs(120);

/// A composed file that runs as its parts.
#[derive(Debug, Clone)]
pub struct ComposedFile {
    pub handler: HandlerName,
    pub bytes: Vec<u8>,
}

/// Result of the check.
#[derive(Debug)]
pub struct Checked {
    /// Number of answers that were compared with the reference.
    pub compared: usize,
    /// True if the reference itself has values that differ between replays. They are not compared.
    pub has_varying_values: bool,
    /// True if an answer of the reference was too large to be compared.
    pub has_oversized_answer: bool,
    /// True if a request with such an answer gets a server error after the split.
    pub oversized_answer_fails: bool,
    pub changed: Vec<ChangedAnswers>,
}

/// The answers to all requests, in order.
type Answers = Vec<AnswerResult>;

/// Compares the sides with the first one, or all of them with the whole files if there are any. It deploys these files,
/// so the node must be a temporary one. They run as parts afterwards.
pub async fn run(
    options: &Options,
    sides: &[Side],
    composed: &[ComposedFile],
    stop: &Stop,
    sink: &Sink,
) -> anyhow::Result<Checked> {
    let (first, others) = sides.split_first().context("a check needs a placement")?;
    let (reference, others) = match composed {
        [] => (first.name.as_str(), others),
        _ => ("the whole file", sides),
    };
    let check = Check::new(Driver::new(options, stop, sink).await?).await?;

    // The reference comes before and after the others. What changes with the time or with stored data then differs in
    // it too.
    let (expected, found) = if composed.is_empty() {
        let order: Vec<usize> = (0..sides.len()).chain([0]).collect();
        let mut answers = check.replay(sides, &order).await?;
        (answers.remove(0), answers)
    } else {
        let mut expected = check.replay_whole(first, composed).await?;
        let order: Vec<usize> = (0..sides.len()).collect();
        let found = check.replay(sides, &order).await?;
        expected.extend(check.replay_whole(first, composed).await?);
        (expected, found)
    };

    let mut checked = Checked {
        compared: 0,
        has_varying_values: false,
        has_oversized_answer: expected.iter().flatten().any(is_oversized),
        oversized_answer_fails: found.iter().any(|found| oversized_answer_fails(&expected, found)),
        changed: Vec::new(),
    };
    for indexes in check.steps(&expected).values() {
        checked.has_varying_values |= has_varying_values(indexes, &expected);
        for (side, found) in others.iter().zip(&found) {
            let (compared, change) = compare(indexes, &expected, found);
            checked.compared += compared;
            checked.changed.extend(change.map(|change| ChangedAnswers {
                request: replay::describe_request(&check.driver.work, &check.requests[change.first]),
                reference: reference.to_owned(),
                side: side.name.clone(),
                changed: change.count,
                compared,
                expected: change.expected,
                found: change.found,
            }));
        }
    }
    Ok(checked)
}

struct Check<'d> {
    driver: Driver<'d>,
    requests: Vec<PlannedRequest>,
}

impl<'d> Check<'d> {
    /// Plans as many visits as the speed of the application allows.
    async fn new(driver: Driver<'d>) -> anyhow::Result<Self> {
        let options = driver.options;
        let plan = |visits| replay::plan(&options.scenario, visits, options.seed).requests;
        let mut check = Self {
            driver,
            requests: plan(1),
        };

        // The first visit can wait for cold starts.
        check.send(&check.driver).await?;
        let began = Instant::now();
        check.send(&check.driver).await?;
        let visits = REPLAY_TIME.div_duration_f64(began.elapsed()) as usize;
        let visits = visits.clamp(VISITS_MIN, VISITS_MAX);

        let Driver { work, stop, sink, .. } = &check.driver;
        work.set_up(visits, stop, sink).await?;
        check.requests = plan(visits);
        Ok(check)
    }

    async fn replay_whole(&self, side: &Side, composed: &[ComposedFile]) -> anyhow::Result<Vec<Answers>> {
        self.deploy(composed, false).await?;
        let answers = self.replay(std::slice::from_ref(side), &[0]).await?.remove(0);
        self.deploy(composed, true).await?;
        Ok(answers)
    }

    async fn deploy(&self, composed: &[ComposedFile], as_parts: bool) -> anyhow::Result<()> {
        let server = self.driver.options.server.waiting(DEPLOY_TIMEOUT);
        for ComposedFile { handler, bytes } in composed {
            let endpoint = endpoints::DEPLOY_HANDLER.at(handler).query(&DeployQuery {
                parts: Some(as_parts),
                migrate: None,
            });
            server
                .upload(&endpoint, "application/wasm", bytes.clone().into())
                .await
                .with_context(|| format!("deploy `{handler}` again"))?;
        }
        Ok(())
    }

    /// Starts the sides, and replays on those with the indexes of `order`. Returns the replays of each side.
    async fn replay(&self, sides: &[Side], order: &[usize]) -> anyhow::Result<Vec<Vec<Answers>>> {
        let Driver {
            options,
            api,
            stop,
            sink,
            ..
        } = &self.driver;
        // New processes would shed some of so many calls at once.
        let without_policies = |side: &Side| Side {
            policies: Some(false),
            ..side.clone()
        };
        let sides: Vec<Side> = sides.iter().map(without_policies).collect();

        let title = "check of the answers".to_owned();
        let replays = options.compare(title, stop, sink, async |lease| {
            let mut running = Sides::new(lease, api, &sides).await?;
            ensure!(running.start().await?, STOPPED);

            let mut replays = vec![Vec::new(); sides.len()];
            for &side in order {
                let driver = self.driver.of_side(&running, side);
                driver.phase(format!("checking the answers in `{}`", sides[side].name));
                for _ in 0..REPLAYS {
                    replays[side].push(self.send(&driver).await?);
                }
            }
            ensure!(lease.is_undisturbed().await, STOPPED);
            Ok(replays)
        });
        replays.await
    }

    /// Sends all requests. Those of one visitor stay in their order.
    async fn send(&self, driver: &Driver<'_>) -> anyhow::Result<Answers> {
        let mut lanes = JoinSet::new();
        for lane in 0..CONCURRENCY {
            let own = self.requests.iter().copied().enumerate();
            let own = own.filter(|(_, request)| request.visitor % CONCURRENCY == lane);
            let (indexes, requests): (Vec<_>, Vec<_>) = own.unzip();
            let work = Arc::clone(&driver.work);
            let stop = driver.stop.clone();
            lanes.spawn(async move {
                let replay = replay::run(&work, &requests, &mut Visitors::new(), INTERVAL_MIN, &stop).await?;
                Some(indexes.into_iter().zip(replay))
            });
        }

        let mut answers = BTreeMap::new();
        for lane in lanes.join_all().await {
            answers.extend(
                lane.context(STOPPED)?
                    .map(|(index, exchange)| (index, exchange.outcome)),
            );
        }
        Ok(answers.into_values().collect())
    }

    /// Returns the indexes of the requests of each step, without those that fail in the reference.
    fn steps(&self, expected: &[Answers]) -> BTreeMap<(usize, usize), Vec<usize>> {
        let mut steps = BTreeMap::<_, Vec<_>>::new();
        for (index, request) in self.requests.iter().enumerate() {
            let step = &self.driver.work.scenario.operations[request.operation].steps[request.step];
            let succeeds = |answers: &Answers| {
                answers[index]
                    .as_ref()
                    .is_ok_and(|one| step.expect.allows(one.status))
            };
            if expected.iter().any(succeeds) {
                steps
                    .entry((request.operation, request.step))
                    .or_default()
                    .push(index);
            }
        }
        steps
    }
}

/// The answers to the requests of one step that differ from the reference.
#[derive(Debug)]
struct Change {
    /// The index of the first such request.
    first: usize,
    count: usize,
    expected: String,
    found: String,
}

/// Returns the number of compared answers, and their change if chance does not explain it.
fn compare(indexes: &[usize], expected: &[Answers], found: &[Answers]) -> (usize, Option<Change>) {
    let mut compared = Vec::new();
    for index in indexes {
        let expected = Vec::from_iter(expected.iter().map(|answers| &answers[*index]));
        let found = found
            .iter()
            .map(|answers| &answers[*index])
            .filter(|found| !is_overloaded(found));
        compared.extend(found.map(|found| (*index, answer::compare(&expected, &[found]))));
    }

    let changes = compared
        .iter()
        .filter_map(|(index, one)| Some((*index, one.change.as_ref()?)));
    let changes = Vec::from_iter(changes);
    let is_stable = changes.len() >= CHANGED_MIN + count_unstable(&compared, &changes);
    let change = changes
        .first()
        .filter(|_| is_stable)
        .map(|(first, change)| Change {
            first: *first,
            count: changes.len(),
            expected: change.expected.clone(),
            found: change.found.clone(),
        });
    (compared.len(), change)
}

fn has_varying_values(indexes: &[usize], expected: &[Answers]) -> bool {
    indexes.iter().any(|index| {
        let expected = Vec::from_iter(expected.iter().map(|answers| &answers[*index]));
        !answer::compare(&expected, &expected[..1]).noise.is_empty()
    })
}

fn is_oversized(outcome: &AnswerResult) -> bool {
    matches!(outcome, Err(Failure::TooLarge))
}

/// Such an answer cannot be compared. But a large value may fit a call within a file, and no call between handlers.
fn oversized_answer_fails(expected: &[Answers], found: &[Answers]) -> bool {
    let requests = expected.first().map_or(0, Vec::len);
    let fails = |outcome: &AnswerResult| answer::is_failure(outcome) && !is_overloaded(outcome);
    (0..requests).any(|index| {
        expected.iter().all(|answers| is_oversized(&answers[index]))
            && found.iter().all(|answers| fails(&answers[index]))
    })
}

/// Returns true for a request that was refused or timed out. That is a cost of the split, which the comparison measures.
fn is_overloaded(outcome: &AnswerResult) -> bool {
    !outcome
        .as_ref()
        .is_ok_and(|answer| ![429, 503, 504].contains(&answer.status))
}

#[cfg(test)]
mod tests {
    use cleave_load_analysis::answer::ComparableAnswer;
    use cleave_load_model::schedule::splitmix64;

    use super::*;

    /// Returns the number of changed answers that is reported. `body` gets true for the split, and a random number.
    fn reported(seed: u64, body: impl Fn(bool, u64) -> String) -> Option<usize> {
        let replay = |number: usize| {
            let random = |index| splitmix64(splitmix64(seed, number as u64), index as u64);
            let answer = |index| {
                Ok(ComparableAnswer::of_text(&body(
                    number >= 2 * REPLAYS,
                    random(index),
                )))
            };
            Answers::from_iter((0..VISITS_MAX).map(answer))
        };
        let replays = Vec::from_iter((0..3 * REPLAYS).map(replay));
        let (expected, found) = replays.split_at(2 * REPLAYS);

        let (compared, change) = compare(&Vec::from_iter(0..VISITS_MAX), expected, found);
        assert_eq!(compared, REPLAYS * VISITS_MAX);
        change.map(|change| change.count)
    }

    #[test]
    fn only_a_server_error_in_place_of_an_oversized_answer_is_blamed_on_the_split() {
        let with_status = |status| {
            let mut answer = ComparableAnswer::of_text("");
            answer.status = status;
            Ok(answer)
        };
        for (expected, found, is_blamed) in [
            (Err(Failure::TooLarge), with_status(502), true),
            (Err(Failure::TooLarge), with_status(503), false),
            (Err(Failure::TooLarge), Err(Failure::TooLarge), false),
            (with_status(502), with_status(502), false),
        ] {
            assert_eq!(
                oversized_answer_fails(&[vec![expected]], &[vec![found]]),
                is_blamed
            );
        }
    }

    #[test]
    fn wrong_value_beside_a_random_one_is_counted() {
        let always = reported(1, |is_split, random| {
            format!("order {random}: {}", if is_split { 0 } else { 7 })
        });
        assert_eq!(always, Some(REPLAYS * VISITS_MAX));

        let tenth = |is_split, random: u64| if is_split && random.is_multiple_of(10) { 0 } else { 7 };
        let sometimes = reported(1, |is_split, random| format!("total {}", tenth(is_split, random)));
        assert!(
            sometimes.is_some_and(|count| (5..=22).contains(&count)),
            "{sometimes:?}"
        );
    }

    #[test]
    fn values_that_vary_in_the_reference_are_noticed() {
        let replays = |bodies: [&str; 3]| bodies.map(|body| vec![Ok(ComparableAnswer::of_text(body))]);
        assert!(!has_varying_values(&[0], &replays(["stock 7"; 3])));
        assert!(has_varying_values(
            &[0],
            &replays(["stock 7", "stock 7", "stock 8"])
        ));
    }

    #[test]
    fn random_values_are_seldom_taken_for_a_change() {
        // The rarer the second value, the more often the reference lacks it.
        for one_in in [2, 10, 50, 200] {
            let body = |_, random: u64| format!("variant {}", u8::from(random.is_multiple_of(one_in)));
            let alarms = (0..100).filter_map(|seed| reported(seed, body)).count();
            assert!(alarms <= 2, "{alarms} of 100 runs, with 1 in {one_in}");
        }
    }
}
