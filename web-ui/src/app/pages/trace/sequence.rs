//! Sequence diagram: one lifeline per handler, grouped by node. Calls are numbered from top to bottom.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::{LogLine, LogQuery};
use cleave_protocol::api::rows::Rows;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::chart::class;
use super::state::TraceState;
use crate::app::api;
use crate::app::live::{FetchState, fetch_on_connect, live};
use crate::app::optional::ListSignal;
use crate::format;
use crate::labs::film::received_values;
use crate::waterfall::row_cache::{RowCache, RowRef};
use crate::waterfall::sequence::{Message, Sequence, sequence};
use crate::waterfall::titles::mark;

/// Maximum number of calls in the diagram.
const CALLS_MAX: usize = 48;
/// Preferred distance between lifelines. Long names increase it, many lifelines reduce it.
const LIFELINE_SPACING: f64 = 148.0;
const LIFELINE_SPACING_MIN: f64 = 108.0;
/// Width that the lifelines share, unless they become too close.
const WIDTH: f64 = 1_100.0;
/// Minimum scale. A wide diagram is shrunk to this scale, and scrolls if it is still too wide.
const SCALE_MIN: f64 = 0.7;
/// Height of a message, in units of the diagram.
const MESSAGE_HEIGHT: f64 = 27.0;
const HEADER_HEIGHT: f64 = 62.0;

/// Diagram, with the omitted calls.
type SequenceView = (Sequence, Vec<cleave_protocol::SpanId>, u64);

pub fn view(state: TraceState) -> AnyView {
    let drawing: RwSignal<FetchState<SequenceView>> = RwSignal::new(FetchState::Loading);
    let path = Memo::new(move |_| {
        let mut parameters = state.view.with(|view| view.folds());
        parameters.push(("count", (CALLS_MAX + 12).to_string()));
        endpoints::TRACE_ROWS.at(state.id).with_all(&parameters)
    });
    let handlers = live().handlers;
    let has_labs = Memo::new(move |_| {
        handlers.any_item(|handler| {
            handler
                .exports
                .iter()
                .any(|export| export.interface.as_str().starts_with("cleave:labs/"))
        })
    });
    fetch_on_connect(move || {
        let path = path.get();
        let has_labs = has_labs.get();
        spawn_local(async move {
            let response = api::fetch(&path).await;
            let journal = if has_labs { journal(state).await } else { Vec::new() };
            let response = response.map(|rows| draw(rows, &journal));
            drawing.try_set(response.into());
        });
    });
    (move || {
        drawing.with(|drawing| match drawing {
            FetchState::Loading => view! { <div class="sequence-wait"></div> }.into_any(),
            FetchState::Failed(problem) => {
                view! { <p class="trouble">{problem.title.clone()}</p> }.into_any()
            }
            FetchState::Ready((drawn, spans, more)) => diagram(state, drawn, spans, *more),
        })
    })
    .into_any()
}

/// Returns the lines that the participants of a lab have written in the trace, the oldest first.
async fn journal(state: TraceState) -> Vec<LogLine> {
    let query = LogQuery {
        trace: Some(state.id),
        q: Some(" step | ".to_owned()),
        after: Some(0),
        ..LogQuery::default()
    };
    let page = api::fetch(&endpoints::LOGS.query(&query)).await;
    page.map(|page| page.items).unwrap_or_default()
}

/// Builds the diagram. That of a lab shows its protocol: messages with their values, and no calls of `state`.
fn draw(response: Rows, journal: &[LogLine]) -> SequenceView {
    let servers: Vec<_> = response.rows.iter().map(|row| row.server).collect();
    let total = response.total;
    let spans = response.rows.iter().map(|row| row.key.span).collect();
    let mut cache = RowCache::default();
    cache.insert(0, response);
    let is_drawn = |row: &RowRef<'_>| journal.is_empty() || row.handler() != "state";
    let hidden = cache.all().filter(|(_, row)| !is_drawn(row)).count() as u64;
    let mut drawn = sequence(cache.all().filter(|(_, row)| is_drawn(row)), CALLS_MAX);
    for call in drawn.messages.iter_mut().filter(|message| !message.reply) {
        let server = servers.get(call.row as usize).copied().flatten();
        let first = journal.iter().find(|line| Some(line.record.span_id) == server);
        if let Some(values) = first.and_then(|line| received_values(&line.record.message)) {
            call.label = format!("{} {values}", call.label);
        }
    }
    let calls = drawn.messages.iter().filter(|message| !message.reply).count() as u64;
    (drawn, spans, total.saturating_sub(calls + hidden + 1))
}

fn diagram(state: TraceState, drawn: &Sequence, spans: &[cleave_protocol::SpanId], more: u64) -> AnyView {
    let distance =
        (WIDTH / drawn.lifelines.len().max(1) as f64).clamp(LIFELINE_SPACING_MIN, LIFELINE_SPACING);
    let width = drawn.lifelines.len() as f64 * distance + 20.0;
    let height = HEADER_HEIGHT + drawn.messages.len() as f64 * MESSAGE_HEIGHT + 26.0;
    let letters = ((distance - 12.0) / super::CHAR_WIDTH) as usize;
    let x = |line: usize| 10.0 + (line as f64 + 0.5) * distance;
    let lines: Vec<_> = drawn
        .lifelines
        .iter()
        .enumerate()
        .map(|(at, line)| {
            let hue = class(&line.handler);
            view! {
                <g class=hue>
                    <line class="seq-line" x1=x(at) x2=x(at) y1="52" y2=height - 12.0></line>
                    <rect class="seq-head" x=x(at) - distance / 2.0 + 6.0 y="20" width=distance - 12.0 height="30" rx="7"></rect>
                    <text class="seq-name" x=x(at) y="40" text-anchor="middle">{format::shortened(&line.handler, letters)}<title>{line.handler.clone()}</title></text>
                    <text class="seq-node" x=x(at) y="13" text-anchor="middle">{line.nodes.join(", ")}</text>
                </g>
            }
        })
        .collect();
    let messages: Vec<_> = drawn
        .messages
        .iter()
        .enumerate()
        .map(|(at, message)| {
            arrow(
                state,
                message,
                spans,
                (x(message.from), x(message.to)),
                HEADER_HEIGHT + at as f64 * MESSAGE_HEIGHT + 12.0,
            )
        })
        .collect();
    let rest = (more > 0).then(|| {
        view! { <p class="small soft seq-more">{format!("{} more. Select a call and click “Only this call” to see its children.", format::plural(more, "call", "calls"))}</p> }
    });
    view! {
        <div class="sequence" tabindex="0" role="region" aria-label="Sequence of calls">
            <svg class="seq" viewBox=format!("0 0 {width:.0} {height:.0}") width=width height=height style:min-width=format!("{:.0}px", width * SCALE_MIN) role="group" aria-label="Calls between handlers, from top to bottom">
                {lines}
                {messages}
            </svg>
            {rest}
        </div>
    }
    .into_any()
}

fn arrow(
    state: TraceState,
    message: &Message,
    spans: &[cleave_protocol::SpanId],
    (from, to): (f64, f64),
    y: f64,
) -> AnyView {
    let span = spans.get(message.row as usize).copied();
    let mut classes = "seq-call".to_owned();
    for (name, is_so) in [
        ("seq-reply", message.reply),
        ("seq-crosses", message.is_between_nodes),
        ("seq-queued", message.queued),
        ("seq-failed", message.outcome.is_failure()),
    ] {
        if is_so {
            classes.push(' ');
            classes.push_str(name);
        }
    }
    let own = (from - to).abs() < 1.0;
    let path = if own {
        format!("M{from:.1} {:.1} h26 v12 h-22", y - 6.0)
    } else {
        format!("M{from:.1} {y:.1} H{to:.1}")
    };
    let (tip_x, tip_y, back) = if own {
        (from + 4.0, y + 6.0, 7.0)
    } else {
        (to, y, if to > from { -7.0 } else { 7.0 })
    };
    let tip = format!(
        "M{:.1} {:.1} L{tip_x:.1} {tip_y:.1} L{:.1} {:.1}",
        tip_x + back,
        tip_y - 4.0,
        tip_x + back,
        tip_y + 4.0
    );
    let mut label = format::shortened(&message.label, 30);
    // The outcome is on the reply, unless the call has none.
    if let Some(outcome) = mark(message.outcome).filter(|_| message.reply || message.queued || own) {
        label = format!("{label}, {outcome}");
    }
    let text = if message.reply { label } else { format!("{}  {label}", message.number) };
    let middle = if own { from + 32.0 } else { (from + to) / 2.0 };
    let anchor = if own { "start" } else { "middle" };
    let at = format::duration(message.at);
    let title = if message.reply {
        format!("response to {}, after {}", message.number, message.label)
    } else {
        format!("{}. {}, at {at}", message.number, message.label)
    };
    let is_chosen = move || span.is_some() && state.selected.get() == span;
    let act = move |_| {
        if let Some(span) = span {
            state.select(span);
        }
    };
    view! {
        <g class=classes class:chosen=is_chosen on:click=act>
            <title>{title}</title>
            <path class="seq-arrow" d=path></path>
            <path class="seq-tip" d=tip></path>
            <text class="seq-words" x=middle y=y - if own { -3.0 } else { 5.0 } text-anchor=anchor>{text}</text>
        </g>
    }
    .into_any()
}
