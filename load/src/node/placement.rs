//! `PlacementSwitch`: applies the sides of an experiment one after the other, as overlays of its lease.

use std::time::{Duration, Instant};

use anyhow::Context;
use cleave_protocol::NodeName;
use cleave_protocol::api::experiments::Overlay;
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::placement::{Mode, Placement};

use crate::node::api::Api;
use crate::node::lease::{Lease, POLL};
use crate::node::process;
use crate::node::side::Side;

/// Time after which home has killed a node that does not finish its calls.
const NODE_END_MAX: Duration = Duration::from_secs(20);

/// Applies sides.
pub struct PlacementSwitch<'l> {
    lease: &'l Lease,
    api: Api,
    sides: Vec<Side>,
    /// The operator's placement.
    found: Placement,
    /// A deployed monolith has a gateway and a remote store too, so by default no side pays for the way to them.
    emulates_only_between_handlers: bool,
    active: Option<usize>,
    /// True if handlers may run in child processes now.
    has_children: bool,
    /// Settings of the applied sides that have no effect, with the reason.
    pub notes: Vec<String>,
}

impl<'l> PlacementSwitch<'l> {
    pub async fn new(lease: &'l Lease, api: &Api, sides: &[Side]) -> anyhow::Result<Self> {
        let status = api.placement().await.context("read the placement")?;
        Ok(Self {
            lease,
            api: api.clone(),
            sides: sides.to_vec(),
            found: status.desired.clone(),
            emulates_only_between_handlers: true,
            active: None,
            has_children: has_children(&status.desired),
            notes: Vec::new(),
        })
    }

    /// Emulates the network of a side as `cleave place` does: also on the way to the ingress, the state and the queues.
    #[must_use]
    pub fn with_network_everywhere(mut self) -> Self {
        self.emulates_only_between_handlers = false;
        self
    }

    /// Returns true if handlers may run in child processes now.
    pub fn has_children(&self) -> bool {
        self.has_children
    }

    /// Returns true if a side has network emulation on any edge.
    pub fn emulates_network(&self) -> bool {
        let mut sides = self.sides.iter();
        sides.any(|side| requested_placement(&side.placement, &self.found).has_emulation())
    }

    /// Returns true if applying a side changes the placement or restarts child processes.
    pub fn is_switch(&self, side: usize) -> bool {
        self.active != Some(side) || has_children(&self.sides[side].placement)
    }

    /// Returns the settings of a side, without a fault.
    pub fn overlay(&self, side: usize) -> Overlay {
        let side = &self.sides[side];
        Overlay {
            placement: Some(requested_placement(&side.placement, &self.found)),
            emulates_only_between_handlers: self.emulates_only_between_handlers,
            policies: side.policies,
            via: side.via.clone(),
            ..Overlay::default()
        }
    }

    /// Applies a side, with new child processes. Otherwise all rounds would share the luck of one start. Returns false
    /// if the stop came first.
    pub async fn apply(&mut self, side: usize) -> anyhow::Result<bool> {
        if self.lease.stop.is_stopped() {
            return Ok(false);
        }
        if !self.is_switch(side) {
            return Ok(true);
        }

        let earlier_nodes = self.local_nodes().await;
        let needs_children = has_children(&self.sides[side].placement);
        let without_children = (self.has_children && needs_children).then(|| Overlay {
            placement: Some(Placement::default()),
            ..self.overlay(side)
        });
        for overlay in without_children.into_iter().chain([self.overlay(side)]) {
            let applied = self.lease.apply(&overlay).await;
            if !applied.with_context(|| format!("apply the placement `{}`", self.sides[side].name))? {
                return Ok(false);
            }
        }

        self.wait_for_end_of_children(&earlier_nodes).await;

        self.active = Some(side);
        self.has_children = needs_children;
        self.note_ineffective_settings(side).await;
        Ok(true)
    }

    /// Returns the nodes on this machine, if there are children. If the node does not answer, the next step says so.
    async fn local_nodes(&self) -> Vec<Node> {
        if !self.has_children || self.api.is_remote() {
            return Vec::new();
        }
        let mut nodes = self.api.nodes().await.unwrap_or_default();
        nodes.retain(|node| node.name.machine().is_none());
        nodes
    }

    /// Home ends its earlier children after a placement is active. The CPU time for that would count for the requests
    /// of the next side, and can exceed theirs.
    async fn wait_for_end_of_children(&self, earlier_nodes: &[Node]) {
        let Some(home) = earlier_nodes.iter().find(|node| node.name == NodeName::home()) else {
            return;
        };
        let pids = Vec::from_iter(earlier_nodes.iter().map(|node| node.pid));

        let deadline = Instant::now() + NODE_END_MAX;
        while process::has_child_among(home.pid, &pids)
            && Instant::now() < deadline
            && !self.lease.stop.is_stopped()
        {
            tokio::time::sleep(POLL).await;
        }
    }

    /// Asks the node which settings of the active side have no effect. Those that it shares with a split side are
    /// meant for that one, such as the network of the whole run.
    async fn note_ineffective_settings(&mut self, side: usize) {
        let settings = |side: &Side| Placement {
            mode: Mode::default(),
            groups: Vec::new(),
            ..side.placement.clone()
        };
        let side = &self.sides[side];
        let mut split = self
            .sides
            .iter()
            .filter(|other| *other != side && has_children(&other.placement));
        if settings(side) == Placement::default() || split.any(|other| settings(other) == settings(side)) {
            return;
        }

        // If the node does not answer, the next step says so.
        for note in self
            .api
            .placement()
            .await
            .into_iter()
            .flat_map(|status| status.notes)
        {
            let note = format!("in {}, {note}", side.name);
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
    }
}

/// Returns the placement to request. Replicas and edges that `wanted` does not set are those of the original placement.
pub fn requested_placement(wanted: &Placement, found: &Placement) -> Placement {
    let mut placement = wanted.clone();
    if placement.replicas.is_empty() {
        placement.replicas = found.replicas.clone();
    }
    if placement.edges.is_empty() {
        placement.edges = found.edges.clone();
    }
    placement
}

/// Returns true if a placement has handlers outside of home.
fn has_children(placement: &Placement) -> bool {
    placement.mode != Mode::Together
}
