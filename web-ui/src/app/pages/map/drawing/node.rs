//! Box of a node, with its state and usage, live or at the selected moment.

use cleave_protocol::NodeName;
use cleave_protocol::api::history::NodeChange;
use cleave_protocol::api::nodes::Node;
use leptos::prelude::*;

use super::super::MapState;
use super::{node_rect, placed};
use crate::app::components::badges;
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::format;
use crate::map::Move;
use crate::map::history::{self, UNPLACED};

pub fn node_box(view: MapState, name: NodeName) -> AnyView {
    let live = view.live;
    let wanted = name.clone();
    let rect = Memo::new(move |_| {
        view.layout
            .and_then(|layout| node_rect(layout, &wanted))
            .unwrap_or_default()
    });
    let wanted = name.clone();
    let target = move || is_target(view, &wanted);
    // State at the selected moment, according to the node's events.
    let wanted = name.clone();
    let then = Memo::new(move |_| {
        let at = view.shown_unix_ms.get()?;
        view.history
            .and_then(|history| history::nodes(history, at).get(&wanted).copied())
    });
    let wanted = name.clone();
    let node = Memo::new(move |_| live.nodes.find_item(|node| node.name == wanted));
    let caption = move || match view.shown_unix_ms.get() {
        Some(_) => {
            let change = then.get().filter(|change| *change != NodeChange::Ready);
            change.map(|change| change_label(change).to_owned())
        }
        None => node.map(|node| usage_text(view, node)),
    };
    let state = move || match view.shown_unix_ms.get() {
        Some(_) => then.get().map_or("unknown", change_label),
        None => node.map_or("unknown", |node| badges::node_state(node.state).1),
    };
    let title = if name.as_str() == UNPLACED {
        "not running".to_owned()
    } else {
        name.to_string()
    };
    view! {
        <div
            {..placed(rect)}
            class="map-node"
            class:target=target
            data-node=name.to_string()
            data-state=state
        >
            <p class="map-node-head"><span>{title}</span><span class="num">{caption}</span></p>
        </div>
    }
    .into_any()
}

/// Returns true if the dragged handler would be dropped into this box.
fn is_target(view: MapState, name: &NodeName) -> bool {
    view.change.drag.with(|drag| {
        let change = drag.as_ref().and_then(|drag| drag.change.as_ref());
        if change.is_some_and(Move::is_to_home) {
            return *name == NodeName::home();
        }
        let Some(with) = change.and_then(|change| change.target.as_ref()) else {
            return false;
        };
        view.layout.is_some_and(|layout| {
            layout
                .handlers
                .iter()
                .any(|handler| handler.name == *with && handler.node == *name)
        })
    })
}

/// Returns CPU and memory of a ready node, or the state of any other node.
fn usage_text(view: MapState, node: &Node) -> String {
    let (_, label) = badges::node_state(node.state);
    if label != "ready" {
        return label.to_owned();
    }
    let memory = node
        .memory_bytes
        .map(|bytes| format!("{:.0} MB", bytes as f64 / 1e6));
    let cpu = view
        .live
        .cpu
        .with(|cpu| cpu.get(&node.name).map(|cpu| format::percent(*cpu, 1.0)));
    Vec::from_iter(cpu.into_iter().chain(memory)).join(" · ")
}

fn change_label(change: NodeChange) -> &'static str {
    match change {
        NodeChange::Starting => "starting",
        NodeChange::Ready => "ready",
        NodeChange::Draining => "draining",
        NodeChange::Down => "down",
        NodeChange::Gone => "ended",
    }
}
