//! Tests of calls: encoding, rejections and cancellation.

use futures_util::future::join_all;

use super::*;

#[tokio::test]
async fn transmits_call_and_reply_unchanged() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    let mut sent = call("echo", "hello");
    sent.trace.sampled = true;
    let reply = with_watchdog(client.dispatch(sent.clone())).await.unwrap();
    assert_eq!((reply.value.as_ref(), reply.is_err), (&b"hello"[..], false));
    assert!(reply.sent_ns > 0);
    let seen = cart.handler.received_calls().remove(0);
    assert_eq!(seen.caller, name("web"));
    assert_eq!(seen.handler, Some(name("cart")));
    assert_eq!(seen.function, sent.function);
    assert_eq!(seen.type_hash, Some(HASH));
    assert_eq!((seen.trace, seen.hop), (sent.trace, sent.hop));
    assert!(
        seen.deadline <= sent.deadline + WATCHDOG,
        "what remains was carried over"
    );

    let reply = with_watchdog(client.dispatch(call("err", "no"))).await.unwrap();
    assert_eq!((reply.value.as_ref(), reply.is_err), (&b"no"[..], true));
    let error = with_watchdog(client.dispatch(call("trap", "")))
        .await
        .unwrap_err();
    let expected = CallError::new(ErrorCode::Trapped, "unreachable executed").with_detail("at f");
    assert_eq!(error, expected);
}

#[tokio::test]
async fn returns_stages_for_sampled_calls() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    for function in ["staged", "echo"] {
        let began = Instant::now();
        let mut sampled = call(function, "x");
        sampled.trace.sampled = true;
        let stages = with_watchdog(client.dispatch(sampled))
            .await
            .unwrap()
            .stages
            .unwrap();
        let parts = stages.decode + stages.wait + stages.run + stages.outgoing + stages.encode;
        assert!(stages.total > 0 && parts == stages.total, "{stages:?}");
        assert!(u128::from(stages.total) <= began.elapsed().as_nanos());
        let plain = with_watchdog(client.dispatch(call(function, "x"))).await.unwrap();
        assert_eq!(plain.stages, None);
    }
}

#[tokio::test]
async fn multiplexes_concurrent_calls() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    // The first calls start before there is a connection, and share one attempt.
    for _ in 0..3 {
        let calls = (0..200u32).map(|n| client.dispatch(call("echo", n.to_be_bytes().to_vec())));
        for (n, reply) in with_watchdog(join_all(calls)).await.into_iter().enumerate() {
            assert_eq!(reply.unwrap().value.as_ref(), (n as u32).to_be_bytes());
        }
    }
    assert_eq!(cart.quic.endpoint.open_connections(), 1);
    assert_eq!(web.quic.endpoint.open_connections(), 1);
}

#[tokio::test]
async fn connection_carries_calls_in_both_directions() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    web.allow_callers(&cart, &["cart"]);
    with_watchdog(web.client(&cart).dispatch(call("echo", "")))
        .await
        .unwrap();
    let back = Call {
        caller: name("cart"),
        handler: Some(name("web")),
        ..call("echo", "back")
    };
    let reply = with_watchdog(cart.client(&web).dispatch(back)).await.unwrap();
    assert_eq!(reply.value, "back");
    assert_eq!(cart.quic.endpoint.open_connections(), 1);
}

#[tokio::test]
async fn simultaneous_dials_both_succeed() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    web.allow_callers(&cart, &["cart"]);
    let there = web.client(&cart);
    let back = cart.client(&web);
    let call_back = Call {
        caller: name("cart"),
        handler: Some(name("web")),
        ..call("echo", "back")
    };
    let (there, back) = with_watchdog(async {
        tokio::join!(there.dispatch(call("echo", "there")), back.dispatch(call_back))
    })
    .await;
    assert_eq!(there.unwrap().value, "there");
    assert_eq!(back.unwrap().value, "back");
}

#[tokio::test]
async fn rejects_bodies_beyond_size_limit() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    for len in [4 << 10, (4 << 10) + 1, 1 << 20, 15 << 20] {
        let body: Bytes = (0..len).map(|n| (n % 251) as u8).collect();
        let reply = with_watchdog(client.dispatch(call("echo", body.clone())))
            .await
            .unwrap();
        assert!(reply.value == body, "{len} bytes");
    }
    let ran = cart.handler.received_calls().len();
    let too_large = vec![0; 17 << 20];
    let too_large = call("echo", too_large);
    let error = with_watchdog(client.dispatch(too_large.clone()))
        .await
        .unwrap_err();
    assert_eq!(error.code, ErrorCode::Invalid);
    assert_eq!(Err(error), too_large.check_args(), "the same as without a wire");
    assert_eq!(cart.handler.received_calls().len(), ran);
    let error = with_watchdog(client.dispatch(call("huge", "")))
        .await
        .unwrap_err();
    assert_eq!(error.code, ErrorCode::Trapped);
    assert!(
        error.message.contains("huge") && error.message.contains("16777216"),
        "{error}"
    );
    assert_eq!(
        cart.quic.rejection_counters(),
        super::super::RejectionCounters::default()
    );
}

#[tokio::test]
async fn rejects_large_arguments_beyond_budget() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    let bodies = Arc::clone(&cart.quic.body_budget);
    let all = bodies
        .acquire_many(bodies.available_permits() as u32)
        .await
        .unwrap();
    let large = vec![0; 1 << 20];
    assert_eq!(
        error_code(with_watchdog(client.dispatch(call("echo", large.clone()))).await),
        ErrorCode::Overloaded
    );
    with_watchdog(client.dispatch(call("echo", "small")))
        .await
        .unwrap();
    drop(all);
    with_watchdog(client.dispatch(call("echo", large))).await.unwrap();
}

#[tokio::test]
async fn unserved_functions_are_not_found() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    let other_type = Call {
        type_hash: Some(TypeHash([9; 16])),
        ..call("echo", "")
    };
    let other_handler = Call {
        handler: Some(name("email")),
        ..call("echo", "")
    };
    for refused in [call("nothing", ""), other_type, other_handler] {
        assert_eq!(
            error_code(with_watchdog(client.dispatch(refused)).await),
            ErrorCode::NotFound
        );
    }
    let unresolved = Call {
        handler: None,
        ..call("echo", "")
    };
    assert_eq!(
        error_code(with_watchdog(client.dispatch(unresolved)).await),
        ErrorCode::Internal
    );
    // The function is removed: the caller knows its id, but the callee rejects the call. Then it returns with the same
    // id.
    let any_type = Call {
        type_hash: None,
        ..call("err", "")
    };
    with_watchdog(client.dispatch(any_type)).await.unwrap();
    cart.quic.set_exports(Vec::new()).unwrap();
    assert_eq!(
        error_code(with_watchdog(client.dispatch(call("echo", ""))).await),
        ErrorCode::NotFound
    );
    assert_eq!(cart.handler.received_calls().len(), 1);
    cart.quic.set_exports(vec![exported("cart", "echo")]).unwrap();
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
}

#[tokio::test]
async fn exports_can_grow_during_calls() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    let mut exports: Vec<ExportEntry> = FUNCTIONS.map(|function| exported("cart", function)).to_vec();
    for n in 0..50 {
        let function = format!("echo-{n}");
        exports.push(exported("cart", &function));
        // From now on calls must find the function, even before the caller has received the new export.
        cart.quic.set_exports(exports.clone()).unwrap();
        let callers = ["web", &format!("web-{n}")];
        cart.permit(&callers, &exports);
        cart.allow_callers(&web, &callers);
        let fresh = Call {
            caller: name(&format!("web-{n}")),
            ..call(&function, "fresh")
        };
        let (fresh, old) = with_watchdog(async {
            tokio::join!(client.dispatch(fresh), client.dispatch(call("echo", "old")))
        })
        .await;
        assert_eq!(fresh.unwrap().value, "fresh");
        assert_eq!(old.unwrap().value, "old");
    }
    assert_eq!(cart.quic.endpoint.open_connections(), 1);
}

#[tokio::test]
async fn rejects_calls_for_foreign_callers() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    let foreign = Call {
        caller: name("payment"),
        ..call("echo", "")
    };
    assert_eq!(
        error_code(with_watchdog(client.dispatch(foreign.clone())).await),
        ErrorCode::Rejected
    );
    assert!(cart.handler.received_calls().is_empty());
    assert_eq!(cart.quic.rejection_counters().unauthorized, 1);
    cart.permit(&["web", "payment"], &[exported("cart", "echo")]);
    cart.allow_callers(&web, &["web", "payment"]);
    with_watchdog(client.dispatch(foreign.clone())).await.unwrap();
    cart.allow_callers(&web, &["web"]);
    assert_eq!(
        error_code(with_watchdog(client.dispatch(foreign.clone())).await),
        ErrorCode::Rejected
    );

    // The home node may act as any handler, without explicit permission.
    let home = harness.node("home");
    with_watchdog(home.client(&cart).dispatch(foreign)).await.unwrap();
}

#[tokio::test]
async fn dropping_a_call_cancels_it_remotely() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    {
        let waiting = client.dispatch(call("wait", ""));
        tokio::select! {
            _ = waiting => panic!("the call must not end yet"),
            began = with_watchdog(cart.handler.started_waits.acquire()) => began.unwrap().forget(),
        }
    }
    with_watchdog(cart.handler.cancelled_waits.acquire())
        .await
        .unwrap()
        .forget();
    eventually(async || cart.quic.incoming_calls.count() == 0).await;
    // The connection still works.
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    assert_eq!(cart.quic.endpoint.open_connections(), 1);
    assert_eq!(
        cart.quic.rejection_counters(),
        super::super::RejectionCounters::default()
    );
}

#[tokio::test]
async fn dropping_a_call_during_upload_is_harmless() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    let large = Bytes::from(vec![0; 15 << 20]);
    for polls in 1..20 {
        let mut sending = client.dispatch(call("echo", large.clone()));
        for _ in 0..polls {
            let _ = futures_util::poll!(sending.as_mut());
            tokio::task::yield_now().await;
        }
    }
    eventually(async || cart.quic.incoming_calls.count() == 0).await;
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    assert_eq!(
        cart.quic.rejection_counters(),
        super::super::RejectionCounters::default()
    );
}

#[tokio::test]
async fn deadline_ends_call_on_both_sides() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    let client = web.client(&cart);
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    let short = Call {
        deadline: Instant::now() + Duration::from_millis(50),
        ..call("wait", "")
    };
    assert_eq!(
        error_code(with_watchdog(client.dispatch(short)).await),
        ErrorCode::Deadline
    );
    // The callee cancelled the call, or its deadline passed before it arrived.
    eventually(async || cart.quic.incoming_calls.count() == 0).await;
    assert_eq!(
        cart.handler.started_waits.available_permits(),
        cart.handler.cancelled_waits.available_permits()
    );
    let passed = Call {
        deadline: Instant::now(),
        ..call("echo", "")
    };
    let ran = cart.handler.received_calls().len();
    assert_eq!(
        error_code(with_watchdog(client.dispatch(passed)).await),
        ErrorCode::Deadline
    );
    assert_eq!(cart.handler.received_calls().len(), ran);
}

#[tokio::test]
async fn callee_panic_fails_only_its_call() {
    let harness = Harness::new();
    let (web, cart) = harness.pair();
    cart.quic
        .set_exports(vec![exported("cart", "panic"), exported("cart", "echo")])
        .unwrap();
    cart.permit(&["web"], &[exported("cart", "panic"), exported("cart", "echo")]);
    let client = web.client(&cart);
    assert_eq!(
        error_code(with_watchdog(client.dispatch(call("panic", ""))).await),
        ErrorCode::Internal
    );
    with_watchdog(client.dispatch(call("echo", ""))).await.unwrap();
    assert_eq!(cart.quic.endpoint.open_connections(), 1);
}
