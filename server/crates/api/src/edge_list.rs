//! The list of all edges, for the API and its event stream.

use cleave_broker::queue::QueueListing;
use cleave_protocol::Transport;
use cleave_protocol::api::edges::{Edge, EdgeQueue};
use tokio::sync::OnceCell;

use super::Context;

/// Returns all edges with their policies, their transport settings and the depth of their queues. The queue of an edge is
/// named `CALLER.CALLEE`.
pub(super) async fn edge_list(context: &Context) -> Vec<Edge> {
    edge_list_with(context, &OnceCell::new()).await
}

/// Like [`edge_list`], for a caller that needs the queues too. Their engines are asked only once.
pub(super) async fn edge_list_with(context: &Context, queues: &OnceCell<QueueListing>) -> Vec<Edge> {
    let mut edges = context.edges.snapshot();
    context.policies.describe(&mut edges);
    let current = context.placement.status().actual;
    for edge in edges.iter_mut().filter(|edge| !edge.callee.is_external()) {
        let options = current.transport_for(&edge.caller, &edge.interface);
        edge.configured_transport = (!options.is_empty()).then_some(options);
    }
    if edges.iter().all(|edge| edge.transport != Transport::Queue) {
        return edges;
    }
    let listing = queues.get_or_init(|| context.queues.sample()).await;
    for edge in edges.iter_mut().filter(|edge| edge.transport == Transport::Queue) {
        let name = edge.caller.queue_to(edge.callee.as_str());
        let queue = listing.queues.iter().find(|queue| queue.name.as_str() == name);
        let is_unknown = queue.map_or(listing.is_partial, |queue| queue.uncounted);
        // The map has no figures of an experiment.
        let depth = queue.map_or(0, |queue| {
            queue.ready + queue.delayed + queue.leased - queue.leased_by_sides
        });
        edge.queue = (!is_unknown).then_some(EdgeQueue { name, depth });
    }
    edges
}
