//! Tests of the policies with fake callees.

use std::sync::atomic::{AtomicBool, Ordering};

use cleave_common::splitmix64::mix;
use cleave_protocol::control::WithNames;
use cleave_protocol::policy::{
    BreakerPolicy, BreakerState, ConstantResult, Decisions, DefaultPolicies, EdgePolicy, EdgePolicyRoute,
    Fallback, Policies, PolicyStatus, RateLimit,
};

use super::*;

/// Returns a table with replicas of `email`, and with `spare`. Each has a node, whose name `targets` gives.
fn table_with_policy(
    defaults: DefaultPolicies,
    policy: EdgePolicy,
    targets: &[(&str, Dispatcher)],
) -> RouteTable {
    let handler = |(node, _): &(&str, _)| HandlerRoute {
        name: name(node.split('-').next().unwrap()),
        node: NodeName::parse(node).unwrap(),
        artifact: String::new(),
        http: false,
        limits: Limits::default(),
        grants: Default::default(),
    };
    let edges = vec![EdgePolicyRoute {
        caller: name("checkout"),
        interface: interface(),
        policy,
        results: vec![ConstantResult {
            function: "send".to_owned(),
            type_hash: None,
            value: b"constant".to_vec(),
            is_err: false,
        }],
    }];
    let routes = Routes {
        handlers: targets.iter().map(handler).collect(),
        interfaces: vec![InterfaceRoute {
            interface: interface(),
            providers: vec![name("email")],
        }],
        policies: WithNames(Policies {
            defaults,
            edges,
            ..Policies::default()
        }),
        ..Routes::default()
    };
    RouteTable::build(&routes, |node, _| {
        let (_, dispatcher) = targets.iter().find(|(name, _)| *name == node.as_str())?;
        Some(Target {
            dispatcher: Arc::clone(dispatcher),
            transport: Transport::Quic,
        })
    })
}

fn answering(outcome: Result<&'static [u8], ErrorCode>) -> Dispatcher {
    fake_dispatch(move |_| async move { outcome.map(|value| Reply::new(value.into())).map_err(call_error) })
}

impl Harness {
    fn with_policy(policy: EdgePolicy, targets: &[(&str, Dispatcher)]) -> Self {
        let harness = harness();
        (harness.router).swap(table_with_policy(DefaultPolicies::default(), policy, targets));
        harness
    }

    async fn value(&self, call: Call) -> Result<Bytes, ErrorCode> {
        let outcome = self.call(call).await;
        outcome.map(|reply| reply.value).map_err(|error| error.code)
    }

    fn status(&self) -> PolicyStatus {
        let mut all = self.router.decisions().into_iter();
        all.find(|(key, _)| key.callee == name("email"))
            .unwrap_or_else(|| panic!("no decision"))
            .1
    }

    /// Returns the decisions in the spans since the last call of this function.
    fn decisions_in_spans(&mut self) -> Vec<String> {
        let attributes = std::iter::from_fn(|| self.spans.try_recv().ok()).flat_map(|span| span.attributes);
        let decisions = attributes.filter_map(|(key, value)| match value {
            Value::Text(text) if key == fields::POLICY => Some(text.to_string()),
            _ => None,
        });
        decisions.collect()
    }
}

#[tokio::test]
async fn replica_that_refuses_a_call_has_a_recorded_span_as_its_parent() {
    let parents = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&parents);
    let refusing: Dispatcher = fake_dispatch(move |call| {
        seen.lock().push(call.trace.span_id);
        async { Err(call_error(ErrorCode::Overloaded)) }
    });
    let targets = [("email-1", refusing), ("email-2", answering(Ok(b"")))];
    let mut harness = Harness::with_policy(EdgePolicy::default(), &targets);
    for _ in 0..20 {
        harness.value(call(true)).await.unwrap();
    }
    let recorded =
        Vec::from_iter(std::iter::from_fn(|| harness.spans.try_recv().ok()).map(|span| span.span_id));
    let parents = parents.lock();
    assert!(!parents.is_empty() && parents.iter().all(|parent| recorded.contains(parent)));
}

#[tokio::test]
async fn refused_calls_go_to_another_replica_unless_that_is_turned_off() {
    let targets = [
        ("email-1", answering(Err(ErrorCode::Overloaded))),
        ("email-2", answering(Ok(b""))),
    ];
    let mut harness = Harness::with_policy(EdgePolicy::default(), &targets);
    for _ in 0..100 {
        harness.value(call(true)).await.unwrap();
    }
    let retried = harness.status().decisions.retried;
    assert!((2..10).contains(&retried), "{retried}");
    let decisions = harness.decisions_in_spans();
    assert_eq!(decisions, vec!["retry, refused by email-1"; retried as usize]);
    assert_eq!(harness.counts(), Some((100, 0, 0)));

    (harness.router).swap(table_with_policy(
        DefaultPolicies::OFF,
        EdgePolicy::default(),
        &targets,
    ));
    for _ in 0..100 {
        let _ = harness.value(call(false)).await;
    }
    assert!((30..70).contains(&harness.counts().unwrap().1));
}

#[tokio::test]
async fn ejection_outlasts_new_routes() {
    let targets = [
        ("email-1", answering(Err(ErrorCode::Trapped))),
        ("email-2", answering(Ok(b""))),
    ];
    let defaults = DefaultPolicies {
        balancing: false,
        ..DefaultPolicies::default()
    };
    let harness = harness();
    for _ in 0..40 {
        (harness.router).swap(table_with_policy(defaults, EdgePolicy::default(), &targets));
        for _ in 0..4 {
            let _ = harness.value(call(false)).await;
        }
    }
    let status = harness.status();
    assert_eq!(status.ejected, [NodeName::parse("email-1").unwrap()]);
    assert_eq!((status.decisions.ejected, status.decisions.retried), (1, 0));
}

#[tokio::test]
async fn breaker_opens_for_failures_but_not_for_errors_of_the_handler() {
    let is_broken = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_broken);
    let callee = fake_dispatch(move |_| {
        let reply = Reply {
            is_err: true,
            ..Reply::new(Bytes::new())
        };
        std::future::ready(if flag.load(Ordering::Relaxed) {
            Err(call_error(ErrorCode::Trapped))
        } else {
            Ok(reply)
        })
    });
    let policy = EdgePolicy {
        breaker: Some(BreakerPolicy {
            failures: 3,
            pause_ms: 600_000,
        }),
        fallback: Some(Fallback::Values(Default::default())),
        ..EdgePolicy::default()
    };
    let targets = [("email", Arc::clone(&callee) as Dispatcher)];
    let mut harness = Harness::with_policy(policy.clone(), &targets);
    for _ in 0..10 {
        assert_eq!(harness.value(call(false)).await.unwrap(), "");
    }
    assert_eq!(harness.status().breaker, Some(BreakerState::Closed));
    is_broken.store(true, Ordering::Relaxed);
    for _ in 0..4 {
        assert_eq!(harness.value(call(true)).await.unwrap(), "constant");
    }
    let decisions = harness.decisions_in_spans();
    assert_eq!(
        decisions[2..],
        [
            "fallback after trapped",
            "breaker open",
            "fallback after unreachable"
        ]
    );
    let decisions = Decisions {
        breaker_opened: 1,
        breaker_refused: 1,
        fallback: 4,
        ..Decisions::default()
    };
    let status = harness.status();
    assert_eq!(
        (status.breaker, status.decisions),
        (Some(BreakerState::Open), decisions)
    );
    assert_eq!(
        (callee.seen.lock().len(), harness.counts()),
        (13, Some((14, 4, 10)))
    );

    for policy in [EdgePolicy::default(), policy] {
        (harness.router).swap(table_with_policy(DefaultPolicies::default(), policy, &targets));
    }
    assert_eq!(harness.status().breaker, Some(BreakerState::Closed));
}

#[tokio::test]
async fn call_whose_retry_is_refused_has_the_error_of_its_attempt() {
    let policy = EdgePolicy {
        rate_limit: Some(RateLimit {
            calls: 1,
            period_ms: 600_000,
            burst: 1,
        }),
        idempotent: vec!["send".to_owned()],
        retries: 2,
        ..EdgePolicy::default()
    };
    let harness = Harness::with_policy(policy, &[("email", answering(Err(ErrorCode::Trapped)))]);
    let error = harness.call(call(false)).await.unwrap_err();
    assert_eq!((error.code, error.unsent), (ErrorCode::Trapped, false));
    assert_eq!(harness.status().decisions.rate_limited, 1);
}

#[tokio::test]
async fn rate_limit_and_missing_callee_lead_to_the_fallback() {
    let policy = EdgePolicy {
        rate_limit: Some(RateLimit {
            calls: 1,
            period_ms: 600_000,
            burst: 1,
        }),
        fallback: Some(Fallback::Handler(name("spare"))),
        ..EdgePolicy::default()
    };
    let targets = [
        ("spare", answering(Ok(b"spare"))),
        ("email", answering(Ok(b"email"))),
    ];
    let harness = Harness::with_policy(policy.clone(), &targets);
    assert_eq!(harness.value(call(false)).await.unwrap(), "email");
    assert_eq!(harness.value(call(false)).await.unwrap(), "spare");
    (harness.router).swap(table_with_policy(
        DefaultPolicies::default(),
        policy,
        &targets[..1],
    ));
    assert_eq!(harness.value(call(false)).await.unwrap(), "spare");
    assert_eq!(harness.status().decisions.rate_limited, 1);
}

#[tokio::test]
async fn only_idempotent_functions_run_twice() {
    // The runs of each call, whose arguments are its number.
    let runs = Arc::new(Mutex::new([0_u8; 200]));
    let flaky = |seed: u64| -> Dispatcher {
        let runs = Arc::clone(&runs);
        fake_dispatch(move |call| {
            let number = usize::from(call.args[0]);
            let mut runs = runs.lock();
            let drawn = mix(seed << 32 | (number as u64) << 8 | u64::from(runs[number])) % 10;
            let codes = [
                ErrorCode::Overloaded,
                ErrorCode::Trapped,
                ErrorCode::Unreachable,
                ErrorCode::Deadline,
            ];
            runs[number] += u8::from(drawn > 0);
            let error = codes.get(drawn as usize).map(|code| call_error(*code));
            std::future::ready(error.map_or_else(|| Ok(Reply::new(Bytes::new())), Err))
        })
    };
    let policy = EdgePolicy {
        idempotent: vec!["peek".to_owned()],
        retries: 2,
        fallback: Some(Fallback::Handler(name("spare"))),
        ..EdgePolicy::default()
    };
    let harness = Harness::with_policy(
        policy,
        &[("email-1", flaky(1)), ("email-2", flaky(2)), ("spare", flaky(3))],
    );
    for number in 0..200_u8 {
        let call = Call {
            function: Arc::new(FunctionPath::new(
                interface(),
                ["peek", "send"][usize::from(number % 2)],
            )),
            args: vec![number].into(),
            ..call(false)
        };
        let _ = harness.value(call).await;
    }
    let most = |first: usize| runs.lock()[first..].iter().step_by(2).max().copied();
    assert!(most(0) > Some(1) && most(0) <= Some(4));
    assert_eq!(most(1), Some(1));
}

#[tokio::test]
async fn all_shed_calls_are_counted_but_only_some_get_a_span() {
    let callee = fake_dispatch(async |_| Err(CallError::shed("as the test says")));
    let mut harness = Harness::with_policy(EdgePolicy::default(), &[("email", callee)]);
    for _ in 0..2_000 {
        assert_eq!(harness.value(call(false)).await, Err(ErrorCode::Overloaded));
    }
    assert_eq!(
        (harness.status().decisions.shed, harness.counts()),
        (2_000, Some((2_000, 2_000, 0)))
    );
    let decisions = harness.decisions_in_spans();
    assert!((100..1_500).contains(&decisions.len()) && decisions[0] == "shed");
}

#[test]
fn decisions_of_ended_processes_stay_without_their_state() {
    let harness = harness();
    let node = NodeName::parse("checkout").unwrap();
    let report = |incarnation, shed, breaker| {
        let decisions = Decisions {
            shed,
            ..Decisions::default()
        };
        let edge = cleave_protocol::policy::EdgeDecisions {
            caller: name("checkout"),
            callee: name("email"),
            interface: interface(),
            status: PolicyStatus {
                decisions,
                breaker,
                ejected: Vec::new(),
            },
        };
        harness.router.merge_decisions(&node, incarnation, vec![edge]);
        (harness.status().decisions.shed, harness.status().breaker)
    };
    report(1, 3, None);
    assert_eq!(
        report(1, 5, Some(BreakerState::Open)),
        (5, Some(BreakerState::Open))
    );
    assert_eq!(report(2, 1, None), (6, None));
    assert_eq!(report(1, 9, Some(BreakerState::Open)), (6, None));
}
