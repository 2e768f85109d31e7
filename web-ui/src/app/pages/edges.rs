//! Edges page: the cost of calls between handlers, their share of the request time, and the effect of a split or merge.
//!
//! The address holds the period, the sort order and the expanded edge. Values are updated in place. New edges appear
//! automatically, and an expanded edge stays expanded. The rows keep their order while the user works with them.

mod detail;
mod external;
mod failures;
mod policy;
mod suggestion;

use std::time::Duration;

use cleave_protocol::Transport;
use cleave_protocol::api::edge_costs::{CostSample, EdgeCost, EdgeCosts};
use cleave_protocol::api::endpoints;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::address::Address;
use crate::app::components::hold::Hold;
use crate::app::components::table::{self, Column};
use crate::app::components::{async_state, badges, period_fields};
use crate::app::live::{FetchState, clear_on_change, follow, live, store_result};
use crate::app::optional::OptionalSignal;
use crate::app::while_shown;
use crate::app::{api, shell};
use crate::edge_costs::{self, Sort};
use crate::edge_id::{self, EdgeId};
use crate::format;
use crate::period::Period;
use crate::route::{EdgesUrl, Route};

const COLUMNS: [Column<'static>; 11] = [
    Column::new(
        "edge",
        "",
        "The caller, the callee and the transport between them. Select an edge to see its details.",
    ),
    Column::new(
        "rate",
        "num",
        "Calls per second in the last 10 s, or in the part of a chosen period since Cleave started, within \
         the last hour.",
    ),
    Column::new(
        "calls",
        "num wide",
        "All calls since Cleave started, whether they were traced or not.",
    ),
    Column::new(
        "request / response size",
        "num wider",
        "Mean size of the arguments and of the result since Cleave started.",
    ),
    Column::new(
        "where the time goes (median)",
        "wide stages",
        "Median time of each step of the traced calls, in the colours of the legend. The length of the bar \
         grows with the square root of the total.",
    ),
    Column::new(
        "p50",
        "num wide",
        "Median latency as the caller sees it. It covers all calls in this placement, or the traced calls \
         of a chosen period.",
    ),
    Column::new(
        "p99",
        "num wide",
        "99th percentile of the same latencies: 1 call in 100 takes longer.",
    ),
    Column::new(
        "overhead",
        "num",
        "Median time that a traced call spends on copying, encoding and transit. It excludes the callee's \
         work, its nested calls and the wait for an instance.",
    ),
    Column::new(
        "share of request",
        "num",
        "The overhead on the critical path, as a share of the duration of the traced requests that use this \
         edge. “Not awaited” means that no request waits for these calls.",
    ),
    Column::new(
        "predicted if moved",
        "num wide",
        "Predicted change in the duration of a request if caller and callee were split across nodes, or \
         merged into one. A negative value means faster.",
    ),
    Column::new(
        "policy",
        "wide",
        "The parts of the edge policy that applies now. “Default” means only those policies that apply to all \
         calls. Select it to change it.",
    ),
];

/// The order that each column selects.
const SORTS: [Option<Sort>; COLUMNS.len()] = [
    Some(Sort::Edge),
    Some(Sort::Rate),
    Some(Sort::Calls),
    Some(Sort::Bytes),
    None,
    Some(Sort::P50),
    Some(Sort::P99),
    Some(Sort::Overhead),
    Some(Sort::Share),
    Some(Sort::Change),
    None,
];

/// Interval between requests for the cost report. The server computes it at most every two seconds.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
/// Interval for a chosen period, whose report the server computes for each request, and for a report that is not shown.
const SLOW_REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// State of the page.
#[derive(Clone, Copy)]
struct EdgesState {
    costs: RwSignal<FetchState<EdgeCosts>>,
    period: Memo<Period>,
    address: Address<EdgesUrl>,
    hold: Hold,
}

/// Fetches the cost report of the newest requests repeatedly while the page is open, but rarely unless it is shown.
pub fn poll_costs(is_shown: Memo<bool>) -> RwSignal<FetchState<EdgeCosts>> {
    poll_period(Memo::new(|_| Period::Newest), is_shown)
}

/// Fetches the cost report of a period repeatedly while the page is open.
fn poll_period(period: Memo<Period>, is_shown: Memo<bool>) -> RwSignal<FetchState<EdgeCosts>> {
    let costs: RwSignal<FetchState<EdgeCosts>> = RwSignal::new(FetchState::Loading);
    let live = live();
    // The first placement that the page learns of is no change.
    let first = StoredValue::new(None::<u64>);
    let later_generation = Memo::new(move |_| {
        let generation = live.placement.map(|placement| placement.actual_generation)?;
        first.update_value(|first| *first = first.or(Some(generation)));
        (first.get_value() != Some(generation)).then_some(generation)
    });
    clear_on_change(period, costs);
    Effect::new(move |_| {
        // The figures of the last placement are no measurement of the next one.
        if is_shown.get() {
            follow(later_generation);
        }
        live.reconnects.track();
        let current = period.get();
        fetch_costs(costs, period);
        let interval = match current {
            Period::Newest if is_shown.get() => REFRESH_INTERVAL,
            _ => SLOW_REFRESH_INTERVAL,
        };
        while_shown::repeat(interval, move || fetch_costs(costs, period));
    });
    costs
}

fn fetch_costs(costs: RwSignal<FetchState<EdgeCosts>>, period: Memo<Period>) {
    let Some(requested) = period.try_get_untracked() else {
        return;
    };
    let (since, until) = requested.range(js_sys::Date::now() as u64);
    let parameters: Vec<_> = [("since", since), ("until", until)]
        .into_iter()
        .filter_map(|(name, time)| Some((name, time?.to_string())))
        .collect();
    let path = endpoints::EDGE_COSTS.with_all(&parameters);
    spawn_local(async move {
        let response = api::fetch(&path).await;
        // The user may have chosen another period or closed the page.
        if period.try_get_untracked() == Some(requested) {
            store_result(costs, response);
        }
    });
}

pub fn page() -> AnyView {
    shell::set_title("Edges");
    let read = |route| match route {
        Route::Edges(address) => Some(address),
        _ => None,
    };
    let address = Address::new(read, Route::Edges);
    let period = Memo::new(move |_| address.state.with(|address| address.period));
    let edges = EdgesState {
        costs: poll_period(period, Memo::new(|_| true)),
        period,
        address,
        hold: Hold::new(),
    };
    let external = external::edges_of(edges.costs);
    let is_empty = Memo::new(move |_| edges.costs.is_some_and(|costs| costs.edges.is_empty()));
    let is_external = Memo::new(move |_| is_empty.get() && external.is_some());
    let title = move || {
        edges.costs.with(|costs| match (period.get(), costs.ready()) {
            (Period::Newest, Some(costs)) if !is_external.get() => edge_costs::headline(costs),
            _ => "Edges".to_owned(),
        })
    };
    let about = move || {
        let coverage = edges.costs.map(|costs| edge_costs::coverage(costs, period.get()));
        coverage.filter(|_| !is_external.get())
    };
    // Depends only on the set of edges. Values are updated in place.
    let data = move || {
        (move || if is_empty.get() {
            async_state::empty(
                edge_costs::empty_title(period.get()),
                "Edges appear as soon as one handler calls another. Send your application a request, or run a load test.",
                "cleave load --duration 10s",
            )
        } else {
            edges.hold.frame(table(edges))
        })
        .into_any()
    };
    let loading = move || {
        let is_loading = edges.costs.with(FetchState::is_loading);
        let text = edge_costs::loading_text(period.get());
        is_loading.then(|| view! { <p class="soft costs-loading">{text}</p> })
    };
    let chosen = address.bind(
        |address| address.period,
        |address, period| address.period = period,
    );
    view! {
        {badges::page_header(title, about, move || (!is_external.get()).then(legend))}
        {period_fields::fields(chosen, "Newest requests")}
        {missing_edge(edges)}
        <section class="card flush costs-card" hidden=is_external>
            {loading}
            {async_state::single(edges.costs, move || fetch_costs(edges.costs, period), data)}
        </section>
        {external::card(external, period)}
    }
    .into_any()
}

/// Says so if the report lacks the edge that the address names.
fn missing_edge(edges: EdgesState) -> AnyView {
    let missing = Memo::new(move |_| {
        let open = edges.address.state.with(|address| address.open.clone())?;
        let is_listed = edges
            .costs
            .map(|costs| costs.edges.iter().any(|edge| EdgeId::from(edge).is_named(&open)))?;
        (!is_listed).then_some(open)
    });
    let notice = move || {
        let open = missing.get()?;
        let name = open.split('@').next().unwrap_or_default().replace("->", "→");
        Some(async_state::gone(format!(
            "The edge {name} no longer exists, or has no calls in this period."
        )))
    };
    notice.into_any()
}

/// Returns the legend of the step colours.
fn legend() -> AnyView {
    const HUES: [(&str, &str); 7] = [
        ("stage-lower", "memory"),
        ("stage-codec", "encoding"),
        ("stage-travel", "transit"),
        ("stage-wait", "wait"),
        ("stage-run", "run"),
        ("stage-outgoing", "nested calls"),
        ("stage-unexplained", "unexplained"),
    ];
    let entries = HUES
        .into_iter()
        .map(|(class, label)| view! { <li><i class=format!("stage-dot {class}") aria-hidden="true"></i>{label}</li> })
        .collect_view();
    view! { <ul class="legend small soft" aria-label="Colours of the call steps">{entries}</ul> }.into_any()
}

fn table(edges: EdgesState) -> AnyView {
    let order = Memo::new(move |shown: Option<&(Sort, Vec<EdgeId>)>| {
        let sort = edges.address.state.with(|address| address.sort);
        let mut order: Vec<EdgeId> = edges.costs.map_or_default(|all| {
            let sorted = edge_costs::sorted(all, sort, edges.period.get());
            sorted.into_iter().map(EdgeId::from).collect()
        });
        if let Some((_, shown)) = shown.filter(|(before, _)| edges.hold.is_held.get() && *before == sort) {
            edge_id::keep_order(shown, &mut order);
        }
        (sort, order)
    });
    let keys = move || order.with(|(_, order)| order.clone());
    let longest = Memo::new(move |_| {
        edges.costs.with(|costs| {
            let samples = costs.ready().into_iter().flat_map(|costs| &costs.edges);
            let totals = samples
                .filter_map(|edge| edge.sample.as_ref())
                .map(|sample| total(&sample.p50));
            totals.max().unwrap_or(1)
        })
    });
    let headers: Vec<AnyView> = COLUMNS
        .iter()
        .zip(SORTS)
        .map(|(column, sort)| match sort {
            Some(sort) => edges.sort_header(sort, column),
            None => column.header(),
        })
        .collect();
    view! {
        <table class="rows costs">
            <thead><tr>{headers}</tr></thead>
            <For each=keys key=Clone::clone children=move |wanted| edges.row(wanted, longest) />
        </table>
        {table::explanations(&COLUMNS)}
    }
    .into_any()
}

fn total(stages: &cleave_protocol::CallerStages) -> u64 {
    edge_costs::stack(stages).iter().map(|part| part.ns).sum()
}

impl EdgesState {
    /// Returns a column header that sorts by the column.
    fn sort_header(self, sort: Sort, column: &Column<'static>) -> AnyView {
        let is_chosen = Memo::new(move |_| self.address.state.with(|address| address.sort == sort));
        let order = if sort == Sort::Edge { "ascending" } else { "descending" };
        let label = column.heading();
        let button = view! {
            <button class="sort" data-sort=sort.as_str() on:click=move |_| self.address.edit(|address| address.sort = sort)>
                {label}<span aria-hidden="true">{move || if is_chosen.get() { " ↓" } else { "" }}</span>
            </button>
        };
        column.sort_header(is_chosen, order, button.into_any())
    }

    fn row(self, wanted: EdgeId, longest: Memo<u64>) -> AnyView {
        let key = wanted.clone();
        let edge = Memo::new(move |_| {
            self.costs.and_then(|costs| {
                costs
                    .edges
                    .iter()
                    .find(|edge| EdgeId::from(*edge) == key)
                    .cloned()
            })
        });
        let Some(first) = edge.get_untracked() else {
            return ().into_any();
        };
        let text = move |cell: fn(&EdgeCost) -> String| move || edge.map(cell);
        let counted =
            move |cell: fn(&EdgeCost) -> String| move || edge.map(|edge| edge_costs::counted(edge, cell));
        let rate = move || {
            edge.map(|edge| {
                let rate = edge_costs::rate_per_s(edge, self.period.get());
                rate.map_or_else(|| "–".to_owned(), format::rate)
            })
        };
        let percentiles =
            move || edge.map_or_default(|edge| edge_costs::percentiles(edge, self.period.get()));
        let failures = move || edge.and_then(edge_costs::failures).map(|text| format!(" {text}"));
        let key = wanted.clone();
        let is_open = Memo::new(move |_| {
            self.address
                .state
                .with(|address| address.open.as_ref().is_some_and(|open| key.is_named(open)))
        });
        let key = wanted.clone();
        let interface = move || {
            self.costs
                .and_then(|costs| key.distinction(costs.edges.iter().map(EdgeId::from)))
        };
        let policy = policy::cell(self, &wanted);
        let toggle = move |_| {
            let open = (!is_open.get_untracked()).then(|| wanted.to_parameter());
            self.address.edit(|address| address.open = open);
        };
        view! {
            <tbody class:open=is_open>
                <tr data-edge=format!("{}-{}", first.caller, first.callee)>
                    <td>
                        <button class="row-link edge-name" data-row="" aria-expanded=move || is_open.get().to_string() on:click=toggle>
                            {badges::handler_label(&first.caller)}<span class="faint">" → "</span>{badges::handler_label(&first.callee)}
                        </button>
                        <span class="small soft edge-interface">{interface}</span>
                        {transport_cell(edge)}
                        <span class="small bad" hidden=move || failures().is_none()>{failures}</span>
                    </td>
                    <td class="num">{rate}</td>
                    <td class="num wide">{counted(|edge| format::count(edge.calls))}</td>
                    <td class="num wider faint">{counted(|edge| format!("{} / {}", format::size(edge.call_bytes), format::size(edge.reply_bytes)))}</td>
                    <td class="wide stages">{move || edge.map(|edge| bar(edge, longest.get()))}</td>
                    <td class="num wide">{move || format::latency(percentiles().p50_ns)}</td>
                    <td class="num wide">{move || format::latency(percentiles().p99_ns)}</td>
                    <td class="num">{text(|edge| overhead(edge, |sample| format::duration(sample.overhead_p50_ns)))}</td>
                    <td class="num strong">{text(|edge| overhead(edge, request_share))}</td>
                    <td class="num wide">{suggestion::cell(edge, self.period)}</td>
                    <td class="wide">{policy}</td>
                </tr>
                {move || is_open.get().then(|| detail::row(edge, self.period, self.costs))}
            </tbody>
        }
        .into_any()
    }
}

/// Displays the transport of the calls, and the configured one if they differ.
fn transport_cell(edge: Memo<Option<EdgeCost>>) -> AnyView {
    let transport = move || edge.map_or(Transport::Direct, |edge| edge.transport);
    let configured = move || {
        edge.and_then(|edge| {
            let configured = edge.configured_transport?;
            Some(format!(" configured: {configured}"))
        })
    };
    view! {
        <span class=move || format!("way way-{}", transport().as_str())>" " {move || transport().as_str()}</span>
        <span class="small faint wider">{configured}</span>
    }
    .into_any()
}

/// Formats a figure of the overhead. Calls to a database or a server have none.
fn overhead(edge: &EdgeCost, figure: fn(&CostSample) -> String) -> String {
    let sample = edge.sample.as_ref().filter(|_| !edge.callee.is_external());
    sample.map_or_else(|| "–".to_owned(), figure)
}

fn request_share(sample: &CostSample) -> String {
    if sample.awaited_per_request == 0.0 {
        return "not awaited".to_owned();
    }
    format::percent(sample.overhead_share, 1.0)
}

/// Returns a stacked bar of the call steps. Its length is the square root of the total, so that short calls stay
/// visible.
fn bar(edge: &EdgeCost, longest: u64) -> AnyView {
    let Some(sample) = &edge.sample else {
        return view! { <span class="small faint">{if edge.transport == Transport::Queue { "queued" } else { "not measured" }}</span> }.into_any();
    };
    if edge.callee.is_external() {
        return view! { <span class="small soft">{edge_costs::external_calls(sample)}</span> }.into_any();
    }
    let parts = edge_costs::stack(&sample.p50);
    let total: u64 = parts.iter().map(|part| part.ns).sum();
    let length = (total as f64 / longest.max(1) as f64).sqrt() * 100.0;
    let labels: Vec<String> = parts
        .iter()
        .map(|part| format!("{} {}", part.label, format::duration(part.ns)))
        .collect();
    let pieces = parts
        .iter()
        .map(|part| {
            let width = format!("{:.2}%", part.ns as f64 / total.max(1) as f64 * 100.0);
            view! { <i class=part.colour.class() style:width=width></i> }
        })
        .collect_view();
    view! {
        <span class="stack-bar" role="img" aria-label=labels.join(", ") title=labels.join(", ") style:width=format!("{length:.1}%")>{pieces}</span>
    }
    .into_any()
}
