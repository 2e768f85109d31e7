//! Map page: handlers on their nodes, calls between them, and problems, live or at a moment of the last hour. Handlers
//! can be moved between nodes; the page shows the predicted and the measured cost. Faults can be injected into handlers
//! and edges. Services that do not run in Cleave are in `map/external.rs`.
//!
//! The address holds the proposed change or cut, the selected moment, the side panel and the hidden handlers. The server
//! computes the layout. The old layout stays visible until the next one arrives. Past and present use the same data
//! structures.

mod chosen_cut;
mod drawing;
mod external;
mod faults;
mod find_bar;
mod first_steps;
mod footer;
mod history_slider;
mod links;
mod measurement;
mod menu;
mod placement_change;
mod placement_toggle;
pub mod policies;
mod replicas;
mod request_form;
mod side_panel;
mod traffic;

use std::collections::BTreeSet;

use cleave_protocol::api::edge_costs::EdgeCosts;
use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::history::History;
use cleave_protocol::api::map::{MapLayout, MapQuery};
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::{HandlerName, Outcome};
use leptos::prelude::*;
use leptos::task::spawn_local;

use self::chosen_cut::ShownRanking;
use self::external::ExternalState;
use self::first_steps::FirstSteps;
use self::placement_toggle::PlacementToggle;
pub use self::traffic::LastChange;
use self::traffic::Traffic;
use super::handler::canary::Canaries;
use crate::app::address::Address;
use crate::app::components::first_handler::first_handler;
use crate::app::components::{async_state, badges, prose};
use crate::app::files::files;
use crate::app::live::{FetchState, Live, follow, live, store_result};
use crate::app::navigation::is_remote;
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::version::Version;
use crate::app::{api, shell};
use crate::app_address;
use crate::format;
use crate::headlines::{self, HealthIssue};
use crate::map::history::{self, RequestShares};
use crate::map::past_health;
use crate::route::{MapUrl, Route};

/// Width until the frame has been measured, in px.
const WIDTH_DEFAULT: f64 = 1_000.0;
/// Granularity of the layout width, in px. It limits the number of requests while the window is resized.
const WIDTH_STEP: f64 = 8.0;

/// State that the parts of the page share.
#[derive(Clone, Copy)]
pub struct MapState {
    live: Live,
    address: Address<MapUrl>,
    /// Selected moment, in ms since the Unix epoch. `None` shows live data.
    shown_unix_ms: RwSignal<Option<u64>>,
    history: RwSignal<FetchState<History>>,
    /// Edges at the selected moment.
    edges: Memo<Vec<Edge>>,
    /// Handlers of the selected moment that were deleted later.
    deleted: Memo<BTreeSet<HandlerName>>,
    /// Current pairs of an importing handler and its provider.
    imports: Memo<BTreeSet<(HandlerName, HandlerName)>>,
    costs: RwSignal<FetchState<EdgeCosts>>,
    canaries: Canaries,
    fetched_layout: RwSignal<FetchState<MapLayout>>,
    /// Layout without the hidden handlers.
    layout: Memo<FetchState<MapLayout>>,
    /// Query of the current layout.
    layout_query: RwSignal<Option<MapQuery>>,
    /// Incremented with each request for a layout. Responses to earlier ones are ignored.
    layout_version: Version,
    width: RwSignal<f64>,
    hidden: Memo<BTreeSet<HandlerName>>,
    /// Handlers that match the search, the best match first.
    found: Memo<Vec<HandlerName>>,
    health_issues: Memo<Vec<HealthIssue>>,
    change: placement_change::ChangeState,
    ranking: ShownRanking,
}

pub fn page() -> AnyView {
    shell::set_title("Map");
    let services = ExternalState::start();
    let is_external = services.alone();
    (move || {
        if is_external.get() {
            external::page(services)
        } else {
            untrack(|| handlers_page(services))
        }
    })
    .into_any()
}

fn address() -> Address<MapUrl> {
    let read = |route| match route {
        Route::Map(address) => Some(address),
        _ => None,
    };
    Address::new(read, Route::Map)
}

fn handlers_page(services: ExternalState) -> AnyView {
    let view = MapState::start();
    let live = view.live;
    let traffic = Traffic::start();
    let toggle = PlacementToggle::new(live);
    let steps = FirstSteps::start(view, traffic, toggle);
    let is_loading = services.loading();
    let shown = move || {
        async_state::single(
            view.fetched_layout,
            move || view.fetch_layout(),
            move || drawing::drawing(view),
        )
    };
    let is_past = Memo::new(move |_| view.shown_unix_ms.get().is_some());
    let empty = move || {
        if is_past.get() {
            return shown();
        }
        if is_loading.get() {
            // External services may still replace the instructions.
            return async_state::skeleton();
        }
        view! { {first_handler(external::invitation())} {files().card(None)} }.into_any()
    };
    view! {
        {badges::page_header(move || title(view), move || subtitle(view), stats(view))}
        {history_slider::forgotten_moment(view)}
        {history_slider::deleted_handlers(view)}
        <div class="map-controls">
            {placement_toggle::buttons(toggle)} {steps.buttons()} {find_bar::bar(view)} {external::import_button()} {app_link(live)}
        </div>
        <div class="map-status">{steps.hint()} {placement_toggle::status(toggle)}</div>
        <div class="map-dock">{chosen_cut::panel(view, traffic.test)} {placement_change::panel(view)} {traffic::card(live, traffic)}</div>
        <div class="map-area">
            <div class="map-main">
                <section class="card map-card">
                    {async_state::list(live.handlers, move || live.fetch_all(), empty, shown)}
                    <p class="map-hint small faint" id="map-hint">"Drag a handler out of its box to run it in its own process, or into another box to merge them. Keyboard: J and K select, M moves."</p>
                </section>
            </div>
            {side_panel::panel(view)}
        </div>
        {placement_change::drag_prediction(view)}
        {faults::card(view)}
        {history_slider::card(view)}
        {external::section(services)}
        <div class="columns map-foot">
            {footer::recent_traces(live, steps)}
            <div class="stack">{footer::health_card(view)} {footer::events(view)}</div>
        </div>
    }
    .into_any()
}

impl MapState {
    fn start() -> Self {
        let live = live();
        let bound = address();
        let address = bound.state;
        let at = RwSignal::new(address.get_untracked().at_unix_ms);
        let named = Memo::new(move |_| address.with(|address| address.at_unix_ms));
        let history = history_slider::poll_history(live, at);
        let recorded = Memo::new(move |_| {
            let is_forgotten = |at: &u64| history.is_some_and(|history| *at < history.first_unix_ms);
            named.get().filter(|at| !is_forgotten(at))
        });
        Effect::new(move |_| {
            follow(named);
            at.set(recorded.get());
        });
        let edges = Memo::new(move |_| match at.get() {
            None => live.edges.map_or_default(Clone::clone),
            Some(at) => history.map_or_default(|history| history::edges(history, at)),
        });
        let deleted = Memo::new(move |_| {
            at.get()
                .map_or_default(|at| history.map_or_default(|history| history::deleted_since(history, at)))
        });
        let issues = Memo::new(move |_| {
            if let Some(at) = at.get() {
                return history.map_or_default(|history| past_health::issues(history, at));
            }

            let handlers = live.handlers.map_or_default(Clone::clone);
            let nodes = live.nodes.map_or_default(Clone::clone);
            edges.with(|edges| headlines::health_issues(&handlers, &nodes, edges))
        });
        let fetched_layout = RwSignal::new(FetchState::Loading);
        let hidden = Memo::new(move |_| address.with(|address| address.hidden.clone()));
        let layout = find_bar::visible_layout(fetched_layout, hidden);
        let change = placement_change::ChangeState::default();
        let shows_costs =
            Memo::new(move |_| change.is_active() || address.with(|address| address.change.is_some()));
        let view = Self {
            live,
            address: bound,
            shown_unix_ms: at,
            history,
            edges,
            deleted,
            imports: Memo::new(move |_| links::imports(live)),
            costs: super::edges::poll_costs(shows_costs),
            canaries: Canaries::poll(),
            fetched_layout,
            layout,
            layout_query: RwSignal::new(None),
            layout_version: Version::default(),
            width: RwSignal::new(WIDTH_DEFAULT),
            hidden,
            found: find_bar::matches(address, layout),
            health_issues: issues,
            change,
            ranking: ShownRanking::follow(address),
        };
        view.refresh_layout();
        view
    }

    fn is_hidden(self, handler: &HandlerName) -> bool {
        self.hidden.with(|hidden| hidden.contains(handler))
    }

    /// Returns true if a handler exists now. One of a past moment may not.
    fn is_deployed(self, handler: &HandlerName) -> bool {
        self.live.handler(handler, |_| ()).is_some()
    }

    /// Requests a new layout when the placement, the edges or the query change.
    fn refresh_layout(self) {
        let live = self.live;
        let topology = Memo::new(move |_| {
            let places: Vec<_> = live
                .handlers
                .map_items(|handler| (handler.name.clone(), handler.nodes.clone()));
            let placed = live.placement.map(|placement| {
                let handlers = placement.handlers.iter();
                Vec::from_iter(
                    handlers
                        .map(|(name, place)| (name.clone(), place.nodes.clone(), place.desired_node.clone())),
                )
            });
            // The first call of an import changes nothing, because its line exists already.
            let mut pairs = self.imports.get();
            live.edges.with(|list| {
                let edges = list.items().iter();
                pairs.extend(edges.map(|edge| (edge.caller.clone(), edge.callee.clone())));
            });
            (places, placed, pairs)
        });
        let query = Memo::new(move |_| self.query());
        // Waits for all lists, so that the first layout is complete.
        let awaited = Memo::new(move |_| {
            live.handlers.with(FetchState::is_loading)
                || live.placement.with(FetchState::is_loading)
                || live.edges.with(FetchState::is_loading)
        });
        Effect::new(move |_| {
            if awaited.get() {
                return;
            }
            follow(topology);
            follow(query);
            live.reconnects.track();
            self.fetch_layout();
        });
    }

    fn query(self) -> MapQuery {
        let hidden = self.hidden.with(|hidden| {
            let names: Vec<&str> = hidden.iter().map(HandlerName::as_str).collect();
            (!names.is_empty()).then(|| names.join(","))
        });
        MapQuery {
            width: layout_width(self.width.get()),
            at_unix_ms: self.shown_unix_ms.get(),
            hidden,
        }
    }

    /// Returns true if the layout has another width, moment or selection of handlers than requested.
    fn is_stale(self) -> bool {
        let wanted = self.query();
        self.layout_query.with(|drawn| drawn.as_ref() != Some(&wanted))
    }

    /// Requests the layout. The current one stays visible until the response arrives.
    fn fetch_layout(self) {
        let query = untrack(|| self.query());
        let mut parameters = vec![("width", query.width.to_string())];
        parameters.extend(query.at_unix_ms.map(|at| ("at_unix_ms", at.to_string())));
        parameters.extend(query.hidden.clone().map(|hidden| ("hidden", hidden)));
        let path = endpoints::MAP.with_all(&parameters);
        let version = self.layout_version.advance();
        spawn_local(async move {
            let layout = api::fetch(&path).await;
            // Another request may have followed, or the page may have been closed.
            if self.layout_version.is_current(version) {
                // After a failure, only the layout of the same moment and the same handlers can stay.
                let is_same =
                    |drawn: &MapQuery| (drawn.at_unix_ms, &drawn.hidden) == (query.at_unix_ms, &query.hidden);
                if untrack(|| self.layout_query.is_some_and(is_same)) {
                    store_result(self.fetched_layout, layout);
                } else {
                    self.fetched_layout.set(layout.into());
                }
                self.layout_query.set(Some(query));
            }
        });
    }
}

/// Returns the width to request for a frame, in px.
fn layout_width(frame: f64) -> u32 {
    ((frame / WIDTH_STEP).floor() * WIDTH_STEP).clamp(200.0, 8_000.0) as u32
}

/// Returns the link to the application, if a handler serves HTTP. On Kubernetes, it returns the way to reach it.
fn app_link(live: Live) -> AnyView {
    let serves = Memo::new(move |_| live.handlers.any_item(|handler| handler.http));
    let address = Memo::new(move |_| {
        live.status.map(|status| {
            let public = status.ingress_url.as_ref().filter(|_| is_remote());
            public.map_or_else(|| format!("http://{}/", status.ingress), |url| format!("{url}/"))
        })
    });
    let is_on_kubernetes = live.is_on_kubernetes();
    (move || {
        let address = address.get().filter(|_| serves.get())?;
        if is_on_kubernetes.get() {
            let hint = prose::with_code(&app_address::forward_hint());
            return Some(view! { <span class="small soft" data-note="open-app">{hint}</span> }.into_any());
        }
        Some(view! { <a class="btn small" data-action="open-app" href=address target="_blank" rel="noopener">"Open the app ↗"</a> }.into_any())
    })
    .into_any()
}

fn title(view: MapState) -> String {
    if let Some(at) = view.shown_unix_ms.get() {
        return format!(
            "State at {}",
            shell::time_of_day(at).split('.').next().unwrap_or_default()
        );
    }
    let live = view.live;
    let bad = view.health_issues.with(|all| {
        all.iter()
            .filter(|issue| issue.is_failing)
            .cloned()
            .collect::<Vec<_>>()
    });
    match bad.as_slice() {
        [] => {}
        [one] => return one.title.clone(),
        [first, rest @ ..] => return format!("{}, and {} more", first.title, rest.len()),
    }
    live.placement.map_or("Map".to_owned(), headlines::map_title)
}

fn subtitle(view: MapState) -> String {
    if let Some(at) = view.shown_unix_ms.get() {
        let placed = view.history.and_then(|history| {
            let placed = history::placement(history, at)?;
            Some(if placed.unix_ms > at {
                format!("oldest known placement, of {} · ", shell::moment(placed.unix_ms))
            } else {
                format!("{} · ", placed.placement)
            })
        });
        return placed.unwrap_or_default()
            + "10-second figures from that moment. Press L or drag the slider to the right to return to now.";
    }
    let live = view.live;
    live.placement.with(|placement| {
        // During a change, the placement switch shows the progress.
        let is_settled = |placement: &&PlacementStatus| placement.settled && !placement.handlers.is_empty();
        let Some(placement) = placement.ready().filter(is_settled) else {
            return "last 10 s".to_owned();
        };
        let nodes = live
            .nodes
            .with(|nodes| headlines::placement_status(placement, nodes.items()));
        format!("{nodes} · rates of the last 10 s, latencies of this placement")
    })
}

/// Returns true for edges through which outside requests enter.
fn is_ingress(edge: &Edge) -> bool {
    edge.caller == HandlerName::ingress() || edge.caller == HandlerName::cli()
}

fn stats(view: MapState) -> AnyView {
    let live = view.live;
    let calls = move || {
        if live.edges.is_some() {
            format::rate(
                view.edges
                    .with(|list| list.iter().map(|edge| edge.rate_per_s).sum()),
            )
        } else {
            "–".to_owned()
        }
    };
    // A call with an error is not yet a request with one.
    let requests = Memo::new(move |_| {
        let shares = match view.shown_unix_ms.get() {
            None => live.status.map(|status| RequestShares {
                errors: status.recent_errors,
                errors_per_s: status.failed_requests_per_s,
                all_per_s: status.requests_per_s,
            }),
            Some(at) => view.history.and_then(|history| history::requests(history, at)),
        };
        shares.unwrap_or_default()
    });
    let share = move |outcome| requests.get().percent(outcome);
    let has = move |outcome| requests.get().has(outcome);
    let unserved = move |outcome: Outcome, label: &'static str| {
        move || has(outcome).then(|| badges::stat(label, move || share(outcome), || true))
    };
    // The history has only the server errors.
    let refused = move || {
        let shown = live.status.and_then(|status| {
            let per_s = status.refused_requests_per_s;
            (per_s > 0.0).then(|| format::percent(per_s, status.requests_per_s.max(per_s)))
        });
        let share = shown.filter(|_| view.shown_unix_ms.get().is_none())?;
        Some(badges::stat("refused (4xx)", move || share.clone(), || true))
    };
    let ingress_p99 = move || {
        view.edges.with(|list| {
            let ingress = list.iter().filter(|edge| is_ingress(edge) && edge.calls > 0);
            ingress.map(|edge| edge.latency_ns.p99).max().filter(|ns| *ns > 0)
        })
    };
    let recorded = move || {
        live.status.map_or("–".to_owned(), |status| {
            let spans = status.spans;
            let lost = spans.dropped as f64;
            format::percent(spans.recorded as f64, spans.recorded as f64 + lost)
        })
    };
    let dropped = move || live.status.is_some_and(|status| status.spans.dropped > 0);
    view! {
        <div class="figures">
            {badges::stat("calls", calls, || false)}
            {badges::stat("p99 request latency", move || ingress_p99().map_or_else(|| "–".to_owned(), format::duration), || false)}
            {badges::stat("requests failed", move || share(Outcome::Failed), move || has(Outcome::Failed))}
            {unserved(Outcome::Refused, "refused (5xx)")}
            {unserved(Outcome::Stopped, "stopped")}
            {refused}
            {badges::stat("spans recorded", recorded, dropped)}
        </div>
    }
    .into_any()
}
