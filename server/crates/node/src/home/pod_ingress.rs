//! What home tells the pods of the ingress, and how it knows them.

use std::net::IpAddr;

use cleave_placement::{Inventory, PodIngress};
use cleave_protocol::HandlerName;

use super::Home;

impl Home {
    /// Returns the settings that belong to an inventory. Without Kubernetes, there are none.
    pub(super) fn pod_ingress(&self, inventory: &Inventory) -> PodIngress {
        let published = self.pods.as_ref().and_then(|pods| {
            let is_serving =
                |name: &HandlerName| inventory.handlers.iter().any(|handler| handler.name == *name);
            let names = self.handlers.names();
            let handlers = names.iter().map(|name| (name.to_string(), is_serving(name)));
            pods.ingress
                .publish(handlers.collect(), &self.config.ingress.proxies)
        });
        let (settings, calls) = published.unzip();
        PodIngress {
            settings,
            calls: calls.unwrap_or_default(),
        }
    }

    pub(super) fn has_ingress_pod_at(&self, address: IpAddr) -> bool {
        if self.pods.is_none() {
            return false;
        }
        let routes = self.local_node.routes();
        let mut nodes = routes.nodes.iter().filter(|node| node.address.ip() == address);
        nodes.any(|node| routes.ingress_pods().any(|pod| *pod == node.name))
    }
}
