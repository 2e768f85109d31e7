//! Findings in invented replays of two pages.

use std::sync::Arc;

use cleave_load_analysis::answer::ComparableAnswer;
use cleave_load_generator::client::{Failure, Target};
use cleave_load_generator::test_server::ClosedPort;
use cleave_load_generator::variables::VariableValues;
use cleave_load_model::scenario::Scenario;
use cleave_load_model::schedule::splitmix64;

use super::super::replay::{self, Exchange};
use super::*;

const SCENARIO: &str = r#"
name = "tickets"
[variables.row]
values = ["1", "2"]
[[operations]]
name = "price"
steps = [{ path = "/price/{row}" }]
[[operations]]
name = "buy"
steps = [{ method = "POST", path = "/tickets" }]
"#;

fn page(text: &str) -> AnswerResult {
    Ok(ComparableAnswer::of_text(text))
}
const VISITS: usize = 20;
const PRINT: &str = "booth -> office.print";

async fn work() -> Workload {
    let scenario = Scenario::parse(SCENARIO).unwrap();
    let target = Target::resolve(&ClosedPort::reserve().url).await.unwrap();
    let values = VariableValues::load(&scenario, &target).await.unwrap();
    Workload {
        target,
        scenario: Arc::new(scenario),
        values: Arc::new(values),
    }
}

/// Returns the findings if requests get these texts and calls. The arguments are the placement, the replay and the
/// request.
async fn find_in(answer: impl Fn(usize, usize, usize) -> (String, Option<u32>)) -> Vec<Finding> {
    find_in_outcomes(|placement, replay, request| {
        let (text, prints) = answer(placement, replay, request);
        (page(&text), prints)
    })
    .await
}

/// Like [`find_in`], with failures.
async fn find_in_outcomes(
    answer: impl Fn(usize, usize, usize) -> (AnswerResult, Option<u32>),
) -> Vec<Finding> {
    let work = work().await;
    let plan = replay::plan(&work.scenario, VISITS, 7);
    let observe = |placement: usize| {
        let exchange = |replay, request| {
            let (outcome, prints) = answer(placement, replay, request);
            Exchange {
                outcome,
                trace_id: None,
                calls: prints.map(|prints| BTreeMap::from([(PRINT.to_owned(), prints)])),
            }
        };
        let replays = (0..3).map(|replay| {
            (0..plan.requests.len())
                .map(|request| exchange(replay, request))
                .collect()
        });
        Observations {
            placement: ["together", "apart"][placement].to_owned(),
            replays: replays.collect(),
            has_restarts: placement == 1,
            calls_without_error_type: BTreeSet::new(),
        }
    };
    find(&work, &plan, &[observe(0), observe(1)])
}

#[tokio::test]
async fn each_step_has_one_finding_per_kind() {
    let findings = find_in(|placement, _, _| (format!("placement {placement}"), Some(1))).await;
    let steps: Vec<_> = findings
        .iter()
        .map(|finding| {
            let requests = finding.requests.as_ref().unwrap();
            (requests.operation.as_str(), requests.affected, requests.compared)
        })
        .collect();
    assert_eq!(steps, [("price", VISITS, VISITS), ("buy", VISITS, VISITS)]);
    assert!(
        findings
            .iter()
            .all(|finding| finding.kind == FindingKind::Answer && finding.placement == "apart")
    );
    let first = &findings[0].requests.as_ref().unwrap().first;
    assert!(
        ["GET /price/1", "GET /price/2"].contains(&first.as_str()),
        "{first}"
    );
}

#[tokio::test]
async fn random_values_are_no_finding() {
    for (seed, sides) in (0..30).flat_map(|seed| [2, 3, 10, 1_000].map(|sides| (seed, sides))) {
        let roll = |placement: usize, replay: usize, request: usize| {
            let roll = splitmix64(seed, (placement * 1_000_000 + replay * 1_000 + request) as u64) % sides;
            (format!("you rolled {roll}"), Some(u32::try_from(roll).unwrap()))
        };
        assert_eq!(find_in(roll).await, [], "seed {seed}, {sides} sides");
    }
}

#[tokio::test]
async fn repeated_calls_are_duplicates() {
    let findings = find_in(|placement, _, _| ("sold".to_owned(), Some(1 + placement as u32))).await;
    assert_eq!(findings.len(), 2);
    assert_eq!(
        (findings[0].kind, findings[0].call.as_deref()),
        (FindingKind::Duplicate, Some(PRINT))
    );
    assert_eq!(
        (findings[0].expected.as_str(), findings[0].found.as_str()),
        ("1 call", "2 calls")
    );
    // Fewer calls, and calls of which too few traces are known.
    assert_eq!(
        find_in(|placement, _, _| ("sold".to_owned(), Some(2 - placement as u32))).await,
        []
    );
    let untraced =
        |placement: usize, replay, _| ("sold".to_owned(), (replay == 0).then_some(1 + placement as u32));
    assert_eq!(find_in(untraced).await, []);
}

/// Half of all requests, each with a step of its own, follow the restart.
const MIDDLE: usize = VISITS;

#[tokio::test]
async fn lost_memory_is_state() {
    // A number that starts again with each process. The first placement never restarts.
    let number = |placement: usize, replay: usize, request: usize| {
        let number = match (placement, replay) {
            (0, _) => 1_000 * replay + request,
            (_, 2) if request >= MIDDLE => request - MIDDLE,
            _ => request,
        };
        (format!("number {number}"), None)
    };
    let findings = find_in(number).await;
    let kinds: Vec<_> = findings.iter().map(|finding| finding.kind).collect();
    assert_eq!(kinds, [FindingKind::InstanceState; 2], "{findings:?}");
    // A number in a database, and one that changed during the last replay for another reason.
    let stored = |placement: usize, replay: usize, request: usize| {
        (
            format!("number {}", 10_000 * placement + 1_000 * replay + request),
            None,
        )
    };
    assert_eq!(find_in(stored).await, []);
    let changed = |placement: usize, replay: usize, _| {
        (
            format!("price {}", 21 + usize::from((placement, replay) == (1, 2))),
            None,
        )
    };
    assert_eq!(find_in(changed).await, []);
}

#[tokio::test]
async fn requests_that_sometimes_fail_are_errors() {
    let failing = |is_failure: fn(usize, usize, usize) -> bool| {
        find_in_outcomes(move |placement, replay, request| {
            if is_failure(placement, replay, request) {
                (Err(Failure::Timeout), None)
            } else {
                (page("fine"), None)
            }
        })
    };
    let findings =
        failing(|placement, replay, request| placement == 1 && replay == 0 && request.is_multiple_of(5))
            .await;
    let kinds: Vec<_> = findings.iter().map(|finding| finding.kind).collect();
    assert_eq!(kinds, [FindingKind::Error; 2], "{findings:?}");
    assert_eq!(
        (findings[0].expected.as_str(), findings[0].found.as_str()),
        ("status 200: fine", "no response in time")
    );
    assert_eq!(
        failing(|placement, replay, request| (placement, replay, request) == (1, 0, 3)).await,
        []
    );
    assert_eq!(
        failing(|_, replay, request| (replay + request).is_multiple_of(5)).await,
        []
    );
}
