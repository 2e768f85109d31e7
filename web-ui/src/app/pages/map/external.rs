//! External services on the map: their calls in stored traces, and what merging or splitting them would do.
//!
//! They are below the handlers. They have the page to themselves if there are no handlers, or if the address names a
//! period. Dragging changes only the address, which holds the plan.

mod drawing;
mod prediction;

use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::external_edges::{ExternalEdges, ExternalEdgesQuery};
use cleave_protocol::api::predictions::Prediction;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::address::Address;
use crate::app::api;
use crate::app::components::{async_state, badges, external_edges, period_fields};
use crate::app::files::files;
use crate::app::live::{FetchState, fetch_repeatedly, follow, live, store_result};
use crate::app::optional::OptionalSignal;
use crate::app::version::Version;
use crate::external::plan::Plan;
use crate::period::Period;
use crate::route::{MapUrl, Route};
use crate::{external, format};

/// Interval between requests for the edges. Other programs can send spans at any time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// State that the parts of this map share.
#[derive(Clone, Copy)]
pub struct ExternalState {
    address: Address<MapUrl>,
    period: Memo<Period>,
    plan: Memo<Plan>,
    fetched: RwSignal<FetchState<ExternalEdges>>,
    /// The fetched edges. Readers are not notified of a response without changes.
    edges: Memo<Option<ExternalEdges>>,
    has_services: Memo<bool>,
    /// Prediction without changes, which has the ranking and the modules.
    ranking: RwSignal<FetchState<Prediction>>,
    /// The program's name, if the traces are from `cleave record`. It stays while another ranking is fetched.
    recorded: Memo<Option<String>>,
    /// Prediction of the plan.
    prediction: RwSignal<FetchState<Prediction>>,
    /// Incremented to request everything again, also by each import.
    reloads: RwSignal<u32>,
}

impl ExternalState {
    pub fn start() -> Self {
        let address = super::address();
        let fetched: RwSignal<FetchState<ExternalEdges>> = RwSignal::new(FetchState::Loading);
        let edges = Memo::new(move |_| fetched.map(Clone::clone));
        let reloads = files().imports();
        let ranking: RwSignal<FetchState<Prediction>> = RwSignal::new(FetchState::Loading);
        let recorded = Memo::new(move |previous: Option<&Option<String>>| {
            ranking
                .map(external::recorded_program)
                .unwrap_or_else(|| previous.cloned().flatten())
        });
        let state = Self {
            address,
            period: Memo::new(move |_| address.state.with(|address| address.period)),
            plan: Memo::new(move |_| address.state.with(|address| address.plan.clone())),
            fetched,
            edges,
            has_services: Memo::new(move |_| {
                edges.with(|edges| edges.iter().any(|edges| !edges.services.is_empty()))
            }),
            ranking,
            recorded,
            prediction: RwSignal::new(FetchState::Loading),
            reloads,
        };
        fetch_repeatedly(move || state.fetch_edges(), REFRESH_INTERVAL);
        Effect::new(move |previous: Option<()>| {
            follow(state.period);
            reloads.track();
            if previous.is_some() {
                // The old figures would be taken for those of the new period.
                fetched.set(FetchState::Loading);
                state.fetch_edges();
            }
        });
        let settings = Memo::new(move |_| Some(state.plan.with(Plan::without_changes)));
        state.predict(settings, state.ranking);
        state.predict(
            Memo::new(move |_| Some(state.plan.get()).filter(Plan::has_changes)),
            state.prediction,
        );
        state
    }

    /// Returns true while it is not known whether there are external services.
    pub fn loading(self) -> Memo<bool> {
        Memo::new(move |_| self.fetched.with(FetchState::is_loading))
    }

    /// Returns true while the external services have the page to themselves.
    pub fn alone(self) -> Memo<bool> {
        let handlers = live().handlers;
        let is_loading = self.loading();
        Memo::new(move |previous: Option<&bool>| {
            let has_no_handlers = handlers.is_some_and(Vec::is_empty);
            let has_services = self.has_services.get() || is_loading.get() && previous == Some(&true);
            self.period.get() != Period::Newest || has_no_handlers && has_services
        })
    }

    fn fetch_edges(self) {
        let Some(period) = self.period.try_get_untracked() else {
            return;
        };
        let reloads = self.reloads.try_get_untracked();
        let (since, until) = period.range(js_sys::Date::now() as u64);
        let path = endpoints::FOREIGN_EDGES.query(&ExternalEdgesQuery { since, until });
        spawn_local(async move {
            let response = api::fetch(&path).await;
            // The user may have chosen another period, imported more, or closed the page.
            if self.reloads.try_get_untracked() == reloads && self.period.try_get_untracked() == Some(period)
            {
                store_result(self.fetched, response);
            }
        });
    }

    /// Keeps the prediction of a plan in `result`. New traces renew it only if they add a service or double the number
    /// of traces, because it takes the server much longer than the edges.
    fn predict(self, plan: Memo<Option<Plan>>, result: RwSignal<FetchState<Prediction>>) {
        let traces = Memo::new(move |_| {
            self.edges.with(|edges| {
                let edges = edges.as_ref().filter(|edges| !edges.services.is_empty())?;
                Some((edges.services.len(), edges.traces_read.checked_ilog2()))
            })
        });
        let version = Version::default();
        Effect::new(move |_| {
            let current = version.advance();
            result.set(FetchState::Loading);
            self.reloads.track();
            let (Some(plan), Some(_), period) = (plan.get(), traces.get(), self.period.get()) else {
                return;
            };
            let request = plan.request(period.range(js_sys::Date::now() as u64));
            spawn_local(async move {
                let response = api::send(&endpoints::PREDICTIONS, &request).await;
                if version.is_current(current) {
                    store_result(result, response);
                }
            });
        });
    }

    fn reload(self) {
        self.reloads.update(|count| *count += 1);
    }

    /// Returns the route of this page with another plan.
    fn route_of(self, plan: Plan) -> Route {
        Route::Map(MapUrl {
            plan,
            ..self.address.state.get()
        })
    }

    /// Shows the prediction of a plan. The browser's back button undoes this.
    fn choose(self, plan: Plan) {
        self.address.edit(|address| address.plan = plan);
    }

    fn title(self) -> String {
        match self.recorded.get() {
            Some(program) => format!("Recording of {program}"),
            None => self.edges.map_or("External services".to_owned(), external::title),
        }
    }

    fn source(self) -> Option<String> {
        self.edges.map(external_edges::source)
    }
}

/// Returns the page without handlers.
pub fn page(state: ExternalState) -> AnyView {
    view! {
        {badges::page_header(move || state.title(), move || state.source(), import_button())}
        {content(state)}
    }
    .into_any()
}

/// Returns the button that asks for trace files.
pub fn import_button() -> AnyView {
    files().import_button("btn small", "Import traces")
}

/// Returns the section for the page of a system without handlers.
pub fn invitation() -> AnyView {
    view! {
        <section>
            <h2>"Bring your own traces"</h2>
            <p class="soft">
                "Drop files of OpenTelemetry, Jaeger or Zipkin here. The map shows your services, and what merging or splitting them would do."
            </p>
            <p>{import_button()}</p>
        </section>
    }
    .into_any()
}

/// Returns the part of the page below the handlers, if there are external services.
pub fn section(state: ExternalState) -> AnyView {
    let section = move || {
        view! {
            <div class="external-head">
                <h2>{move || state.title()}</h2>
                <p class="soft small">{move || state.source()}</p>
            </div>
            {content(state)}
        }
    };
    (move || state.has_services.get().then(section)).into_any()
}

fn content(state: ExternalState) -> AnyView {
    let period = state.address.bind(
        |address| address.period,
        |address, period| address.period = period,
    );
    let services = move || {
        if state.has_services.get() {
            map_and_predictions(state)
        } else {
            async_state::empty(
                "No external services in this period",
                "Choose another period, or drop files with traces on this page.",
                "cleave trace --import traces/",
            )
        }
    };
    view! {
        <div data-external="">
            {period_fields::fields(period, "All stored traces")}
            {async_state::single(state.fetched, move || state.reload(), move || services.into_any())}
        </div>
    }
    .into_any()
}

fn map_and_predictions(state: ExternalState) -> AnyView {
    let count = move || {
        let count = state.edges.map_or(0, |edges| edges.edges.len());
        format::plural(count as u64, "edge as a table", "edges as a table")
    };
    view! {
        {prediction::report(state)}
        <div>
            <section class="card map-card external-card">
                {drawing::drawing(state)}
                <details class="map-edges">
                    <summary class="small">{count}</summary>
                    {move || state.edges.map(external_edges::table)}
                </details>
                <p class="small faint" id="external-hint">
                    "Labels show the median overhead of a call, or the number of calls if that is unknown. Drag a service onto another \
                     one, or a module out of its service, to see a prediction. Your system does not change. Keyboard: J and K select, M moves."
                </p>
            </section>
            <div class="map-dock" role="status">{prediction::headline(state)}</div>
        </div>
        {prediction::cards(state)}
    }
    .into_any()
}
