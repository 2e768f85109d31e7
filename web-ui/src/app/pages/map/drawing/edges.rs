//! Lines between the boxes, with their labels, and the same edges as a list. The lines are rebuilt when the layout
//! changes; the labels are updated in place.

use cleave_protocol::api::map::MapLine;
use cleave_protocol::{HandlerName, Transport};
use leptos::prelude::*;

use super::super::MapState;
use super::super::links::MapLink;
use super::super::{faults, side_panel};
use crate::activity::Subject;
use crate::app::optional::OptionalSignal;
use crate::format;

/// Caller and callee of a line.
type LinkKey = (HandlerName, HandlerName);

/// Data that the lines are drawn from.
#[derive(Clone, Copy)]
pub struct EdgeLayer {
    pub view: MapState,
    /// Links that are drawn.
    pub links: Memo<Vec<MapLink>>,
    /// Number of all links.
    pub total: Memo<usize>,
}

/// Classes of the tips that show the direction of calls. A marker does not inherit the colour of its line in all
/// browsers, so there is one for each colour.
const TIPS: [&str; 13] = [
    "hue-0", "hue-1", "hue-2", "hue-3", "hue-4", "hue-5", "hue-6", "hue-7", "hue-8", "hue-9", "hue-none",
    "failing", "queued",
];

/// Returns an arrowhead with a short shaft, which joins it to a dashed line. The layout keeps this length straight.
pub fn tip(class: &'static str) -> AnyView {
    view! {
        <marker id=format!("tip-{class}") class=format!("map-tip {class}") markerUnits="userSpaceOnUse" markerWidth="14" markerHeight="9" refX="14" refY="4.5" orient="auto">
            <path d="M0 3.8H5V.5L14 4.5 5 8.5V5.2H0z"></path>
        </marker>
    }
    .into_any()
}

impl EdgeLayer {
    /// Returns all lines.
    pub fn lines(self) -> AnyView {
        view! {
            <svg class="map-lines" aria-hidden="true">
                <defs>{TIPS.map(tip)}</defs>
                <For each=move || self.line_keys() key=Clone::clone children=move |key| self.line(key) />
                <For each=move || self.open_keys() key=Clone::clone children=move |key| self.open_switch(key) />
            </svg>
        }
        .into_any()
    }

    /// Returns the labels of all lines. Each is a link that opens the side panel.
    pub fn labels(self) -> AnyView {
        view! { <For each=move || self.line_keys() key=Clone::clone children=move |key| self.label(key) /> }
            .into_any()
    }

    /// Returns the drawn edges as a list, for keyboards and phones: narrow maps have no labels. If there are others, a
    /// text says so.
    pub fn list(self) -> AnyView {
        let keys = move || {
            self.links.with(|links| {
                let keys = links.iter().map(|link| (link.from.clone(), link.to.clone()));
                keys.collect::<Vec<LinkKey>>()
            })
        };
        let omitted = move || {
            let drawn = self.links.with(Vec::len);
            let total = self.total.get();
            (drawn < total).then(|| {
                let drawn = format::count(drawn as u64);
                let total = format::count(total as u64);
                let text = format!(
                    "Showing {drawn} of {total} lines: where many handlers call each other, only the busiest. "
                );
                view! { <p class="map-hint small faint">{text}<a href="/edges">"All edges"</a></p> }
            })
        };
        view! {
            <details class="map-edges small">
                <summary>"The lines as a list"</summary>
                <ul><For each=keys key=Clone::clone children=move |key| self.entry(key) /></ul>
            </details>
            {omitted}
        }
        .into_any()
    }

    fn entry(self, key: LinkKey) -> AnyView {
        let subject = Subject::Edge(key.0.clone(), key.1.clone());
        let name = subject.to_parameter();
        let fault = faults::mark(self.view, subject.clone());
        let href = side_panel::address(self.view, subject);
        let link = self.link(key);
        let text = move || {
            let title = link.map(MapLink::title)?;
            Some(match fault.get() {
                Some(fault) => format!("{title}, {fault}"),
                None => title,
            })
        };
        view! { <li><a data-in-place="" data-edge-entry=name class:bad=move || is_failing(link) href=href>{text}</a></li> }
            .into_any()
    }

    fn line_keys(self) -> Vec<LinkKey> {
        self.view.layout.map_or_default(|layout| {
            let keys = layout
                .lines
                .iter()
                .map(|line| (line.caller.clone(), line.callee.clone()));
            keys.collect()
        })
    }

    /// Returns the lines with an open breaker.
    fn open_keys(self) -> Vec<LinkKey> {
        self.links.with(|links| {
            let open = links.iter().filter(|link| link.has_open_breaker);
            open.map(|link| (link.from.clone(), link.to.clone())).collect()
        })
    }

    /// Returns the symbol of an open switch, which interrupts a line before its tip.
    fn open_switch(self, key: LinkKey) -> AnyView {
        let name = format!("{}-{}", key.0, key.1);
        let drawn = self.line_layout(key);
        let path = move || drawn.map(|line| format!("path('{}')", line.path));
        view! {
            <g class="map-switch" class:unplaced=move || drawn.is_none() data-switch=name style:offset-path=move || path().unwrap_or_default()>
                <rect x="-11" y="-11" width="22" height="16" rx="4"></rect>
                <path d="M-9 0L6 -9"></path>
                <circle cx="-9" r="2.4"></circle>
                <circle cx="9" r="2.4"></circle>
            </g>
        }
        .into_any()
    }

    fn link(self, (from, to): LinkKey) -> Memo<Option<MapLink>> {
        Memo::new(move |_| {
            let is_it = |link: &&MapLink| link.from == from && link.to == to;
            self.links.with(|links| links.iter().find(is_it).cloned())
        })
    }

    fn line_layout(self, (from, to): LinkKey) -> Memo<Option<MapLine>> {
        Memo::new(move |_| {
            let is_it = |line: &&MapLine| line.caller == from && line.callee == to;
            self.view
                .layout
                .and_then(|layout| layout.lines.iter().find(is_it).cloned())
        })
    }

    /// Returns true if the two handlers are on different nodes. It compares the placement, not the last transport, so a
    /// move is visible at once.
    fn is_between_nodes(self, (from, to): &LinkKey) -> bool {
        self.view.layout.is_some_and(|layout| {
            let node = |name: &HandlerName| {
                let found = layout.handlers.iter().find(|handler| handler.name == *name);
                found.map(|handler| &handler.node)
            };
            !to.is_external() && node(from) != node(to)
        })
    }

    fn line(self, key: LinkKey) -> AnyView {
        let link = self.link(key.clone());
        let drawn = self.line_layout(key.clone());
        let fault = faults::mark(self.view, Subject::Edge(key.0.clone(), key.1.clone()));
        let hue = self.view.live.hue_class(key.0.clone());
        let name = format!("{}-{}", key.0, key.1);
        let hue_owner = key.0.clone();
        let class = move || {
            let kind = match (is_queued(link), self.is_between_nodes(&key)) {
                (true, _) => "queued",
                (false, true) => "crossing",
                (false, false) => "inside",
            };
            let state = match link.is_some_and(|link| link.is_unused) {
                true => " unused",
                false if is_failing(link) => " failing",
                false => "",
            };
            let faulty = if fault.is_some() { " faulty" } else { "" };
            format!("map-line {kind} {}{state}{faulty}", hue())
        };
        let path = move || drawn.map(|line| line.path.clone());
        let width = move || {
            let rate = link.map_or(0.0, |link| link.rate);
            format!("{:.1}", 1.2 + (1.0 + rate).log10() * 0.65)
        };
        let key = self.view.live.hue_class(hue_owner);
        let tip = move || match (is_failing(link), is_queued(link)) {
            (true, _) => "url(#tip-failing)".to_owned(),
            (_, true) => "url(#tip-queued)".to_owned(),
            _ => format!("url(#tip-{})", key()),
        };
        view! { <path class=class data-edge=name d=path stroke-width=width marker-end=tip></path> }.into_any()
    }

    fn label(self, key: LinkKey) -> AnyView {
        let name = format!("{}-{}", key.0, key.1);
        let subject = Subject::Edge(key.0.clone(), key.1.clone());
        let fault = faults::mark(self.view, subject.clone());
        let href = side_panel::address(self.view, subject);
        // The colour tells which line a label belongs to where lines cross.
        let hue = self.view.live.hue_class(key.0.clone());
        let link = self.link(key.clone());
        let drawn = self.line_layout(key);
        let class = move || {
            let states = [
                ("failing", is_failing(link)),
                ("queued", is_queued(link)),
                ("faulty", fault.is_some()),
                ("policy", link.is_some_and(|link| !link.policy_notes.is_empty())),
            ]
            .into_iter()
            .filter_map(|(name, is_set)| is_set.then_some(name));
            format!("map-label {} {}", hue(), states.collect::<Vec<_>>().join(" "))
        };
        let place = Memo::new(move |_| drawn.and_then(|line| line.label));
        let text = move || {
            let label = || link.map_or_default(MapLink::label);
            let policy = link.and_then(|link| link.policy_label());
            policy.or_else(|| fault.get()).unwrap_or_else(label)
        };
        let title = move || link.map(MapLink::title);
        // The accessible text begins with the visible one.
        let spoken = move || {
            let title = link.map(MapLink::title)?;
            Some(format!("{}: {title}", text()))
        };
        let hidden = move || place.get().is_none() || text().is_empty();
        let transform = move || {
            let (x, y) = place.get().unwrap_or_default();
            format!("translate({x:.1}px, {y:.1}px) translate(-50%, -50%)")
        };
        view! {
            <a
                class=class
                hidden=hidden
                tabindex="-1"
                data-row=""
                data-in-place=""
                href=href
                data-label=name
                title=title
                aria-label=spoken
                style:transform=transform
            >
                {text}
            </a>
        }
        .into_any()
    }
}

fn is_failing(link: Memo<Option<MapLink>>) -> bool {
    link.is_some_and(|link| !link.errors.is_empty())
}

fn is_queued(link: Memo<Option<MapLink>>) -> bool {
    link.is_some_and(|link| link.transport == Transport::Queue)
}
