//! `Sides`: the sides of an experiment on the node. All run at once, each in processes of its own, until the lease ends.

use anyhow::Context;
use cleave_protocol::api::experiments::Overlay;
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::placement::{Mode, Placement};
use http::HeaderValue;
use parking_lot::Mutex;

use crate::node::api::Api;
use crate::node::lease::{Lease, header_value};
use crate::node::side::Side;

/// Stands for the token of a side that has not started. The node refuses it, so no request reaches the operator's handlers.
pub(crate) const NO_TOKEN: HeaderValue = HeaderValue::from_static("none");

/// Starts and changes sides, which are named by their index.
pub struct Sides<'l> {
    lease: &'l Lease,
    api: Api,
    sides: Vec<Side>,
    tokens: Mutex<Vec<HeaderValue>>,
    /// The operator's placement.
    found: Placement,
    /// A deployed monolith has a gateway and a remote store too, so by default no side pays for the way to them.
    emulates_only_between_handlers: bool,
    /// Settings of the sides that have no effect, with the reason.
    pub notes: Vec<String>,
}

impl<'l> Sides<'l> {
    pub async fn new(lease: &'l Lease, api: &Api, sides: &[Side]) -> anyhow::Result<Self> {
        let status = api.placement().await.context("read the placement")?;
        let place =
            "the sides ran as processes in the home pod, so no call crossed the network of Kubernetes";
        let notes = Vec::from_iter(status.has_pods().then(|| place.to_owned()));
        Ok(Self {
            lease,
            api: api.clone(),
            sides: sides.to_vec(),
            tokens: Mutex::new(vec![NO_TOKEN; sides.len()]),
            found: status.desired,
            emulates_only_between_handlers: true,
            notes,
        })
    }

    /// Emulates the network of a side as `cleave place` does: also on the way to the ingress, the state and the queues.
    #[must_use]
    pub fn with_network_everywhere(mut self) -> Self {
        self.emulates_only_between_handlers = false;
        self
    }

    /// Returns true if a side has network emulation on any edge.
    pub fn emulates_network(&self) -> bool {
        let mut sides = self.sides.iter();
        sides.any(|side| side.requested_placement(&self.found).has_emulation())
    }

    /// Starts all sides that do not run yet, and waits until they serve. Returns false if the stop came first.
    ///
    /// A side gets a copy of the data folders in which the scenario was prepared. So the setup of the users comes before this.
    pub async fn start(&mut self) -> anyhow::Result<bool> {
        for side in 0..self.sides.len() {
            if self.lease.stop.is_stopped() || !self.set(side, &self.overlay(side)).await? {
                return Ok(false);
            }
        }

        for side in &self.sides {
            let Some(ready) = self.lease.wait_for_side(&side.name).await? else {
                return Ok(false);
            };
            if self.has_own_settings(side) {
                let notes = ready.placement.notes.iter();
                self.notes
                    .extend(notes.map(|note| format!("in {}, {note}", side.name)));
            }
            if side.placement.replicas.is_empty() {
                self.notes.extend(self.inherited_replicas(side, &ready.nodes));
            }
        }
        Ok(true)
    }

    /// Returns the settings of a side, without a fault.
    pub fn overlay(&self, side: usize) -> Overlay {
        let side = &self.sides[side];
        Overlay {
            side: side.name.clone(),
            placement: Some(side.requested_placement(&self.found)),
            emulates_only_between_handlers: self.emulates_only_between_handlers,
            policies: side.policies,
            via: side.via.clone(),
            ..Overlay::default()
        }
    }

    /// Replaces the settings of a side, without waiting for its processes. Returns false if the lease has ended.
    pub async fn set(&self, side: usize, overlay: &Overlay) -> anyhow::Result<bool> {
        let accepted = self.lease.set_overlay(overlay).await;
        let name = &self.sides[side].name;
        let Some(accepted) = accepted.with_context(|| format!("apply the placement `{name}`"))? else {
            return Ok(false);
        };

        self.tokens.lock()[side] = header_value(accepted.token)?;
        Ok(true)
    }

    /// Ends the processes of a side before the lease ends.
    pub async fn end(&self, side: usize) -> anyhow::Result<()> {
        let overlay = Overlay {
            side: self.sides[side].name.clone(),
            ends: true,
            ..Overlay::default()
        };
        let ended = self.lease.set_overlay(&overlay).await;
        ended
            .map(drop)
            .with_context(|| format!("end the side `{}`", overlay.side))
    }

    /// Waits until every handler of a side serves. Returns false if the stop came first.
    pub async fn wait_until_ready(&self, side: usize) -> anyhow::Result<bool> {
        Ok(self.lease.wait_for_side(&self.sides[side].name).await?.is_some())
    }

    /// Returns the value of the header that leads a request to a side.
    pub(crate) fn token(&self, side: usize) -> HeaderValue {
        self.tokens.lock()[side].clone()
    }

    /// Returns a client that reads the figures of a side.
    pub fn api(&self, side: usize) -> Api {
        self.api.of_side(&self.lease.id(), &self.sides[side].name)
    }

    /// Names the handlers that have replicas only because the operator has set them.
    fn inherited_replicas(&self, side: &Side, nodes: &[Node]) -> Vec<String> {
        let notes = self.found.replicas.keys().filter_map(|handler| {
            let count = nodes
                .iter()
                .filter(|node| node.handlers.contains(handler))
                .count();
            (count > 1).then(|| {
                format!(
                    "in {}, `{handler}` has {count} replicas, as set for the node; a kill ends only one",
                    side.name
                )
            })
        });
        notes.collect()
    }

    /// Returns true if a side has settings beside its groups. Those that it shares with a split side are meant for that
    /// one, such as the network of the whole run.
    fn has_own_settings(&self, side: &Side) -> bool {
        let own = settings(side);
        let mut split = self
            .sides
            .iter()
            .filter(|other| *other != side && other.placement.mode != Mode::Together);
        own != Placement::default() && split.all(|other| settings(other) != own)
    }
}

/// A side with the operator's placement, for the trial that chooses a rate.
///
/// It has the name of the base, which therefore replaces it. So the base gets its data folders after the setup of all
/// users, whose number depends on the rate, and has nothing that the trial has left behind.
pub struct TrialSide<'l> {
    pub lease: &'l Lease,
    pub base: String,
}

impl TrialSide<'_> {
    /// Returns the token when the side serves, or `None` if the stop came first.
    pub(crate) async fn start(&self) -> anyhow::Result<Option<HeaderValue>> {
        let overlay = Overlay {
            side: self.base.clone(),
            ..Overlay::default()
        };
        let accepted = self.lease.set_overlay(&overlay).await;
        if accepted.context("start a side for the trial")?.is_none() {
            return Ok(None);
        }

        let ready = self.lease.wait_for_side(&self.base).await?;
        ready.map(|side| header_value(side.token)).transpose()
    }
}

fn settings(side: &Side) -> Placement {
    Placement {
        mode: Mode::default(),
        groups: Vec::new(),
        ..side.placement.clone()
    }
}
