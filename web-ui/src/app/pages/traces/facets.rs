//! Facets: the most frequent values among the traces of a search. A click adds or removes a filter.
//!
//! Counts are updated in place. The order of the values stays the same during a search.

use cleave_protocol::api::facets::{Facet, Facets};
use cleave_protocol::{EdgeName, HandlerName};
use leptos::prelude::*;

use super::TracesState;
use crate::app::live::{Live, live};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::edge_id::{self, EdgeId};
use crate::filters::{Filter, value, with_filter};
use crate::format;

/// Number of values that a facet shows initially.
const VALUES_SHOWN: usize = 6;

/// Values of a facet, and the number of further ones that the server left out.
type KnownValues = (Vec<String>, u32);

const GROUPS: [(Filter, &str); 6] = [
    (Filter::Status, "Status"),
    (Filter::Name, "Request"),
    (Filter::Handler, "Handler"),
    (Filter::Placement, "Placement"),
    (Filter::Node, "Node"),
    (Filter::Edge, "Edge"),
];

/// Returns the column of facets. On small screens it is collapsed.
pub fn view(traces: TracesState) -> AnyView {
    let is_open = RwSignal::new(false);
    let of = move || {
        if traces.has_failed() {
            return Some("no data".to_owned());
        }
        traces.facets.map(|facets| match (facets.is_cut, facets.traces) {
            (_, 0) => "no data".to_owned(),
            (true, traces) => format!("of the newest {}", format::count(traces.into())),
            (false, traces) => format!("of {}", format::plural(traces.into(), "trace", "traces")),
        })
    };
    let groups = GROUPS
        .into_iter()
        .map(|(part, label)| group(traces, part, label))
        .collect_view();
    view! {
        <aside
            class="card facets"
            class:open=is_open
            aria-label="Breakdown of these traces"
            aria-busy=move || traces.are_charts_stale().to_string()
        >
            <button
                class="facets-toggle"
                data-action="facets"
                aria-expanded=move || is_open.get().to_string()
                aria-controls="facets"
                on:click=move |_| is_open.update(|is_open| *is_open = !*is_open)
            >
                "Breakdown"
            </button>
            <div class="facets-body" id="facets">
                <p class="small faint facets-of">{of}</p>
                {groups}
            </div>
        </aside>
    }
    .into_any()
}

fn facet(facets: &Facets, part: Filter) -> &Facet {
    match part {
        Filter::Status => &facets.status,
        Filter::Name => &facets.names,
        Filter::Handler => &facets.handlers,
        Filter::Placement => &facets.placements,
        Filter::Node => &facets.nodes,
        _ => &facets.edges,
    }
}

fn group(traces: TracesState, part: Filter, label: &'static str) -> AnyView {
    let is_long = RwSignal::new(false);
    let known = Memo::new(move |_| {
        traces.facets.map(|facets| {
            let facet = facet(facets, part);
            let values: Vec<String> = facet.values.iter().map(|value| value.value.clone()).collect();
            (values, facet.left_out)
        })
    });
    let shown = move || {
        let most = if is_long.get() { usize::MAX } else { VALUES_SHOWN };
        known.with(|known| {
            known
                .iter()
                .flat_map(|(values, _)| values)
                .take(most)
                .cloned()
                .collect::<Vec<_>>()
        })
    };
    // Nodes and edges are counted over fewer traces. The heading shows their number.
    let of = move || {
        let is_sampled = matches!(part, Filter::Node | Filter::Edge);
        traces.facets.with(|facets| {
            let facets = facets
                .as_ref()
                .filter(|facets| is_sampled && facets.opened < facets.traces)?;
            Some(format!(" of {}", format::count(facets.opened.into())))
        })
    };
    let is_empty = move || known.map_or(traces.has_failed(), |(values, _)| values.is_empty());
    let wait = move || known.is_none().then(|| view! { <span class="bone"></span> });
    view! {
        <section class="facet" data-facet=part.label() hidden=is_empty>
            <h2>{label}<span class="faint">{of}</span></h2>
            {wait}
            <ul>
                <For each=shown key=Clone::clone children=move |text| entry(traces, part, text) />
            </ul>
            {more_button(known, is_long)}
        </section>
    }
    .into_any()
}

/// Returns the button that shows more or fewer values, unless all fit.
fn more_button(known: Memo<Option<KnownValues>>, is_long: RwSignal<bool>) -> AnyView {
    let hidden = Memo::new(move |_| {
        known.and_then(|(values, left_out)| {
            let more = values.len().checked_sub(VALUES_SHOWN).filter(|more| *more > 0)?;
            Some(more as u64 + u64::from(*left_out))
        })
    });
    let has_more = Memo::new(move |_| hidden.is_some());
    let text = move || {
        if is_long.get() {
            "fewer".to_owned()
        } else {
            format!("{} more", format::count(hidden.get().unwrap_or_default()))
        }
    };
    let toggle = move |_| is_long.update(|is_long| *is_long = !*is_long);
    let button = move || {
        has_more.get().then(|| {
            view! { <button class="btn tiny facet-more" aria-expanded=move || is_long.get().to_string() on:click=toggle>{text}</button> }
        })
    };
    button.into_any()
}

/// Returns the displayed text of a value. The tooltip has the full value.
fn value_text(live: Live, part: Filter, text: &str) -> String {
    match (part, text.parse::<EdgeName>()) {
        (Filter::Status, _) if text == "error" => "with a failed span".to_owned(),
        (Filter::Edge, Ok(edge)) => edge_id::label(&edge, &live.edges.map_items(|known| EdgeId::from(known))),
        _ => text.to_owned(),
    }
}

fn entry(traces: TracesState, part: Filter, text: String) -> AnyView {
    let key = text.clone();
    let count = Memo::new(move |_| {
        traces.facets.and_then(|facets| {
            let values = &facet(facets, part).values;
            let count = values.iter().find(|value| value.value == key)?.count;
            let of = if matches!(part, Filter::Node | Filter::Edge) {
                facets.opened
            } else {
                facets.traces
            };
            Some((count, of.max(1)))
        })
    });
    let key = text.clone();
    let is_chosen = Memo::new(move |_| {
        traces
            .query
            .with(|query| value(query, part).as_ref() == Some(&key))
    });
    let width = move || {
        let (count, of) = count.get().unwrap_or((0, 1));
        format!("{:.1}%", f64::from(count) / f64::from(of) * 100.0)
    };
    let key = text.clone();
    let press = move |_| {
        let wanted = (!is_chosen.get_untracked()).then_some(key.as_str());
        traces.search(
            traces
                .query
                .with_untracked(|query| with_filter(query, part, wanted)),
        );
    };
    let dot = (part == Filter::Handler)
        .then(|| HandlerName::parse_traced(&text).ok())
        .flatten()
        .map(|name| {
            let hue = live().hue_class(name);
            view! { <i class=move || format!("dot {}", hue()) aria-hidden="true"></i> }
        });
    let (live, key) = (live(), text.clone());
    let label = Memo::new(move |_| value_text(live, part, &key));
    view! {
        <li>
            <button class="facet-value" class:failing=part == Filter::Status && text == "error" data-value=text.clone() title=text.clone() aria-pressed=move || is_chosen.get().to_string() on:click=press>
                <span class="facet-bar" style:width=width aria-hidden="true"></span>
                {dot}
                <span class="facet-words">{label}</span>
                <span class="num">{move || count.get().map(|(count, _)| format::count(count.into()))}</span>
            </button>
        </li>
    }
    .into_any()
}
