//! Placements to measure, and the switch between them.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Context;
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop;
use cleave_load_generator::stop::Stop;
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::{EdgePattern, InvalidInput, TransportOptions};
use serde::{Deserialize, Serialize};

use crate::node::api::Api;

/// Timeout of a placement change.
const SWITCH_MAX: Duration = Duration::from_secs(60);
/// Timeout of the final restore, shorter because the user waits for the prompt.
const RESTORE_MAX: Duration = Duration::from_secs(20);

/// One placement to compare, with its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Side {
    /// `together`, `apart` or a name chosen by the user.
    pub name: String,
    /// The requested placement.
    pub placement: Placement,
}

impl Side {
    /// Parses a side from TOML: a `[placement]` section as in `cleave.toml`, or only its keys.
    pub fn parse(name: &str, toml: &str) -> Result<Self, InvalidInput> {
        #[derive(Deserialize)]
        struct File {
            placement: Placement,
            #[serde(default)]
            edge: BTreeMap<EdgePattern, TransportOptions>,
        }
        let is_sectioned = toml
            .parse::<toml::Table>()
            .is_ok_and(|table| table.contains_key("placement"));
        let placement = if is_sectioned {
            toml::from_str::<File>(toml).map(|mut file| {
                file.placement.edges.extend(file.edge);
                file.placement
            })
        } else {
            toml::from_str::<Placement>(toml)
        };
        let placement =
            placement.map_err(|error| format!("`{name}` is not a placement: {}", error.message()))?;
        Ok(Self {
            name: name.to_owned(),
            placement,
        })
    }

    /// Applies a transport suffix as in `apart+uds+2ms`.
    pub fn with_suffix(self, suffix: &str) -> Result<Self, InvalidInput> {
        let transport = suffix
            .split('+')
            .try_fold(TransportOptions::default(), TransportOptions::with_suffix_part)?
            .or(self.placement.transport_options());
        Ok(Self {
            name: format!("{}+{suffix}", self.name),
            placement: self.placement.with_transport_options(transport),
        })
    }
}

/// Applies the placements of a run one after the other, and restores the original one.
#[derive(Debug)]
pub struct PlacementSwitch {
    /// The original placement.
    found: Placement,
    /// Name and requested placement of each side.
    requested: Vec<(String, Placement)>,
    active: Option<usize>,
    /// True if handlers may run in child processes now.
    has_children: bool,
}

impl PlacementSwitch {
    /// Creates a switch. `found` is the original placement.
    pub fn new(sides: &[Side], found: Placement) -> Self {
        Self {
            requested: sides
                .iter()
                .map(|side| (side.name.clone(), requested_placement(&side.placement, &found)))
                .collect(),
            active: None,
            has_children: has_children(&found),
            found,
        }
    }

    /// Returns true if handlers may run in child processes now.
    pub fn has_children(&self) -> bool {
        self.has_children
    }

    /// Returns true if a side has network emulation on any edge.
    pub fn emulates_network(&self) -> bool {
        self.requested.iter().any(|(_, placement)| {
            let mut options = placement
                .edges
                .values()
                .copied()
                .chain([placement.transport_options()]);
            options.any(|options| options.has_emulation())
        })
    }

    /// Returns true if applying a side changes the placement or restarts child processes.
    pub fn is_switch(&self, side: usize) -> bool {
        self.active != Some(side) || has_children(&self.requested[side].1)
    }

    /// Applies the placement of a side, with new child processes. Otherwise all rounds would share the luck of one start.
    /// Returns false if `stop` came first.
    pub async fn apply(&mut self, side: usize, api: &Api, stop: &Stop) -> anyhow::Result<bool> {
        if stop.is_stopped() {
            return Ok(false);
        }
        if !self.is_switch(side) {
            return Ok(true);
        }
        // Also stays `None` while it is unknown which placement is applied.
        self.active = None;
        let (name, placement) = self.requested[side].clone();
        if self.has_children && has_children(&placement) {
            let without_children = Placement {
                mode: Mode::Together,
                ..Placement::default()
            };
            if !self.place(&without_children, "together", api, stop).await? {
                return Ok(false);
            }
        }
        if self.place(&placement, &name, api, stop).await? {
            self.active = Some(side);
        }
        Ok(self.active == Some(side))
    }

    async fn place(
        &mut self,
        placement: &Placement,
        name: &str,
        api: &Api,
        stop: &Stop,
    ) -> anyhow::Result<bool> {
        let is_placed = api
            .place(placement, SWITCH_MAX, stop)
            .await
            .with_context(|| format!("apply the placement `{name}`"))?;
        if is_placed {
            self.has_children = has_children(placement);
        }
        Ok(is_placed)
    }

    /// Restores the original placement, also after the run was stopped.
    pub async fn restore(&mut self, api: &Api, sink: &Sink) -> anyhow::Result<()> {
        let is_applied = self
            .active
            .is_some_and(|side| self.requested[side].1 == self.found);
        if is_applied {
            return Ok(());
        }
        sink(&Event::Phase(format!("restoring `{}`", self.found.mode.as_str())));
        // A new stop channel: the user's request to stop ended the run, but must not interrupt the restore.
        let (_handle, never) = stop::channel();
        self.active = None;
        api.place(&self.found, RESTORE_MAX, &never).await.map(|_| ())
    }
}

/// Returns the result of a run. If both the run and the restore of the original placement failed, the error names both,
/// because the user has to restore the placement.
pub fn with_restore_error<T>(
    measured: anyhow::Result<T>,
    restored: &anyhow::Result<()>,
) -> anyhow::Result<T> {
    match (measured, restored) {
        (Err(error), Err(reason)) => Err(error.context(format!(
            "the original placement could not be restored ({reason:#}); apply it with `cleave place`"
        ))),
        (measured, _) => measured,
    }
}

/// Returns the remark for a report if only the restore failed.
pub fn restore_note(restored: anyhow::Result<()>) -> Option<String> {
    let error = restored.err()?;
    Some(format!("the original placement could not be restored: {error:#}"))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_restore_is_part_of_the_error() {
        let failed = |text: &'static str| Err(anyhow::anyhow!(text));
        let both = with_restore_error::<()>(failed("no answer"), &failed("refused")).unwrap_err();
        let both = format!("{both:#}");
        assert!(
            both.contains("(refused)") && both.ends_with("no answer"),
            "{both}"
        );
        let one = with_restore_error::<()>(failed("no answer"), &Ok(())).unwrap_err();
        assert_eq!(format!("{one:#}"), "no answer");
        assert_eq!(with_restore_error(Ok(7), &failed("refused")).unwrap(), 7);
    }

    #[test]
    fn finds_emulation_in_a_side_and_in_the_edges_that_it_keeps() {
        let side =
            |toml: &str| Side::parse("side", &format!("[placement]\nmode = \"apart\"\n{toml}")).unwrap();
        let emulates = |compared, found| {
            PlacementSwitch::new(&[side(""), side(compared)], side(found).placement).emulates_network()
        };
        let lossy_edge = "[edge.\"api -> local:notes/render\"]\nloss = \"1%\"";
        assert!(emulates("delay = \"50ms\"", ""));
        assert!(emulates(lossy_edge, "") && emulates("", lossy_edge));
        assert!(!emulates("transport = \"uds\"", "delay = \"50ms\""));
    }

    #[test]
    fn parses_side_with_or_without_section() {
        let bare = Side::parse("pairs", "mode = \"groups\"\ngroups = [[\"cart\", \"checkout\"]]").unwrap();
        let sectioned = "[placement]\nmode = \"groups\"\ngroups = [[\"cart\", \"checkout\"]]\n[ingress]\nroot = \"frontend\"";
        assert_eq!(Side::parse("pairs", sectioned).unwrap(), bare);
        assert_eq!(
            (bare.placement.mode, bare.placement.groups[0].len()),
            (Mode::Groups, 2)
        );
        assert!(
            Side::parse("x", "mode = \"sideways\"")
                .unwrap_err()
                .reason
                .contains("`x` is not a placement")
        );
    }
}
