//! `map` and `edges/history`: the map's layout, now or at a time in the last hour, and the history of that hour.
//! `map/layout`: the same layout for a graph of the client.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::Json;
use cleave_ingress::blocking::run_blocking;
use cleave_map_layout::{LayoutInput, PlacedHandler};
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::history::{History, HistoryQuery};
use cleave_protocol::api::map::{
    GRAPH_BOXES_MAX, GRAPH_LINES_MAX, HandlerBox, MapGraph, MapLayout, MapQuery, Rect,
};
use cleave_protocol::{HandlerName, NodeName};

use super::extract::{JsonBody, QueryParams, check_range};
use super::{AppState, JsonResult};
use crate::ApiError;
use crate::Context;

/// Allowed widths in pixels, from a phone to a video wall.
const WIDTHS: RangeInclusive<u32> = 200..=8_000;
const BOX_WIDTHS: RangeInclusive<u32> = 100..=400;
const MINUTES_MAX: u32 = 60;

pub(super) async fn show(
    app: AppState,
    QueryParams(query): QueryParams<MapQuery>,
) -> JsonResult<Arc<MapLayout>> {
    check_pixels("width", query.width, WIDTHS)?;
    let hidden = parse_names(query.hidden.as_deref().unwrap_or_default())?;
    let handlers = app.home.handlers();
    let (hidden, shown): (Vec<_>, Vec<_>) = placed_handlers(&app, &query, &handlers)
        .into_iter()
        .partition(|place| hidden.contains(&place.handler));
    let input = layout_input(&app, &handlers, shown, query.width);
    let layouts = Arc::clone(&app.layouts);
    Ok(Json(
        run_blocking(move || add_hidden(layouts.get_or_compute(input), hidden)).await?,
    ))
}

pub(super) async fn lay_out(
    app: AppState,
    JsonBody(graph): JsonBody<MapGraph>,
) -> JsonResult<Arc<MapLayout>> {
    let input = graph_input(graph)?;
    let layouts = Arc::clone(&app.layouts);
    Ok(Json(run_blocking(move || layouts.get_or_compute(input)).await?))
}

fn graph_input(graph: MapGraph) -> Result<LayoutInput, ApiError> {
    check_pixels("width", graph.width, WIDTHS)?;
    check_pixels("box_width", graph.box_width, BOX_WIDTHS)?;
    if graph.boxes.len() > GRAPH_BOXES_MAX || graph.lines.len() > GRAPH_LINES_MAX {
        return Err(ApiError::invalid(format!(
            "the graph is too large; send at most {GRAPH_BOXES_MAX} boxes and {GRAPH_LINES_MAX} lines"
        )));
    }
    let places = graph.boxes.into_iter().map(|known| PlacedHandler {
        handler: known.name,
        node: known.node,
        is_entry: false,
    });
    let mut places = Vec::from_iter(places);
    places.sort_by(|a, b| a.handler.cmp(&b.handler));
    if let Some(pair) = places.windows(2).find(|pair| pair[0].handler == pair[1].handler) {
        let name = &pair[0].handler;
        return Err(ApiError::invalid(format!(
            "two boxes are called `{name}`; give each its own name"
        )));
    }
    let at = |name: &HandlerName| places.binary_search_by(|place| place.handler.cmp(name)).ok();
    let mut calls = BTreeMap::new();
    for line in &graph.lines {
        let Some(edge) = at(&line.caller)
            .zip(at(&line.callee))
            .filter(|(from, to)| from != to)
        else {
            return Err(ApiError::invalid(format!(
                "the line from `{}` to `{}` is not valid; name two different boxes",
                line.caller, line.callee
            )));
        };
        calls.insert(edge, line.calls);
    }
    Ok(LayoutInput::new(places, &calls, graph.width).for_graph(graph.box_width))
}

fn check_pixels(name: &str, pixels: u32, allowed: RangeInclusive<u32>) -> Result<(), ApiError> {
    if allowed.contains(&pixels) {
        return Ok(());
    }
    let (min, max) = allowed.into_inner();
    Err(ApiError::invalid(format!(
        "`{name}` is {pixels}; write a number of pixels from {min} to {max}"
    )))
}

pub(super) fn parse_names(list: &str) -> Result<BTreeSet<HandlerName>, ApiError> {
    let names = list.split(',').filter(|name| !name.is_empty());
    names
        .map(|name| HandlerName::parse(name).map_err(ApiError::invalid))
        .collect()
}

/// Adds handlers without boxes. Whoever moves a handler has to know all those of a node.
fn add_hidden(layout: Arc<MapLayout>, hidden: Vec<PlacedHandler>) -> Arc<MapLayout> {
    if hidden.is_empty() {
        return layout;
    }
    let mut layout = Arc::unwrap_or_clone(layout);
    layout.handlers.extend(hidden.into_iter().filter_map(|place| {
        Some(HandlerBox {
            name: place.handler,
            node: place.node?,
            rect: Rect::default(),
        })
    }));
    layout.handlers.sort_by(|a, b| a.name.cmp(&b.name));
    Arc::new(layout)
}

pub(super) async fn history(
    app: AppState,
    QueryParams(query): QueryParams<HistoryQuery>,
) -> JsonResult<History> {
    let minutes = query.minutes.unwrap_or(MINUTES_MAX);
    check_range("minutes", minutes, 1..=MINUTES_MAX)?;
    Ok(Json(app.edges.recent_history(minutes)))
}

/// Returns the handlers with their nodes, sorted by name. The node is that of the placement, or else the one that serves
/// the handler.
fn placed_handlers(context: &Context, query: &MapQuery, handlers: &[Handler]) -> Vec<PlacedHandler> {
    let past = query.at_unix_ms.and_then(|at| context.edges.placement_at(at));
    let now = context.placement.status();
    let mut places: Vec<PlacedHandler> = handlers
        .iter()
        .map(|handler| {
            let placed = match &past {
                Some(past) => past.handlers.get(&handler.name).cloned(),
                None => now.handlers.get(&handler.name).and_then(|place| {
                    let kept = place.is_stopped().then(|| place.desired_node.clone());
                    place.node.clone().or(kept)
                }),
            };
            let node = placed.or_else(|| handler.nodes.first().cloned());
            PlacedHandler {
                node: Some(node.unwrap_or_else(unplaced)),
                handler: handler.name.clone(),
                is_entry: false,
            }
        })
        .collect();
    places.sort_by(|a, b| a.handler.cmp(&b.handler));
    places.dedup_by(|a, b| a.handler == b.handler);
    places
}

/// Adds the external callees of the placed handlers, and the edges between all of them. Imports and granted databases
/// are edges before the first call.
fn layout_input(
    context: &Context,
    handlers: &[Handler],
    mut places: Vec<PlacedHandler>,
    width: u32,
) -> LayoutInput {
    let edges = context.edges.snapshot();
    let from_ingress = edges.iter().filter(|edge| edge.caller == HandlerName::ingress());
    let entries: BTreeSet<&HandlerName> = from_ingress.map(|edge| &edge.callee).collect();
    for place in &mut places {
        place.is_entry = entries.contains(&place.handler);
    }
    let counted = edges
        .iter()
        .map(|edge| (&edge.caller, edge.callee.clone(), edge.calls));
    let mut links = Vec::from_iter(counted);
    for handler in handlers {
        links.extend(
            handler
                .declared_callees()
                .map(|callee| (&handler.name, callee, 0)),
        );
    }
    let shown: BTreeSet<&HandlerName> = places.iter().map(|place| &place.handler).collect();
    links.retain(|(caller, callee, _)| shown.contains(caller) && *caller != callee);
    let externals = links.iter().filter(|(_, callee, _)| callee.is_external());
    places.extend(externals.map(|(_, callee, _)| PlacedHandler {
        handler: callee.clone(),
        node: None,
        is_entry: false,
    }));
    places.sort_by(|a, b| a.handler.cmp(&b.handler));
    places.dedup();
    let at = |name: &HandlerName| places.binary_search_by(|place| place.handler.cmp(name)).ok();
    let mut calls: BTreeMap<(usize, usize), u64> = BTreeMap::new();
    for (caller, callee, count) in &links {
        if let Some(edge) = at(caller).zip(at(callee)) {
            *calls.entry(edge).or_default() += count;
        }
    }
    LayoutInput::new(places, &calls, width)
}

/// Returns the pseudo node for handlers that no node serves: rejected ones, or those with missing imports.
fn unplaced() -> NodeName {
    NodeName::parse("nowhere").expect("a word of letters is a node name")
}
