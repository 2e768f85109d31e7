//! Finds what keeps handlers from having replicas, in their settings and in their latest messages.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::Handler;

use crate::node::api::Api;
use crate::reports::sizes::Obstacle;

/// Returns the obstacles of the home node and of all handlers.
pub(super) async fn find(api: &Api) -> anyhow::Result<Vec<Obstacle>> {
    let mut obstacles = vec![Obstacle::Home];
    obstacles.extend(api.handlers().await?.iter().flat_map(of_settings));

    for queue in api.fetch(&endpoints::QUEUES).await?.items {
        // The messages of a queued edge have no order keys.
        let Some(handler) = queue.handler else { continue };
        let latest = api.fetch(&endpoints::MESSAGES.at(&queue.name)).await?.items;
        if latest.iter().any(|message| message.order_key.is_some()) {
            let queue = queue.name;
            obstacles.push(Obstacle::OrderKeys { handler, queue });
        }
    }
    Ok(obstacles)
}

fn of_settings(of: &Handler) -> Vec<Obstacle> {
    let handler = || of.name.clone();

    let mut obstacles = Vec::new();
    if of.uses_sqlite {
        obstacles.push(Obstacle::Sqlite { handler: handler() });
    }
    if of.grants.data_folder.is_some() {
        obstacles.push(Obstacle::DataFolder { handler: handler() });
    } else if of.limits.instances_max == 1 {
        obstacles.push(Obstacle::SingleInstance { handler: handler() });
    }
    obstacles
}
