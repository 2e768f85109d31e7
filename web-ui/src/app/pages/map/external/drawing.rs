//! Drawing of external services. Layout, dragging, menu and styles are those of the handlers.
//!
//! An external box has a dashed border, and its caption says what it is. `crate::external::diagram` decides what is drawn.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::external_edges::EdgeEndKind;
use cleave_protocol::api::map::{HandlerBox, MapGraph, MapLayout, MapLine, Rect};
use cleave_protocol::api::predictions::Prediction;
use cleave_protocol::api::traces::TraceQuery;
use cleave_protocol::{HandlerName, NodeName};
use leptos::html;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::super::drawing::drag::{DragArea, HandlerDrag};
use super::super::drawing::{box_rect, node_rect, placed, tip, track_width};
use super::super::{WIDTH_DEFAULT, layout_width, menu};
use super::ExternalState;
use crate::app::components::async_state;
use crate::app::live::FetchState;
use crate::app::optional::OptionalSignal;
use crate::app::{api, focus};
use crate::external::diagram::{Diagram, Line, Part};
use crate::external::plan::Plan;
use crate::map::Move;
use crate::route::Route;

/// What the boxes and lines are drawn from.
#[derive(Clone, Copy)]
struct Drawing {
    state: ExternalState,
    diagram: Memo<Diagram>,
    area: DragArea,
    /// Box whose menu is open.
    menu: RwSignal<Option<HandlerName>>,
}

pub fn drawing(state: ExternalState) -> AnyView {
    let frame = NodeRef::<html::Div>::new();
    let width = RwSignal::new(WIDTH_DEFAULT);
    track_width(frame, width);
    // The modules stay while the next ranking is computed.
    let ranking = Memo::new(move |previous: Option<&Option<Prediction>>| {
        state
            .ranking
            .with(|ranking| ranking.ready().or_else(|| previous?.as_ref()).cloned())
    });
    let diagram = Memo::new(move |_| {
        let edges = state.edges.get().unwrap_or_default();
        let plan = state.plan.get();
        ranking.with(|ranking| Diagram::new(&edges, ranking.as_ref(), &plan))
    });
    let graph = Memo::new(move |_| diagram.with(|diagram| diagram.graph(layout_width(width.get()))));
    let (fetched, drawn) = fetch_layouts(graph);
    let on_drop = Callback::new(move |change: Move| {
        if let Some(plan) = untrack(|| plan_after(state, diagram, &change)) {
            state.choose(plan);
        }
    });
    let area = DragArea::new(RwSignal::new(None), Memo::new(move |_| fetched.get()), on_drop);
    let drawing = Drawing {
        state,
        diagram,
        area,
        menu: RwSignal::new(None),
    };
    let is_stale =
        Memo::new(move |_| drawn.get() != Some(graph.get()) || state.ranking.with(FetchState::is_loading));
    view! {
        <div class="map-frame" node_ref=frame>
            {async_state::single(fetched, move || state.reload(), move || drawing.map(is_stale))}
        </div>
        <p class="small soft" hidden=move || !diagram.with(|diagram| diagram.is_partial)>
            "The map has no room for everything. It shows the services with the most calls, and some of their modules."
        </p>
    }
    .into_any()
}

/// Returns the newest layout and its graph. The old layout stays visible until the next one arrives.
fn fetch_layouts(graph: Memo<MapGraph>) -> (RwSignal<FetchState<MapLayout>>, RwSignal<Option<MapGraph>>) {
    let layout = RwSignal::new(FetchState::Loading);
    let drawn = RwSignal::new(None);
    Effect::new(move |_| {
        let wanted = graph.get();
        spawn_local(async move {
            let response = api::send(&endpoints::LAY_OUT_GRAPH, &wanted).await;
            if graph.try_with_untracked(|graph| *graph == wanted) == Some(true) {
                // The last layout belongs to another graph, so it cannot stay after a failure.
                layout.set(response.into());
                drawn.set(Some(wanted));
            }
        });
    });
    (layout, drawn)
}

/// Returns the plan after a drop, unless that changes nothing.
fn plan_after(state: ExternalState, diagram: Memo<Diagram>, change: &Move) -> Option<Plan> {
    diagram.with(|diagram| {
        let target = match &change.target {
            Some(target) => Some(diagram.part(target)?),
            None => None,
        };
        state.plan.get().moved(diagram.part(&change.handler)?, target)
    })
}

impl Drawing {
    fn read<T: Default>(self, read: impl FnOnce(&MapLayout) -> T) -> T {
        self.area.layout.map_or_default(read)
    }

    fn map(self, is_stale: Memo<bool>) -> AnyView {
        // Where a drop would move the dragged box: to the box of another process, or to its own one.
        let destination = Memo::new(move |_| {
            let change = self.area.state.and_then(|drag| drag.change.clone())?;
            plan_after(self.state, self.diagram, &change).map(|_| change.target)
        });
        let frames = move || {
            self.read(|layout| {
                layout
                    .nodes
                    .iter()
                    .map(|node| node.name.clone())
                    .collect::<Vec<_>>()
            })
        };
        // The order does not depend on the layout, because an element that is reordered loses the focus.
        let parts = move || {
            let mut parts: Vec<_> = self
                .diagram
                .with(|diagram| diagram.parts.clone())
                .into_iter()
                .filter_map(|(id, (part, _))| self.rect(&id).map(|_| (id, part)))
                .collect();
            parts.sort_by(|(_, a), (_, b)| a.name().cmp(b.name()));
            parts
        };
        let lines = Memo::new(move |_| {
            let with_figures = |drawn: &MapLine| {
                let key = (drawn.caller.clone(), drawn.callee.clone());
                Some((
                    drawn.clone(),
                    self.diagram.with(|diagram| diagram.lines.get(&key).cloned())?,
                ))
            };
            self.read(|layout| {
                let loops: Vec<MapLine> = layout.handlers.iter().map(own_loop).collect();
                layout
                    .lines
                    .iter()
                    .chain(&loops)
                    .filter_map(with_figures)
                    .collect::<Vec<_>>()
            })
        });
        view! {
            <div
                class="map external-map"
                class:splitting=move || destination.get() == Some(None)
                data-stale=move || is_stale.get().to_string()
                style:height=move || format!("{:.0}px", self.read(|layout| layout.height))
                style:width=move || format!("{:.0}px", self.read(|layout| layout.width))
            >
                <For each=frames key=Clone::clone children=move |name| self.frame(name, destination) />
                <svg class="map-lines" aria-hidden="true">
                    <defs>{["external", "external-failing"].map(tip)}</defs>
                    {move || lines.get().into_iter().map(path).collect_view()}
                </svg>
                <For each=parts key=Clone::clone children=move |(id, part)| self.part(id, part) />
                {move || lines.get().into_iter().filter_map(label).collect_view()}
                {move || self.menu.get().map(|id| self.popup(id))}
            </div>
        }
        .into_any()
    }

    fn rect(self, id: &HandlerName) -> Option<Rect> {
        self.read(|layout| box_rect(layout, id))
    }

    /// Returns the frame of a process. That of a single service shows only as the target of a drop.
    fn frame(self, name: NodeName, destination: Memo<Option<Option<HandlerName>>>) -> AnyView {
        let name = StoredValue::new(name);
        let rect = Memo::new(move |_| {
            self.read(|layout| node_rect(layout, &name.get_value()))
                .unwrap_or_default()
        });
        let title = Memo::new(move |_| {
            self.diagram
                .with(|diagram| diagram.frames.get(&name.get_value()).copied())
        });
        let is_target = move || {
            let target = destination.get().flatten();
            self.diagram
                .with(|diagram| target.and_then(|id| diagram.parts.get(&id)?.1.clone()))
                == Some(name.get_value())
        };
        view! {
            <div
                {..placed(rect)}
                class="map-node"
                class:bare=move || title.get().is_none()
                class:target=is_target
            >
                <p class="map-node-head"><span>{title}</span></p>
            </div>
        }
        .into_any()
    }

    fn part(self, id: HandlerName, part: Part) -> AnyView {
        let own = StoredValue::new(id.clone());
        let at = Memo::new(move |_| self.rect(&own.get_value()).unwrap_or_default());
        let drag = HandlerDrag::new(self.area, id.clone());
        let (rect, is_dragged) = drag.follow(at);
        let name = part.name().to_owned();
        let caption = part.caption();
        let class = match &part {
            Part::Module { .. } => "map-handler external-module",
            Part::End {
                kind: EdgeEndKind::Handler,
                ..
            } => "map-handler",
            Part::End {
                kind: EdgeEndKind::Service,
                ..
            } => "map-handler external",
            Part::End {
                kind: EdgeEndKind::Database,
                ..
            } => "map-handler map-external database external",
            Part::End {
                kind: EdgeEndKind::Broker,
                ..
            } => "map-handler map-external server external",
        };
        let content = view! { <b dir="auto">{name.clone()}</b><span>{caption}</span> }.into_any();
        if !part.is_movable() {
            return view! { <div {..placed(rect)} class=class data-part=name.clone() title=name.clone()>{content}</div> }.into_any();
        }
        let click = move |event: web_sys::MouseEvent| {
            drag.click(&event);
            if !event.default_prevented() {
                self.menu
                    .update(|open| *open = Some(own.get_value()).filter(|id| open.as_ref() != Some(id)));
            }
        };
        view! {
            <button
                {..placed(rect)}
                id=id.to_string()
                class=class
                class:dragged=is_dragged
                aria-haspopup="menu"
                aria-describedby="external-hint"
                on:pointerdown=move |event| drag.begin(&event)
                on:pointermove=move |event| drag.update(&event)
                on:pointerup=move |_| drag.end()
                on:pointercancel=move |_| self.area.state.set(None)
                on:click=click
                data-row=""
                data-part=name.clone()
                title=name.clone()
            >
                {content}
            </button>
            {menu::button(self.menu, id.clone(), &name, at)}
        }
        .into_any()
    }

    /// Returns the menu of a box, which has the same moves as dragging.
    fn popup(self, id: HandlerName) -> AnyView {
        let Some(part) = self.diagram.with_untracked(|diagram| diagram.part(&id).cloned()) else {
            return ().into_any();
        };
        let id = StoredValue::new(id);
        let leave = move || {
            focus::focus(&format!("#{}", id.get_value()));
            self.menu.set(None);
        };
        let moves = self
            .diagram
            .with_untracked(|diagram| diagram.moves(&part, &self.state.plan.get_untracked()));
        let entry = move |(label, plan): (String, Plan)| {
            let choose = move |_| {
                leave();
                self.state.choose(plan.clone());
            };
            view! { <button role="menuitem" data-move=label.clone() on:click=choose><b>{label.clone()}</b></button> }
        };
        let (from, to) = self
            .state
            .period
            .get_untracked()
            .range(js_sys::Date::now() as u64);
        let handler = Plan::default()
            .service_around(&part)
            .and_then(|name| HandlerName::parse_traced(name).ok());
        let traces = Route::Traces(TraceQuery {
            handler,
            from,
            to,
            ..TraceQuery::default()
        });
        let entries = view! {
            {moves.into_iter().map(entry).collect_view()}
            <a role="menuitem" href=traces.path()><b>"Show traces"</b></a>
        };
        menu::popup(
            part.name(),
            format!("#{}", id.get_value()),
            self.menu,
            entries.into_any(),
        )
    }
}

/// Returns the line above a box for the calls of a service to itself.
fn own_loop(HandlerBox { name, rect, .. }: &HandlerBox) -> MapLine {
    let right = rect.x + rect.w;
    MapLine {
        caller: name.clone(),
        callee: name.clone(),
        path: format!("M{} {} c0 -28 -26 -28 -26 0", right - 14.0, rect.y),
        label: Some((right - 90.0, rect.y - 13.0)),
    }
}

fn path((drawn, line): (MapLine, Line)) -> AnyView {
    let kind = if line.is_crossing { "crossing" } else { "inside" };
    let (state, tip) = if line.is_failing {
        ("failing", "url(#tip-external-failing)")
    } else {
        ("", "url(#tip-external)")
    };
    view! { <path class=format!("map-line {kind} {state}") d=drawn.path stroke-width="1.6" marker-end=tip></path> }.into_any()
}

fn label((drawn, line): (MapLine, Line)) -> Option<AnyView> {
    let (x, y) = drawn.label.filter(|_| !line.label.is_empty())?;
    let Line {
        label,
        title,
        is_failing,
        is_merged,
        ..
    } = line;
    let transform = format!("translate({x:.1}px, {y:.1}px) translate(-50%, -50%)");
    let label = view! { <span class="map-label" class:failing=is_failing class:merged=is_merged title=title style:transform=transform>{label}</span> };
    Some(label.into_any())
}
