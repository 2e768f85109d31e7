//! Estimates how the requests of earlier placements would have run in the current one. Pure.

use cleave_load_model::schedule::splitmix64;
use cleave_protocol::{NetworkEmulation, Transport};

use super::super::costs::Costs;
use super::super::idle::{IdleClass, classify};
use super::super::places::{Places, Route};
use super::super::request::{Call, Request};
use super::Change;

/// Rewrites requests that ran without an emulated network. Returns the number of those with a call that would travel in
/// another way now.
pub fn move_to_current(requests: &mut [Request], current: &Places, costs: &Costs, seed: u64) -> usize {
    let classes = classify(requests, |call| current.nodes_of(call));
    let mut changed = 0;

    for (index, (request, classes)) in requests.iter_mut().zip(classes).enumerate() {
        let draw = splitmix64(seed, index as u64);
        changed += usize::from(move_one(request, &classes, current, costs, draw));
        for message in &mut request.messages {
            let classes = vec![IdleClass::IN_USE; message.calls().count()];
            move_one(message, &classes, current, costs, draw);
        }
    }
    changed
}

/// Returns true if one of its calls has another route now.
fn move_one(
    request: &mut Request,
    classes: &[IdleClass],
    current: &Places,
    costs: &Costs,
    draw: u64,
) -> bool {
    let mut is_changed = false;
    let mut extras = Vec::new();
    for (index, (call, idle)) in request.calls().zip(classes).enumerate() {
        let now = current.route(call);
        let change = Change::new(call, [recorded_route(call, now), now], *idle, costs);
        is_changed |= change.has_effect();
        extras.push(change.extra_ns(1.0, draw, index).likely);
    }

    request.move_to(current, &extras);
    is_changed
}

/// The span of a queued call shows only whether it has left its process, and not the transport.
fn recorded_route(call: &Call, now: Route) -> Route {
    let transport = match call.transport {
        Transport::Queue if call.is_remote == now.is_remote() => now.transport,
        Transport::Queue if call.is_remote => Transport::Quic,
        Transport::Queue => Transport::Direct,
        transport => transport,
    };
    Route {
        transport,
        emulation: NetworkEmulation::default(),
    }
}
