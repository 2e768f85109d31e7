//! `attention` and `/readyz`: the one list of what needs attention, and the part of it that stops the service.

use axum::Json;
use cleave_broker::queue::{QueueListing, server_name};
use cleave_common::text::escape;
use cleave_grpc::public::PublicApi;
use cleave_protocol::InterfaceName;
use cleave_protocol::api::attention::{AcceptedLoss, Concern};
use cleave_protocol::api::canaries::{Canary, CanaryState, percent};
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::handlers::HandlerState;
use cleave_protocol::api::machines::{Machine, MachineState};
use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::api::queues::Queue;
use cleave_protocol::api::{Page, StoreFault};
use cleave_protocol::format::{age, plural};
use http::StatusCode;

use super::extract::JsonBody;
use super::{AppState, single_page};
use crate::ApiError;
use crate::Context;

/// Age of a ready message from which its queue is stuck, unless it finishes others.
const STUCK_AFTER_MS: u64 = 20_000;

pub(super) async fn list(app: AppState) -> Json<Page<Concern>> {
    let (of_home, listing) = tokio::join!(app.home.concerns(), app.queues.sample());
    single_page(concerns(&app, of_home, &listing))
}

pub(super) async fn accept_loss(
    app: AppState,
    JsonBody(loss): JsonBody<AcceptedLoss>,
) -> Result<StatusCode, ApiError> {
    app.home.accept_loss(loss.store).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns everything that needs attention, causes before their effects. `of_home` and `listing` are the parts that
/// must be asked of servers.
pub(crate) fn concerns(context: &Context, of_home: Vec<Concern>, listing: &QueueListing) -> Vec<Concern> {
    let home = &context.home;
    let mut all = about_stores(home.status().store_faults, listing);
    let machines = context.machines.iter().flat_map(|machines| machines.list());
    all.extend(machines.flat_map(about_machine));
    all.extend(of_home);
    all.extend(about_placement(&context.placement.status()));
    let are_pods = context.placement.is_on_kubernetes();
    let nodes = home.nodes().into_iter();
    let nodes = nodes.filter(|node| !(are_pods && is_in_rollout(node.state, node.last_error.as_deref())));
    all.extend(nodes.filter_map(|node| about_node(&node)));
    all.extend(home.handlers().iter().filter_map(Concern::about_handler));
    all.extend(about_public(&home.public_api()));
    all.extend(context.edges.snapshot().iter().filter_map(about_edge));
    let stuck_moves = listing.stuck_moves.iter();
    all.extend(stuck_moves.map(|(queue, text)| Concern::new("queue", queue, text)));
    all.extend(listing.queues.iter().flat_map(about_queue));
    all.extend(home.faults().iter().map(about_fault));
    all.extend(home.canaries().iter().filter_map(about_canary));
    all
}

fn about_stores(faults: Vec<StoreFault>, listing: &QueueListing) -> Vec<Concern> {
    let mut all: Vec<_> = faults
        .into_iter()
        .map(|fault| Concern::new("store", fault.store, fault.reason))
        .collect();
    // An engine that is silent has no fault yet.
    for (_, engine) in &listing.engines {
        let is_about_it = |known: &Concern| known.name.contains(&engine.address) || known.name == "queue";
        if let Some(problem) = &engine.problem
            && !all.iter().any(is_about_it)
        {
            all.push(Concern::new(
                "store",
                server_name(&engine.name, &engine.address),
                problem,
            ));
        }
    }
    all
}

fn about_placement(placement: &PlacementStatus) -> Option<Concern> {
    let state = match &placement.error {
        Some(error) => error,
        None if placement.generation != placement.actual_generation => "in progress",
        None => return None,
    };
    let text = format!("{state}; see `cleave place`");
    Some(Concern::new("placement", &placement.desired, text))
}

/// Returns true for a pod that comes or goes without having failed, as in each rollout.
fn is_in_rollout(state: NodeState, last_error: Option<&str>) -> bool {
    matches!(state, NodeState::Starting | NodeState::Draining) && last_error.is_none()
}

fn about_node(Node { name, state, .. }: &Node) -> Option<Concern> {
    (*state != NodeState::Ready).then(|| {
        let text = format!("{state}; see `cleave node show {name}`");
        Concern::new("node", name, text)
    })
}

fn about_edge(edge: &Edge) -> Option<Concern> {
    let failed = edge.error_rate_per_s;
    (failed > 0.0).then(|| {
        let share = percent(failed / edge.rate_per_s.max(failed));
        let outcomes = edge.recent_errors.labels();
        let text = format!("{share} {outcomes} in the last 10 s; see `cleave trace ls --status error`");
        Concern::new("calls", format!("{} -> {}", edge.caller, edge.callee), text)
    })
}

fn about_fault(fault: &HandlerFault) -> Concern {
    let text = format!("{}; end it with `cleave fault rm {}`", fault.fault, fault.handler);
    Concern::new("fault", fault.target(), text)
}

fn about_canary(canary: &Canary) -> Option<Concern> {
    (canary.state == CanaryState::Running).then(|| {
        let notes: String = canary.notes.iter().flat_map(|note| [note, "; "]).collect();
        let text = format!("running; {notes}see `cleave canary show {}`", canary.handler);
        Concern::new("canary", &canary.handler, text)
    })
}

/// Returns the interfaces that clients cannot call. A user's own `.proto` file can lack methods on purpose.
fn about_public(api: &PublicApi) -> Vec<Concern> {
    let is_served = |name: &&InterfaceName| api.interfaces.iter().any(|one| name.covers(&one.wit.name));
    let missing = api.configured.iter().filter(|name| !is_served(name));
    let mut all = Vec::from_iter(missing.map(|name| Concern::new("public", name, "no handler provides it")));
    for interface in &api.interfaces {
        let closed = interface
            .functions
            .iter()
            .find_map(|function| function.gate.as_ref().err());
        all.extend(closed.map(|reason| Concern::new("public", &interface.wit.name, reason)));
    }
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
        (state, _) => Some(state.to_string()),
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
    if let (Some(text), Some(oldest_ms)) = (texts.last_mut(), queue.oldest_ms)
        && queue.failures_in_row > 0
    {
        text.push_str(&format!("; the oldest message was sent {} ago", age(oldest_ms)));
    }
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
pub(super) async fn ready(app: AppState) -> Result<String, ApiError> {
    let home = &app.home;
    if !home.is_ready() {
        return Err(ApiError::not_ready());
    }
    let faults = home.status().store_faults;
    // All nodes that share a server lose it together. If they became unready, nothing would serve the requests that do
    // not need its queues.
    let (servers, databases): (Vec<_>, Vec<_>) = faults.into_iter().partition(|fault| fault.is_server);
    if !databases.is_empty() {
        return Err(store_unavailable(&databases));
    }
    let handlers = home.handlers();
    if !handlers.is_empty()
        && handlers
            .iter()
            .all(|one| matches!(one.state, HandlerState::Rejected { .. }))
    {
        return Err(ApiError::unavailable(
            "all handlers were rejected; see `cleave status`",
        ));
    }
    let mut text = "ready\n".to_owned();
    for StoreFault { store, reason, .. } in servers {
        let line = format!("degraded: {store}: {reason}");
        text.push_str(&escape(&line));
        text.push('\n');
    }
    Ok(text)
}

fn store_unavailable(faults: &[StoreFault]) -> ApiError {
    let mut detail = String::new();
    for StoreFault {
        store,
        reason,
        location,
        ..
    } in faults
    {
        detail += &match location {
            Some(server) => format!("the database of [store], {server}, cannot be used: {reason}; "),
            None => format!("`{store}.db` cannot be written: {reason}; "),
        };
    }
    ApiError::store_unavailable(detail + "Cleave retries every second")
}
