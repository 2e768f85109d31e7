//! Tests of the choice between replicas.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use cleave_call::dispatch::{Dispatch, Reply, ReplyFuture};
use cleave_call::telemetry::{Propagated, Sampler, Sampling};
use cleave_protocol::encoding_layout::EncodingLayout;
use cleave_protocol::value::{put_leb, put_str};
use cleave_protocol::{FunctionPath, HandlerName};

use super::*;

struct NoopDispatch;

impl Dispatch for NoopDispatch {
    fn dispatch(&self, _: Call) -> ReplyFuture<'_> {
        Box::pin(async { Ok(Reply::new(Bytes::new())) })
    }
}

fn replicas(count: usize) -> Replicas {
    let mut replicas = Replicas::default();
    for number in 1..=count {
        let target = Target {
            dispatcher: Arc::new(NoopDispatch),
            transport: Transport::Quic,
        };
        replicas.push(&NodeName::parse(&format!("cart-{number}")).unwrap(), target);
    }
    replicas
}

fn path(version: &str) -> FunctionPath {
    FunctionPath::new(
        InterfaceName::parse(&format!("shop:cart/cart@{version}")).unwrap(),
        "add",
    )
}

/// Returns a call of `add(quantity, user-id)`.
fn call(user: &str) -> Call {
    let mut args = BytesMut::new();
    put_leb(&mut args, 300);
    put_str(&mut args, user);
    Call {
        caller: HandlerName::cli(),
        handler: None,
        function: Arc::new(path("0.1.3")),
        type_hash: None,
        args: args.freeze(),
        deadline: Instant::now(),
        trace: Sampler::new(Sampling::Off).sample(None),
        propagated: Propagated::default(),
        hop: 0,
        lift_ns: 0,
        part: None,
        body: None,
    }
}

fn affinity_by_user() -> Affinity {
    Affinity {
        handler: HandlerName::parse("cart").unwrap(),
        function: path("0.1.0"),
        preceding: vec![EncodingLayout::Leb],
        parameter: EncodingLayout::Bytes,
    }
}

fn chosen_node<'r>(replicas: &'r Replicas, user: &str) -> &'r str {
    let (_, chosen) = replicas.choose(&call(user), 0).unwrap();
    chosen.unwrap().chosen.node.as_str()
}

#[test]
fn single_node_needs_no_choice() {
    assert!(replicas(0).choose(&call("robin"), 0).is_none());
    assert!(replicas(1).choose(&call("robin"), 0).unwrap().1.is_none());
    assert_eq!(replicas(40).replicas.len(), 16);
}

#[test]
fn prefers_less_busy_replicas() {
    let four = replicas(4);
    let mut taken: BTreeMap<String, Vec<InFlight<'_>>> = BTreeMap::new();
    for _ in 0..400 {
        let (_, chosen) = four.choose(&call("robin"), 0).unwrap();
        let chosen = chosen.unwrap();
        taken
            .entry(chosen.chosen.node.to_string())
            .or_default()
            .push(chosen.begin_call());
    }
    let shares: Vec<usize> = taken.values().map(Vec::len).collect();
    assert_eq!(shares.len(), 4);
    // The less loaded of two random replicas is chosen, so the loads stay close to each other.
    assert!(
        shares.iter().all(|share| (95..=105).contains(share)),
        "{shares:?}"
    );
    drop(taken.remove("cart-2"));
    let mut more = 0;
    for _ in 0..100 {
        more += usize::from(chosen_node(&four, "robin") == "cart-2");
    }
    assert!(
        (35..=65).contains(&more),
        "it is drawn every other time, and then taken: {more}"
    );
}

#[test]
fn keeps_in_flight_counts_across_tables() {
    let older = replicas(2);
    let busy = older.choose(&call("robin"), 0).unwrap().1.unwrap();
    let held: Vec<InFlight<'_>> = (0..9).map(|_| busy.begin_call()).collect();
    let mut newer = replicas(3);
    newer.inherit(&older);
    let load = |node: &NodeName| {
        let replica = newer
            .replicas
            .iter()
            .find(|replica| replica.node == *node)
            .unwrap();
        replica.in_flight.load(Ordering::Relaxed)
    };
    assert_eq!(load(&busy.chosen.node), 9);
    drop(held);
    assert_eq!(load(&busy.chosen.node), 0);
}

#[test]
fn skips_unreachable_replica() {
    let two = replicas(2);
    let first = two.choose(&call("robin"), 0).unwrap().1.unwrap();
    assert!(first.mark_down());
    for _ in 0..20 {
        assert_ne!(chosen_node(&two, "robin"), first.chosen.node.as_str());
    }
    let second = two.choose(&call("robin"), 0).unwrap().1.unwrap();
    assert!(!second.mark_down());
    assert!(
        two.choose(&call("robin"), 0).is_some(),
        "with all of them out each is tried"
    );
}

#[test]
fn affinity_is_stable_when_replicas_change() {
    let mut three = replicas(3);
    let mut four = replicas(4);
    three.set_affinity(&affinity_by_user());
    four.set_affinity(&affinity_by_user());
    let mut shares: BTreeMap<&str, usize> = BTreeMap::new();
    let users: Vec<String> = (0..1_000).map(|number| format!("user-{number}")).collect();
    for user in &users {
        let at = chosen_node(&four, user);
        assert_eq!(chosen_node(&four, user), at);
        *shares.entry(at).or_default() += 1;
        if at != "cart-4" {
            assert_eq!(chosen_node(&three, user), at, "{user}");
        }
    }
    assert!(
        shares.len() == 4 && shares.values().all(|share| (180..=320).contains(share)),
        "{shares:?}"
    );
    // Without the parameter, or with invalid arguments, the load decides.
    let mut strange = call("robin");
    strange.args = Bytes::from_static(&[0xff]);
    assert!(four.affinity_key(&strange).is_none() && four.choose(&strange, 0).is_some());
    let mut other = call("robin");
    other.function = Arc::new(FunctionPath::new(path("0.1.0").interface, "list"));
    assert!(four.affinity_key(&other).is_none());
    let mut next_track = call("robin");
    next_track.function = Arc::new(path("0.2.0"));
    assert!(four.affinity_key(&next_track).is_none());
}
