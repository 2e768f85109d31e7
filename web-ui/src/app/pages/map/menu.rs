//! Menu of a handler box. It offers the same moves as dragging, for keyboard and screen reader users, and hides the
//! handler.

use cleave_protocol::api::map::{MapLayout, Rect};
use cleave_protocol::{HandlerName, NodeName};
use leptos::ev::KeyboardEvent;
use leptos::html;
use leptos::prelude::*;

use super::{MapState, find_bar, placement_change, side_panel};
use crate::activity::Subject;
use crate::app::focus;
use crate::app::live::FetchState;
use crate::app::optional::OptionalSignal;
use crate::map::{Move, describe_move};

/// Maximum number of nodes in the menu. Dragging reaches all nodes.
const NODES_MAX: usize = 16;
/// Width with a margin, in px. The style sheet sets 300 px.
const MENU_WIDTH: f64 = 304.0;
const ITEMS: &str = ".map-menu [role=menuitem]";

/// Returns the button beside the box `name`, which shows `title`. `menu` has the box whose menu is open.
pub fn button(
    menu: RwSignal<Option<HandlerName>>,
    name: HandlerName,
    title: &str,
    rect: Memo<Rect>,
) -> AnyView {
    let at = move || {
        let rect = rect.get();
        format!(
            "translate({:.1}px, {:.1}px)",
            rect.x + rect.w - 24.0,
            rect.y + 3.0
        )
    };
    let label = format!("Actions for {title}");
    let wanted = name.clone();
    let is_open = Memo::new(move |_| menu.with(|menu| menu.as_ref() == Some(&wanted)));
    let open = move || is_open.get().to_string();
    let press = move |_| menu.set((!is_open.get_untracked()).then(|| name.clone()));
    view! {
        <button class="map-more" data-action="menu" tabindex="-1" aria-haspopup="menu" aria-expanded=open aria-label=label style:transform=at on:click=press>
            <span aria-hidden="true">"···"</span>
        </button>
    }
    .into_any()
}

/// Returns the open menu, below its box. New data changes only its texts and its position.
pub fn menu(
    view: MapState,
    rect_of: impl Fn(&HandlerName) -> Rect + Copy + Send + Sync + 'static,
) -> AnyView {
    let open = move || {
        let handler = view.change.menu.get()?;
        let named = handler.clone();
        let place = move || place_below(view.layout, rect_of(&named));
        Some(list(view, handler, place))
    };
    open.into_any()
}

/// Returns the position of the menu below a box. The menu stays within the map.
pub fn place_below(layout: Memo<FetchState<MapLayout>>, rect: Rect) -> String {
    let width = layout.map_or(0.0, |layout| layout.width);
    let x = rect.x.min((width - MENU_WIDTH).max(0.0));
    format!("translate({x:.1}px, {:.1}px)", rect.y + rect.h + 6.0)
}

/// Returns the possible moves: to a new node, and to each node of another handler.
fn possible_moves(view: MapState, handler: &HandlerName) -> Vec<(Move, String)> {
    let nodes = view.layout.map_or_default(|layout| {
        let Some(own) = layout.handlers.iter().find(|known| known.name == *handler) else {
            return Vec::new();
        };
        let alone = layout
            .handlers
            .iter()
            .filter(|known| known.node == own.node)
            .count()
            == 1;
        let mut nodes: Vec<(Option<HandlerName>, NodeName)> = Vec::new();
        if !alone || own.node == NodeName::home() {
            nodes.push((None, own.node.clone()));
        }
        for other in &layout.handlers {
            let known = nodes
                .iter()
                .any(|(with, node)| with.is_some() && *node == other.node);
            if other.node != own.node && !known && other.node.as_str() != "nowhere" {
                nodes.push((Move::beside(handler, other).target, other.node.clone()));
            }
        }
        let home = NodeName::home();
        if own.node != home && !nodes.iter().any(|(with, node)| with.is_some() && *node == home) {
            nodes.push((Move::to_home(handler).target, home));
        }
        nodes
    });
    nodes
        .into_iter()
        .take(NODES_MAX)
        .map(|(with, node)| {
            let label = match &with {
                None => "Run in its own process".to_owned(),
                Some(_) => format!("Merge into {node}"),
            };
            let change = Move {
                handler: handler.clone(),
                target: with,
            };
            (change, label)
        })
        .collect()
}

fn list(view: MapState, handler: HandlerName, place: impl Fn() -> String + Send + Sync + 'static) -> AnyView {
    let name = handler.clone();
    let moved = handler.clone();
    let hidden = handler.clone();
    let moves = move || possible_moves(view, &moved);
    let leave = move || {
        view.change.menu.set(None);
        focus::focus(&find_bar::box_selector(&name));
    };
    let activity = side_panel::address(view, Subject::Handler(handler.clone()));
    let close = move |_| view.change.menu.set(None);
    let hide = move |_| {
        view.change.menu.set(None);
        find_bar::hide(view, hidden.clone());
    };
    let entries = view! {
        <For each=moves key=Clone::clone children=move |(change, label)| entry(view, change, label) />
        <a role="menuitem" data-action="activity" data-in-place="" href=activity on:click=close><b>"Show activity"</b></a>
        <button role="menuitem" data-action="hide" on:click=hide><b>"Hide"</b></button>
    };
    popup(handler.as_str(), place, leave, entries.into_any())
}

/// Returns a menu that takes the focus. The arrow keys move within it, and Escape calls `leave`.
pub fn popup(
    title: &str,
    place: impl Fn() -> String + Send + Sync + 'static,
    leave: impl Fn() + 'static,
    entries: AnyView,
) -> AnyView {
    let frame = NodeRef::<html::Div>::new();
    Effect::new(move |_| {
        if frame.get().is_some() {
            focus::focus(ITEMS);
        }
    });
    let key = move |event: KeyboardEvent| {
        let by = match event.key().as_str() {
            "ArrowDown" | "j" => 1,
            "ArrowUp" | "k" => -1,
            "Escape" | "Tab" => {
                event.prevent_default();
                leave();
                return;
            }
            _ => return,
        };
        event.prevent_default();
        focus::focus_next(ITEMS, by);
    };
    let label = format!("Actions for {title}");
    view! { <div class="map-menu" role="menu" aria-label=label node_ref=frame style:transform=place on:keydown=key>{entries}</div> }
        .into_any()
}

/// Returns the entry of a move, with its prediction.
fn entry(view: MapState, change: Move, label: String) -> AnyView {
    let to = describe_move(&change);
    let predicted = change.clone();
    let act = move |_| {
        view.change.menu.set(None);
        placement_change::apply_move(view, change.clone());
    };
    view! {
        <button role="menuitem" data-move=to on:click=act>
            <b>{label}</b><span class="small soft">{move || placement_change::prediction(view, &predicted)}</span>
        </button>
    }
    .into_any()
}
