//! The sides of the fake server. They differ only in their delay, and each counts its own requests.

use std::sync::atomic::Ordering;

use cleave_protocol::api::experiments::Overlay;
use cleave_protocol::api::handlers::HandlerStats;
use cleave_protocol::api::placement::{Mode, Placement};
use http::{HeaderValue, Uri};
use serde_json::{Value, json};

use super::{State, TestServer, node, parameter};

/// Bytes that the nodes of a split side send for each request.
const REQUEST_BYTES: u64 = 500;

pub(super) struct FakeSide {
    name: String,
    placement: Placement,
    /// The query of each request.
    queries: Vec<String>,
    prepares: bool,
    has_ended: bool,
}

impl TestServer {
    /// Returns the mode of each measured side that was started, in order.
    pub fn puts(&self) -> Vec<Mode> {
        self.state
            .sides
            .lock()
            .iter()
            .filter(|side| !side.prepares)
            .map(|side| side.placement.mode)
            .collect()
    }

    /// Returns all overlays that were set for measured sides, in order.
    pub fn overlays(&self) -> Vec<Overlay> {
        let overlays = self.state.overlays.lock();
        overlays
            .iter()
            .filter(|overlay| !overlay.prepares)
            .cloned()
            .collect()
    }

    /// Returns true if a side runs.
    pub fn has_sides(&self) -> bool {
        self.state.sides.lock().iter().any(|side| !side.has_ended)
    }

    /// Returns the query of each request to the newest side with this name.
    pub fn queries(&self, name: &str) -> Vec<String> {
        let sides = self.state.sides.lock();
        sides
            .iter()
            .rfind(|side| side.name == name)
            .unwrap()
            .queries
            .clone()
    }
}

impl State {
    /// Counts a request, and returns the index of its side, if that runs.
    pub(super) fn pass_to_side(&self, token: &HeaderValue, uri: &Uri) -> Option<usize> {
        let index: usize = token.to_str().ok()?.parse().ok()?;
        let mut sides = self.sides.lock();
        let side = sides.get_mut(index).filter(|side| !side.has_ended)?;
        side.queries.push(uri.query().unwrap_or_default().to_owned());
        Some(index)
    }

    pub(super) fn mode(&self, side: Option<usize>) -> Mode {
        side.map_or(Mode::Together, |side| self.sides.lock()[side].placement.mode)
    }

    /// Returns the index of the side that a request to the API names.
    pub(super) fn side_of_query(&self, query: &str) -> Option<usize> {
        let name = parameter(query, "side")?;
        self.sides.lock().iter().rposition(|side| side.name == name)
    }

    pub(super) fn set_overlay(&self, overlay: Overlay) -> Value {
        self.overlays.lock().push(overlay.clone());
        let placement = overlay.placement.unwrap_or_default();

        let mut sides = self.sides.lock();
        let running = sides
            .iter()
            .position(|side| side.name == overlay.side && !side.has_ended);
        if let Some(index) = running {
            if sides[index].placement == placement {
                return self.describe(index, &sides[index]);
            }
            sides[index].has_ended = true;
        }

        sides.push(FakeSide {
            name: overlay.side,
            placement,
            queries: Vec::new(),
            prepares: overlay.prepares,
            has_ended: false,
        });
        let index = sides.len() - 1;
        self.describe(index, &sides[index])
    }

    pub(super) fn list_sides(&self) -> Value {
        let sides = self.sides.lock();
        let running = sides.iter().enumerate().filter(|(_, side)| !side.has_ended);
        let items: Vec<Value> = running.map(|(index, side)| self.describe(index, side)).collect();
        json!({ "items": items })
    }

    pub(super) fn end_sides(&self) {
        for side in self.sides.lock().iter_mut() {
            side.has_ended = true;
        }
    }

    pub(super) fn figures(&self, query: &str) -> Value {
        let index = self.side_of_query(query).unwrap();
        let requests = self.sides.lock()[index].queries.len() as u64;
        let bytes = if self.mode(Some(index)) == Mode::Together {
            0
        } else {
            requests * REQUEST_BYTES
        };
        let stats = HandlerStats {
            instances_cold: requests.min(self.behaviour.cold_requests),
            ..HandlerStats::default()
        };
        json!({
            "requests": requests,
            "nodes": [node("home", 0), node(&format!("side-{}.home", index + 1), bytes)],
            "handlers": { "frontend": stats },
            // One message for each request that waits for its response.
            "backlog": { "messages": self.in_flight.load(Ordering::SeqCst), "oldest_ms": 1 },
        })
    }

    fn describe(&self, index: usize, side: &FakeSide) -> Value {
        json!({
            "name": side.name, "id": index + 1, "token": index.to_string(),
            "placement": self.placement_status(&side.placement, side.prepares || !self.behaviour.never_settles),
            "nodes": [node(&format!("side-{}.home", index + 1), 0)],
        })
    }
}
