//! `Member`: one pod, as Kubernetes and its own reports describe it, with the task that sends it orders and routes.
//!
//! Each pod has its own task and gets only the latest routes, so a slow or dead pod delays no other one. Time is counted
//! in ticks, so that a home process that was frozen does not blame its pods.

use std::net::SocketAddr;
use std::sync::Arc;

use cleave_common::shutdown::Tasks;
use cleave_protocol::NodeName;
use cleave_protocol::api::nodes::NodeState;
use cleave_protocol::control::{Control, NodeRoute};
use cleave_protocol::pod::{PodOrders, PodStatus};
use cleave_transport::{ControlMessage, PeerTransport};
use tokio::sync::watch;

use super::routing::{Candidate, Standing};
use super::{HomeNode, PodEnd};
use crate::objects::Pod;

/// Number of ticks in the time after which a silent pod leaves the routes. What it has not confirmed is then repeated.
pub(super) const TICKS_UNTIL_LOST: u32 = 8;

/// Encoded routes, with their generation.
pub(super) type EncodedRoutes = (u64, Arc<ControlMessage>);

pub(super) struct Member {
    pod: Pod,
    address: SocketAddr,
    /// `None` until it has reported to this home process.
    process: Option<Process>,
    delivery: watch::Sender<Delivery>,
    /// Ticks for which it has owed a confirmation.
    waited_ticks: u32,
}

/// One start of a pod's container.
struct Process {
    status: PodStatus,
    silent_ticks: u32,
    /// True if Kubernetes has called the pod ready meanwhile. It must be in the routes before that.
    was_ready: bool,
    /// The first routes without it, if it leaves.
    left_generation: Option<u64>,
    is_released: bool,
}

/// What a pod should have.
#[derive(Clone)]
struct Delivery {
    /// Grows when everything must be sent again.
    round: u64,
    orders: PodOrders,
    routes: Option<EncodedRoutes>,
}

impl Member {
    /// Greets a pod. One that an earlier home process has admitted reports to this one from then on.
    pub(super) fn greet(
        pod: Pod,
        address: SocketAddr,
        home: NodeRoute,
        endpoint: &Arc<PeerTransport>,
        tasks: &Tasks,
    ) -> Self {
        let orders = PodOrders {
            number: 1,
            home,
            components: Vec::new(),
            released: None,
            ingress: None,
        };
        let (delivery, deliveries) = watch::channel(Delivery {
            round: 0,
            orders,
            routes: None,
        });
        let sending = keep_sending(Arc::clone(endpoint), pod.node.clone(), address, deliveries);
        tasks.spawn("pod", tasks.token().run_until_cancelled_owned(sending));
        Self {
            pod,
            address,
            process: None,
            delivery,
            waited_ticks: 0,
        }
    }

    /// Takes the pod from the watch.
    pub(super) fn observe(&mut self, pod: &Pod) {
        if self.pod != *pod {
            self.pod = pod.clone();
        }
        if let Some(process) = &mut self.process {
            process.was_ready |= pod.is_ready;
        }
    }

    /// Returns true if this is the same pod at the same address.
    pub(super) fn is_same(&self, pod: &Pod) -> bool {
        self.pod.uid == pod.uid && pod.address.is_none_or(|address| address == self.address)
    }

    /// Takes a status. Returns true if the routes can depend on it.
    pub(super) fn hear(&mut self, status: PodStatus, home: &dyn HomeNode) -> bool {
        let known = self
            .process
            .as_ref()
            .map(|process| process.status.report.incarnation);
        if known > Some(status.report.incarnation) {
            return false;
        }
        if let Some(process) = self
            .process
            .as_mut()
            .filter(|_| known == Some(status.report.incarnation))
        {
            let is_news = process.is_silent() || process.status.report != status.report;
            process.status = status;
            process.silent_ticks = 0;
            return is_news;
        }

        if let Some(ended) = self.route() {
            home.end_pod(&ended, PodEnd::Restarted);
        }
        self.process = Some(Process {
            status,
            silent_ticks: 0,
            was_ready: false,
            left_generation: None,
            is_released: false,
        });
        self.delivery.send_modify(|delivery| {
            delivery.round += 1;
            delivery.routes = None;
        });
        true
    }

    /// Reports that the pod is gone.
    pub(super) fn end(&self, home: &dyn HomeNode) {
        if let Some((route, process)) = self.route().zip(self.process.as_ref()) {
            home.end_pod(
                &route,
                if process.is_released { PodEnd::Drained } else { PodEnd::Lost },
            );
        }
    }

    pub(super) fn tick(&mut self) {
        let delivery = self.delivery.borrow();
        let has_confirmed = self.process.as_mut().is_some_and(|process| {
            process.silent_ticks = process.silent_ticks.saturating_add(1);
            let report = &process.status.report;
            !process.is_silent()
                && report.orders == delivery.orders.number
                && delivery.has_arrived(report.generation)
        });
        drop(delivery);

        self.waited_ticks = if has_confirmed { 0 } else { self.waited_ticks + 1 };
        if self.waited_ticks >= TICKS_UNTIL_LOST {
            self.waited_ticks = 0;
            self.delivery.send_modify(|delivery| delivery.round += 1);
        }
    }

    pub(super) fn route(&self) -> Option<NodeRoute> {
        Some(NodeRoute {
            name: self.pod.node.clone(),
            address: self.address,
            incarnation: self.process.as_ref()?.status.report.incarnation,
        })
    }

    pub(super) fn candidate(&self) -> Option<Candidate<'_>> {
        let process = self.process.as_ref()?;
        let standing = if process.is_released {
            Standing::Released
        } else if process.is_silent() {
            Standing::Doubtful
        } else if self.pod.is_terminating || process.status.report.is_leaving {
            Standing::Leaving
        } else if process.was_ready && !self.pod.is_ready {
            Standing::Doubtful
        } else {
            Standing::Up
        };
        Some(Candidate {
            node: &self.pod.node,
            group: &self.pod.group,
            standing,
            report: &process.status.report,
        })
    }

    /// Returns true if the pod probably serves by the routes of an earlier home process, and has not reported yet.
    pub(super) fn is_awaited(&self) -> bool {
        self.process.is_none() && (self.pod.is_ready || self.pod.is_terminating)
    }

    /// Returns true if it can still make calls by older routes than these. A released pod of the ingress does.
    pub(super) fn is_behind(&self, generation: u64) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| !process.is_silent() && process.status.report.generation < generation)
    }

    /// Releases a pod that leaves, once all nodes have routes without it. `current` are the generation of the latest routes,
    /// and `confirmed` of those that all have.
    pub(super) fn release(&mut self, is_serving: bool, current: u64, confirmed: u64, home: &dyn HomeNode) {
        let is_leaving = self
            .candidate()
            .is_some_and(|pod| pod.standing == Standing::Leaving);
        let Some((route, process)) = self.route().zip(self.process.as_mut()) else {
            return;
        };
        if is_leaving && !is_serving {
            let left = *process.left_generation.get_or_insert(current);
            process.is_released = left <= confirmed && !home.is_needed(route.process());
        } else {
            process.left_generation = None;
        }
    }

    /// Sets what the pod should have. It gets further routes when it has confirmed the last ones.
    pub(super) fn deliver(
        &mut self,
        components: Vec<String>,
        ingress: Option<String>,
        routes: &EncodedRoutes,
    ) {
        let Some(process) = &self.process else { return };
        let report = &process.status.report;
        let mut has_new_routes = false;
        self.delivery.send_if_modified(|delivery| {
            let mut orders = PodOrders {
                number: delivery.orders.number,
                home: delivery.orders.home.clone(),
                components,
                released: process.is_released.then_some(report.incarnation),
                ingress,
            };
            let has_new_orders = orders != delivery.orders;
            orders.number += u64::from(has_new_orders);
            delivery.orders = orders;

            let is_outdated = delivery.routes.as_ref().is_none_or(|sent| sent.0 < routes.0);
            has_new_routes = is_outdated && delivery.has_arrived(report.generation);
            if has_new_routes {
                delivery.routes = Some(routes.clone());
            }
            has_new_orders || has_new_routes
        });
        if has_new_routes {
            self.waited_ticks = 0;
        }
    }

    /// Tells home's list of nodes about the pod.
    pub(super) fn describe(&self, is_serving: bool, home: &dyn HomeNode) {
        let (Some(route), Some(pod), Some(process)) = (self.route(), self.candidate(), &self.process) else {
            return;
        };
        let state = node_state(pod.standing, is_serving || self.pod.is_ready);
        home.update_pod(&route, state, process.status.process);
    }
}

fn node_state(standing: Standing, is_ready: bool) -> NodeState {
    match standing {
        Standing::Leaving | Standing::Released => NodeState::Draining,
        // Kubernetes sees the end of a container before its silence is long enough.
        Standing::Doubtful => NodeState::Down,
        Standing::Up if is_ready => NodeState::Ready,
        Standing::Up => NodeState::Starting,
    }
}

impl Process {
    fn is_silent(&self) -> bool {
        self.silent_ticks >= TICKS_UNTIL_LOST
    }
}

impl Delivery {
    /// Returns true if a pod with routes of this generation has those that were sent.
    fn has_arrived(&self, generation: u64) -> bool {
        self.routes.as_ref().is_none_or(|sent| sent.0 <= generation)
    }
}

/// What was sent in a round: the number of the orders, and the generation of the routes.
#[derive(Default)]
struct Sent {
    round: u64,
    orders: u64,
    routes: u64,
}

/// Sends each change until the member is dropped. The next round makes up for a failure.
async fn keep_sending(
    endpoint: Arc<PeerTransport>,
    node: NodeName,
    address: SocketAddr,
    mut deliveries: watch::Receiver<Delivery>,
) {
    let mut sent = Sent::default();
    loop {
        let Delivery {
            round,
            orders,
            routes,
        } = deliveries.borrow_and_update().clone();
        if sent.round != round {
            sent = Sent {
                round,
                ..Sent::default()
            };
        }

        let sending = async {
            let number = orders.number;
            if sent.orders != number {
                endpoint
                    .send(&node, address, Control::PodOrders(Box::new(orders)))
                    .await?;
                sent.orders = number;
            }
            if let Some((generation, message)) = routes.filter(|routes| routes.0 != sent.routes) {
                endpoint.send_message(&node, address, &message).await?;
                sent.routes = generation;
            }
            Ok::<_, cleave_transport::Error>(())
        };
        // A pod that has just started opens a connection itself, before an attempt to reach it ends.
        let changed = tokio::select! {
            biased;
            outcome = sending => {
                if let Err(error) = outcome {
                    tracing::debug!("{error}");
                }
                deliveries.changed().await
            }
            changed = deliveries.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn process_that_is_no_longer_ready_is_down_and_does_not_start_again() {
        assert_eq!(node_state(Standing::Up, false), NodeState::Starting);
        assert_eq!(node_state(Standing::Up, true), NodeState::Ready);
        assert_eq!(node_state(Standing::Doubtful, false), NodeState::Down);
    }
}
