//! `attention` and `/readyz`: the one list of what needs attention, and the part of it that stops the service.

use axum::Json;
use axum::extract::State;
use cleave_core::text::escape;
use cleave_grpc::public::PublicApi;
use cleave_ingress::error::Failure;
use protocol::InterfaceName;
use protocol::api::attention::Concern;
use protocol::api::canaries::{CanaryState, percent};
use protocol::api::handlers::HandlerState;
use protocol::api::machines::{Machine, MachineState};
use protocol::api::nodes::NodeState;
use protocol::api::queues::Queue;
use protocol::api::{Page, StoreFault};
use protocol::format::{age, plural};

use super::{AppState, single_page};
use crate::Context;

/// Age of a ready message from which its queue is stuck, unless it finishes others.
const STUCK_AFTER_MS: u64 = 20_000;

pub(super) async fn list(State(shared): State<AppState>) -> Json<Page<Concern>> {
    single_page(concerns(&shared.context).await)
}

/// Returns everything that needs attention, causes before their effects.
pub(crate) async fn concerns(context: &Context) -> Vec<Concern> {
    let home = &context.home;
    let (of_home, listing) = tokio::join!(home.concerns(), context.queues.sample());
    let faults = home.status().store_faults.into_iter();
    let mut all: Vec<_> = faults
        .map(|fault| Concern::new("store", fault.store, fault.reason))
        .collect();
    // An engine that is silent has no fault yet.
    for (_, engine) in &listing.engines {
        let is_known = all
            .iter()
            .any(|known| known.name.contains(&engine.address) || known.name == "queue");
        let name = format!("queue ({} at {})", engine.name, engine.address);
        all.extend(
            engine
                .problem
                .iter()
                .filter(|_| !is_known)
                .map(|problem| Concern::new("store", &name, problem)),
        );
    }
    let machines = context.machines.iter().flat_map(|machines| machines.list());
    all.extend(machines.flat_map(about_machine));
    all.extend(of_home);
    let placement = context.placement.status();
    if placement.generation != placement.actual_generation || placement.error.is_some() {
        let state = placement.error.as_deref().unwrap_or("in progress");
        all.push(Concern::new(
            "placement",
            &placement.desired,
            format!("{state}; see `cleave place`"),
        ));
    }
    for node in home.nodes().iter().filter(|node| node.state != NodeState::Ready) {
        let text = format!("{:?}; see `cleave node show {}`", node.state, node.name);
        all.push(Concern::new("node", &node.name, text.to_lowercase()));
    }
    for handler in home
        .handlers()
        .iter()
        .filter(|handler| handler.state_text() != "serving")
    {
        let text = format!(
            "{}; see `cleave handler show {}`",
            handler.state_text(),
            handler.name
        );
        all.push(Concern::new("handler", handler.display_name(), text));
    }
    all.extend(about_public(&home.public_api()));
    for edge in context
        .edges
        .snapshot()
        .iter()
        .filter(|edge| edge.error_rate_per_s > 0.0)
    {
        let failed = edge.error_rate_per_s;
        let callee = &edge.callee;
        let share = percent(failed / edge.rate_per_s.max(failed));
        let text = format!("{share} failed in the last 10 s; see `cleave trace ls --status error`");
        all.push(Concern::new(
            "calls",
            format!("{} -> {callee}", edge.caller),
            text,
        ));
    }
    all.extend(listing.queues.iter().flat_map(about_queue));
    for fault in home.faults() {
        let text = format!("{}; end it with `cleave fault rm {}`", fault.fault, fault.handler);
        all.push(Concern::new("fault", fault.target(), text));
    }
    for canary in home
        .canaries()
        .iter()
        .filter(|canary| canary.state == CanaryState::Running)
    {
        let notes: String = canary.notes.iter().flat_map(|note| [note, "; "]).collect();
        let text = format!("running; {notes}see `cleave canary show {}`", canary.handler);
        all.push(Concern::new("canary", &canary.handler, text));
    }
    all
}

/// Returns the interfaces that clients cannot call. A user's own `.proto` file can lack methods on purpose.
fn about_public(api: &PublicApi) -> Vec<Concern> {
    let is_served = |name: &&InterfaceName| api.interfaces.iter().any(|one| name.covers(&one.wit.name));
    let missing = api.configured.iter().filter(|name| !is_served(name));
    let mut all = Vec::from_iter(missing.map(|name| Concern::new("public", name, "no handler provides it")));
    for (interface, service) in api.services() {
        if api.generated.contains_key(service.parent_file().name()) {
            let unbound = interface
                .functions
                .iter()
                .filter_map(|function| function.binding.as_ref().err());
            all.extend(unbound.map(|reason| Concern::new("public", &interface.wit.name, reason)));
        }
    }
    all
}

fn about_machine(machine: Machine) -> impl Iterator<Item = Concern> {
    let state = match (machine.state, machine.last_error) {
        (MachineState::Ready, _) => None,
        (MachineState::Lost, Some(reason)) => Some(format!("lost: {reason}")),
        (state, _) => Some(format!("{state:?}").to_lowercase()),
    };
    let texts = [
        state,
        machine.status.and_then(|status| status.problem),
        machine.conflict,
    ];
    let concern = move |text| {
        Concern::new(
            "machine",
            &machine.name,
            format!("{text}; see `cleave machine ls`"),
        )
    };
    texts.into_iter().flatten().map(concern)
}

fn about_queue(queue: &Queue) -> impl Iterator<Item = Concern> {
    let name = &queue.name;
    let mut texts = queue.obstacles();
    if texts.is_empty() && queue.oldest_ready_ms > STUCK_AFTER_MS && queue.done_rate_per_s == 0.0 {
        texts.push(format!(
            "a message has waited for {}, and none was done in the last 10 s; see `cleave queue show {name}`",
            age(queue.oldest_ready_ms)
        ));
    }
    if queue.dead > 0 {
        let dead = plural(queue.dead, "dead message", "dead messages");
        texts.push(format!("{dead}; see `cleave queue show {name} --state dead`"));
    }
    texts
        .into_iter()
        .map(move |text| Concern::new("queue", name, text))
}

/// Reports whether requests should be sent to this node. It asks no other server, because anybody may call it.
pub(super) async fn ready(State(shared): State<AppState>) -> Result<String, Failure> {
    let home = &shared.context.home;
    if !home.is_ready() {
        return Err(Failure::not_ready());
    }
    let faults = home.status().store_faults;
    // All nodes that share a server lose it together. If they became unready, nothing would serve the requests that do
    // not need its queues.
    let (servers, databases): (Vec<_>, Vec<_>) = faults.into_iter().partition(|fault| fault.is_server);
    if !databases.is_empty() {
        return Err(Failure::store_unhealthy(&databases));
    }
    let handlers = home.handlers();
    if !handlers.is_empty()
        && handlers
            .iter()
            .all(|one| matches!(one.state, HandlerState::Rejected { .. }))
    {
        return Err(Failure::all_rejected());
    }
    let mut text = "ready\n".to_owned();
    for StoreFault { store, reason, .. } in servers {
        let line = format!("degraded: {store}: {reason}");
        text.push_str(&escape(&line));
        text.push('\n');
    }
    Ok(text)
}
