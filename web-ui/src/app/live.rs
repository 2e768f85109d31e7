//! `Live`: data that all pages share, updated by one event stream.
//!
//! All tabs share the stream (`events.js`). When it opens, all lists are fetched again, because events may
//! have been missed. Until then, pages keep the last data. Each event carries a complete snapshot, so the last one is
//! sufficient.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::faults::HandlerFault;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::nodes::Node;
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::api::problem::Problem;
use cleave_protocol::api::queues::Queue;
use cleave_protocol::api::traces::TraceSummary;
use cleave_protocol::api::{Page, Status, endpoints};
use cleave_protocol::{HandlerName, NodeName};
use js_sys::JsString;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde::de::DeserializeOwned;
use wasm_bindgen::JsCast;
use wasm_bindgen::prelude::Closure;

use super::navigation::is_remote;
use super::optional::OptionalSignal;
use super::while_shown;
use super::{api, browser_storage};
use crate::format::escape_bidi;
use crate::palette::Palette;
use crate::series::Series;

/// Key of the handlers' colours in the browser's storage.
const COLOURS_KEY: &str = "cleave.colours";
/// Time without a connection before the banner is shown.
const DISCONNECT_GRACE: Duration = Duration::from_millis(1_200);

/// CPU time used, by node and incarnation.
type CpuSeconds = BTreeMap<(NodeName, u64), f64>;

thread_local! {
    /// True after the first request for the lists.
    static HAS_FETCHED: Cell<bool> = const { Cell::new(false) };
    /// True while snapshots and traces are dropped.
    static IS_PAUSED: Cell<bool> = const { Cell::new(false) };
    /// The newest large snapshots by name, while they are held back.
    static HELD: RefCell<Option<BTreeMap<String, JsString>>> = const { RefCell::new(None) };
    /// Number of events and requests for each kind of snapshot, by the name of its event.
    static VERSIONS: RefCell<BTreeMap<String, u32>> = const { RefCell::new(BTreeMap::new()) };
    /// Time of the last node snapshot, and the CPU time that each process had used by then.
    static CPU_BEFORE: RefCell<(f64, CpuSeconds)> = const { RefCell::new((0.0, BTreeMap::new())) };
}

/// State of a value that is fetched from the server.
#[derive(Debug, Clone, PartialEq)]
pub enum FetchState<T> {
    Loading,
    Ready(T),
    Failed(Problem),
}

impl<T> FetchState<T> {
    /// Returns true during the first fetch.
    pub fn is_loading(&self) -> bool {
        matches!(self, Self::Loading)
    }

    /// Returns the value if it was fetched.
    pub fn ready(&self) -> Option<&T> {
        match self {
            Self::Ready(value) => Some(value),
            _ => None,
        }
    }
}

impl<T> FetchState<Vec<T>> {
    /// Returns the items. There are none unless the list was fetched.
    pub fn items(&self) -> &[T] {
        self.ready().map_or(&[], Vec::as_slice)
    }
}

impl<T> From<Result<T, Problem>> for FetchState<T> {
    fn from(result: Result<T, Problem>) -> Self {
        result.map_or_else(Self::Failed, Self::Ready)
    }
}

/// List that the event stream keeps up to date.
pub type LiveList<T> = RwSignal<FetchState<Vec<T>>>;

/// Signals that all pages share.
#[derive(Clone, Copy)]
pub struct Live {
    pub handlers: LiveList<Handler>,
    pub nodes: LiveList<Node>,
    pub edges: LiveList<Edge>,
    pub queues: LiveList<Queue>,
    /// Active injected faults, with their remaining time. Only the event stream delivers them, and
    /// [`Live::fetch_faults`] after a change.
    pub faults: LiveList<HandlerFault>,
    pub placement: RwSignal<FetchState<PlacementStatus>>,
    pub status: RwSignal<Option<Status>>,
    /// Traces of the last event. Lists add them through a [`Backlog`](crate::backlog::Backlog).
    pub new_traces: RwSignal<Vec<TraceSummary>>,
    /// Start of the current connection loss, in ms since the Unix epoch.
    pub disconnected_since: RwSignal<Option<f64>>,
    /// Number of reconnects. Pages refetch their own data when it changes.
    pub reconnects: RwSignal<u32>,
    /// Colours of the handlers, and of the services in `traced_names`.
    pub palette: Memo<Palette>,
    /// Handlers and external services in the traces that this tab has shown.
    traced_names: RwSignal<BTreeSet<HandlerName>>,
    /// CPU usage of each node between the last two snapshots, as a share of one core.
    pub cpu: RwSignal<BTreeMap<NodeName, f64>>,
    /// History of each node since the page was opened: CPU as a share of one core, and memory in bytes.
    pub usage: RwSignal<BTreeMap<NodeName, [Series; 2]>>,
}

/// Returns the shared signals.
pub fn live() -> Live {
    expect_context()
}

impl Live {
    /// Fetches all lists and connects the event stream.
    pub fn start() -> Self {
        let handlers: LiveList<Handler> = RwSignal::new(FetchState::Loading);
        let traced_names = RwSignal::new(BTreeSet::new());
        let live = Self {
            handlers,
            nodes: RwSignal::new(FetchState::Loading),
            edges: RwSignal::new(FetchState::Loading),
            queues: RwSignal::new(FetchState::Loading),
            faults: RwSignal::new(FetchState::Loading),
            placement: RwSignal::new(FetchState::Loading),
            status: RwSignal::new(None),
            new_traces: RwSignal::new(Vec::new()),
            disconnected_since: RwSignal::new(None),
            reconnects: RwSignal::new(0),
            palette: Memo::new(move |before: Option<&Palette>| {
                let stored = browser_storage::stored(COLOURS_KEY);
                let before = before.cloned().unwrap_or_else(|| Palette::parse(&stored));
                let traced: BTreeSet<HandlerName> = traced_names.get();
                handlers.with(|list| {
                    let Some(list) = list.ready() else { return before };
                    let names = || list.iter().map(|handler| &handler.name);
                    // Handlers choose first, so that an open trace does not change their colours.
                    let palette = before.extended(names()).extended(names().chain(&traced));
                    if !list.is_empty() {
                        browser_storage::store(COLOURS_KEY, &palette.to_text(names()));
                    }
                    palette
                })
            }),
            traced_names,
            cpu: RwSignal::new(BTreeMap::new()),
            usage: RwSignal::new(BTreeMap::new()),
        };
        live.subscribe();
        live.fetch_all();
        live
    }

    /// Fetches all lists.
    pub fn fetch_all(self) {
        HAS_FETCHED.set(true);
        fetch_list("handlers", endpoints::HANDLERS, self.handlers);
        fetch_list("nodes", endpoints::NODES, self.nodes);
        fetch_list("edges", endpoints::EDGES, self.edges);
        self.fetch_queues();
        self.fetch_placement();
        self.fetch_status();
    }

    fn fetch_status(self) {
        let status = self.status;
        let before = next_version("status");
        spawn_local(async move {
            if let Ok(now) = api::fetch(&endpoints::STATUS).await
                && (is_newest("status", before) || status.with_untracked(Option::is_none))
            {
                status.set(Some(now));
            }
        });
    }

    /// Fetches the queues at once, so that a change is visible before the next event.
    pub fn fetch_queues(self) {
        fetch_list("queues", endpoints::QUEUES, self.queues);
    }

    /// Fetches the injected faults at once, so that a change is visible before the next event.
    pub fn fetch_faults(self) {
        fetch_list("faults", endpoints::FAULTS, self.faults);
    }

    /// Fetches the placement at once, so that a change is visible before the next event.
    pub fn fetch_placement(self) {
        fetch_snapshot("placement", endpoints::PLACEMENT, self.placement, |placement| {
            placement
        });
    }

    pub fn is_on_kubernetes(self) -> Memo<bool> {
        Memo::new(move |_| self.status.is_some_and(|status| status.is_on_kubernetes))
    }

    /// Reads a handler, if it exists.
    pub fn handler<T>(self, name: &HandlerName, read: impl FnOnce(&Handler) -> T) -> Option<T> {
        self.handlers
            .and_then(|all| all.iter().find(|handler| handler.name == *name).map(read))
    }

    /// Gives distinct colours to the handlers and services of traces. Without that, two services often share the colour
    /// to which their names hash.
    pub fn assign_colours<'a>(self, names: impl IntoIterator<Item = &'a HandlerName>) {
        self.traced_names.maybe_update(|known| {
            let count = known.len();
            known.extend(names.into_iter().cloned());
            known.len() > count
        });
    }

    /// Returns the CSS class of a handler's colour, as a function for views.
    pub fn hue_class(self, name: HandlerName) -> impl Fn() -> &'static str + Clone + Send + Sync {
        move || self.palette.with(|palette| palette.class(&name))
    }

    /// Receives the newest snapshots at once, and then all events for as long as the page is open.
    fn subscribe(self) {
        let callback = Closure::<dyn Fn(String, JsString, f64)>::new(move |name: String, data, unix_ms| {
            if IS_PAUSED.get() && !matches!(name.as_str(), "open" | "lagged" | "error" | "faults") {
                return;
            }
            let is_large = matches!(name.as_str(), "handlers" | "edges" | "queues");
            if is_large && HELD.with_borrow(Option::is_some) {
                HELD.with_borrow_mut(|held| held.get_or_insert_default().insert(name, data));
            } else {
                self.receive(&name, &escape_bidi(data.into()), unix_ms);
            }
        });
        // Fails only if `events.js` was not loaded. The page then reports that it has no connection.
        let subscribed = js_sys::Reflect::get(&window(), &"subscribeToEvents".into())
            .and_then(JsCast::dyn_into::<js_sys::Function>)
            .and_then(|subscribe| subscribe.call1(&window(), &callback.into_js_value()));
        if subscribed.is_err() {
            self.receive("error", "", js_sys::Date::now());
        }
    }

    /// Holds back the snapshots of handlers, edges and queues, or applies those that were held. With thousands of edges,
    /// parsing them takes longer than a frame, so an animation that does not need them holds them while it runs.
    pub fn hold_large_snapshots(self, is_held: bool) {
        if is_held {
            return HELD.with_borrow_mut(|held| _ = held.get_or_insert_default());
        }
        for (name, data) in HELD.take().into_iter().flatten() {
            self.receive(&name, &escape_bidi(data.into()), js_sys::Date::now());
        }
    }

    /// Stops or resumes the updates of the page. A browser that redraws it takes CPU time from a measurement on its machine.
    pub fn pause(self, is_paused: bool) {
        if IS_PAUSED.replace(is_paused) && !is_paused {
            self.fetch_all();
        }
    }

    fn receive(self, name: &str, text: &str, unix_ms: f64) {
        match name {
            "open" | "lagged" if HAS_FETCHED.get() => {
                self.disconnected_since.set(None);
                self.reconnects.update(|count| *count += 1);
                return self.fetch_all();
            }
            "error" => {
                if self.disconnected_since.get_untracked().is_none() {
                    self.disconnected_since.set(Some(unix_ms));
                }
                // The browser does not say why the stream failed. If the session has ended, this request leads to the login.
                if is_remote() {
                    self.fetch_status();
                }
                return;
            }
            "handlers" => set_from_json(self.handlers, text),
            "edges" => set_from_json(self.edges, text),
            "queues" => set_from_json(self.queues, text),
            "faults" => set_from_json(self.faults, text),
            "placement" => set_from_json(self.placement, text),
            "nodes" => {
                if let Ok(nodes) = serde_json::from_str::<Vec<Node>>(text) {
                    self.update_usage(&nodes, unix_ms);
                    self.nodes.set(FetchState::Ready(nodes));
                }
            }
            "traces" => {
                if let Ok(traces) = serde_json::from_str(text) {
                    self.new_traces.set(traces);
                }
            }
            "status" => {
                if let Ok(status) = serde_json::from_str(text) {
                    self.status.set(Some(status));
                }
            }
            _ => return,
        }
        next_version(name);
    }

    /// Updates the CPU usage from two snapshots of the same process. A new process starts at zero.
    fn update_usage(self, nodes: &[Node], now: f64) {
        let mut shares = BTreeMap::new();
        CPU_BEFORE.with_borrow_mut(|(then, before)| {
            let seconds = (now - *then) / 1e3;
            let mut next = BTreeMap::new();
            for node in nodes {
                let Some(cpu_seconds) = node.cpu_seconds else {
                    continue;
                };
                let key = (node.name.clone(), node.incarnation);
                if let Some(used) = before.get(&key)
                    && seconds > 0.2
                {
                    shares.insert(node.name.clone(), ((cpu_seconds - used) / seconds).max(0.0));
                }
                next.insert(key, cpu_seconds);
            }
            (*then, *before) = (now, next);
        });
        self.usage.update(|usage| {
            usage.retain(|name, _| nodes.iter().any(|node| node.name == *name));
            for node in nodes {
                let [cpu, memory] = usage.entry(node.name.clone()).or_default();
                if node.cpu_seconds.is_some() {
                    cpu.push(shares.get(&node.name).copied().unwrap_or_default());
                }
                if let Some(bytes) = node.memory_bytes {
                    memory.push(bytes as f64);
                }
            }
        });
        self.cpu.set(shares);
    }

    /// Returns true if the connection has been lost long enough to show the banner.
    pub fn is_disconnected(self) -> bool {
        self.disconnected_since
            .get_untracked()
            .is_some_and(|since| js_sys::Date::now() - since >= DISCONNECT_GRACE.as_millis() as f64)
    }
}

fn set_from_json<T: DeserializeOwned + Send + Sync + 'static>(signal: RwSignal<FetchState<T>>, text: &str) {
    if let Ok(value) = serde_json::from_str(text) {
        signal.set(FetchState::Ready(value));
    }
}

/// Counts an event or a request, and returns its number.
fn next_version(event: &str) -> u32 {
    VERSIONS.with_borrow_mut(|versions| {
        let version = versions.entry(event.to_owned()).or_default();
        *version = version.wrapping_add(1);
        *version
    })
}

fn is_newest(event: &str, version: u32) -> bool {
    VERSIONS.with_borrow(|versions| versions.get(event) == Some(&version))
}

fn fetch_list<T: DeserializeOwned + Send + Sync + 'static>(
    event: &'static str,
    endpoint: Endpoint<(), (), Page<T>>,
    list: LiveList<T>,
) {
    fetch_snapshot(event, endpoint, list, |page: Page<T>| page.items);
}

/// Fetches a list that the event stream also delivers. If data is shown, a response is dropped after a later event or
/// request for this list, which may be newer. Other events do not count: a change that is undone between two snapshots
/// has no event, so only the response tells of it.
fn fetch_snapshot<A, T>(
    event: &'static str,
    endpoint: Endpoint<(), (), A>,
    signal: RwSignal<FetchState<T>>,
    of: fn(A) -> T,
) where
    A: DeserializeOwned + 'static,
    T: Send + Sync + 'static,
{
    let before = next_version(event);
    spawn_local(async move {
        let response = api::fetch(&endpoint).await;
        let is_shown = signal.try_with_untracked(|now| now.ready().is_some()) == Some(true);
        if is_newest(event, before) || !is_shown {
            store_result(signal, response.map(of));
        }
    });
}

/// Fetches a resource in the background, and stores it with [`store_result`].
pub fn fetch_into<Q: 'static, T: DeserializeOwned + Send + Sync + 'static>(
    signal: RwSignal<FetchState<T>>,
    endpoint: Endpoint<Q, (), T>,
) {
    spawn_local(async move { store_result(signal, api::fetch(&endpoint).await) });
}

/// Like [`fetch_into`], for the items of a page.
pub fn fetch_items_into<Q: 'static, T: DeserializeOwned + Send + Sync + 'static>(
    list: RwSignal<FetchState<Vec<T>>>,
    endpoint: Endpoint<Q, (), Page<T>>,
) {
    spawn_local(async move { store_result(list, api::fetch(&endpoint).await.map(|page| page.items)) });
}

/// Fetches data when a view is shown and after each reconnect. `fetch` runs in an effect.
pub fn fetch_on_connect(fetch: impl Fn() + 'static) {
    Effect::new(move |_| {
        live().reconnects.track();
        fetch();
    });
}

/// Calls `forget` when the node has restarted while a view is shown. The node then knows nothing of earlier requests.
pub fn on_restart(forget: impl Fn() + 'static) {
    let status = live().status;
    let started = Memo::new(move |_| status.map(|status| status.started_unix_ms));
    Effect::new(move |before: Option<Option<u64>>| {
        let now = started.get();
        if before.flatten().is_some_and(|before| Some(before) != now) {
            untrack(&forget);
        }
        now
    });
}

/// Fetches data when a view is shown, after each reconnect, and in an interval until the view is closed.
pub fn fetch_repeatedly(fetch: impl Fn() + Copy + 'static, interval: Duration) {
    fetch_on_connect(fetch);
    while_shown::repeat(interval, fetch);
}

/// Empties `result` whenever `filter` changes. Otherwise the old data would pass for that of the new filter, and stay
/// if its request fails.
pub fn clear_on_change<F, T>(filter: Memo<F>, result: RwSignal<FetchState<T>>)
where
    F: Send + Sync + 'static,
    T: Send + Sync + 'static,
{
    Effect::new(move |previous: Option<()>| {
        follow(filter);
        if previous.is_some() {
            result.set(FetchState::Loading);
        }
    });
}

/// Subscribes the current effect to a memo.
///
/// `Memo::track` is not enough: a memo that nobody has read does not follow its sources yet.
pub fn follow<T: Send + Sync + 'static>(memo: Memo<T>) {
    memo.with(|_| ());
}

/// Stores a result. An error never replaces data that is already shown.
pub fn store_result<T: Send + Sync + 'static>(signal: RwSignal<FetchState<T>>, result: Result<T, Problem>) {
    match result {
        Ok(value) => signal.set(FetchState::Ready(value)),
        // If the page was closed, its signals no longer exist.
        Err(problem) if signal.try_with_untracked(|now| now.ready().is_none()) == Some(true) => {
            signal.set(FetchState::Failed(problem))
        }
        Err(_) => {}
    }
}
