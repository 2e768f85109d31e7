//! Details of the selected span: its nine steps, log lines and attributes.

use std::sync::Arc;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::rows::CallDetail;
use cleave_protocol::api::traces::{SpanRow, StepsQuery};
use cleave_protocol::external::DB_QUERY_TEXT;
use cleave_protocol::profile::PROFILE;
use cleave_protocol::readable::readable;
use cleave_protocol::span::Stages;
use cleave_protocol::{CalleeStages, CallerStages, HandlerName, Span, SpanStatus, Transport};
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::causes::{self, STACK_TRACE};
use super::nine_steps::{self, TypicalTimes};
use super::state::TraceState;
use super::typical::TypicalByTransport;
use super::{is_caller, replay};
use crate::app::components::{badges, prose};
use crate::app::live::{FetchState, live};
use crate::app::optional::OptionalSignal;
use crate::app::{api, shell};
use crate::steps::{CallStep, FaultDelays, sentence, serving_name, steps_with_faults, total};
use crate::waterfall::short_name;
use crate::{format, headlines};

/// Returns the details. The previous ones stay visible until the next are loaded, so that the layout does not jump.
pub fn view(state: TraceState) -> AnyView {
    let shown: RwSignal<FetchState<Arc<CallDetail>>> = RwSignal::new(FetchState::Loading);
    Effect::new(move |_| {
        let Some(span) = state.selected.get() else { return };
        // Fetches again after the connection was lost.
        live().reconnects.track();
        // The other side of the call may arrive later.
        state.head.map(|head| head.summary.spans);
        spawn_local(async move {
            let response = api::fetch(&endpoints::SPAN.at(state.id).at(span)).await;
            // Another span may have been selected, or the page closed.
            if state.selected.try_get_untracked().flatten() == Some(span) {
                shown.try_set(response.map(Arc::new).into());
            }
        });
    });
    let typical =
        TypicalByTransport::follow(Memo::new(move |_| shown.and_then(|detail| steps_query(detail))));
    // While a trace is new, its spans are fetched again. Most of them are the same then.
    let current = Memo::new(move |_| shown.get());
    (move || {
        current.with(|shown| match shown {
            FetchState::Loading => view! { <div class="columns details details-wait"></div> }.into_any(),
            FetchState::Failed(problem) => {
                view! { <p class="soft small hint">{prose::with_code(&problem.detail)}</p> }.into_any()
            }
            FetchState::Ready(detail) => details(state, detail, typical),
        })
    })
    .into_any()
}

/// Returns the query for typical steps, or `None` if the span is not a call between handlers with recorded steps.
fn steps_query(detail: &CallDetail) -> Option<StepsQuery> {
    let span = &detail.own.span;
    matches!(span.stages, Some(Stages::Caller(_))).then(|| StepsQuery {
        caller: span.handler.clone(),
        callee: span.peer.clone(),
        function: span.name.to_string(),
    })
}

fn details(state: TraceState, detail: &CallDetail, typical: TypicalByTransport) -> AnyView {
    let own = &detail.own;
    let server = detail.server.as_ref();
    let spans: Vec<&SpanRow> = [own].into_iter().chain(server).collect();
    let attributes = match server {
        Some(server) => vec![
            facts("Attributes of the caller", own),
            facts("Attributes of the callee", server),
        ],
        None => vec![facts("Attributes", own)],
    };
    let (explanation, table) = stages(own, server, typical);
    let fault = attribute_text(&spans, "cleave.fault").map(|text| {
        view! { <section class="card note" data-fault=""><h2>"Injected fault"</h2><p>{text}</p></section> }
    });
    let policy = attribute_text(&spans, "cleave.policy").map(|text| {
        view! { <section class="card note" data-policy=""><h2>"Decision of the edge policy"</h2><p>{text}</p></section> }
    });
    view! {
        <div class="columns details" data-details=detail.key.span.to_string()>
            {ancestors(state, detail)}
            {causes::cards(&spans)}
            <div class="stack">{fault} {policy} {explanation} {table} {replay::card(detail)} {attributes}</div>
            <div class="stack">{links(detail)} {logs(&spans)}</div>
        </div>
    }
    .into_any()
}

/// Returns the values of an attribute in the caller's and the callee's span as a sentence.
fn attribute_text(spans: &[&SpanRow], key: &str) -> Option<String> {
    let effects: Vec<String> = spans
        .iter()
        .flat_map(|row| &row.span.attributes)
        .filter(|(name, _)| name.as_ref() == key)
        .map(|(_, value)| value.to_string())
        .collect();
    (!effects.is_empty()).then(|| headlines::sentence(&effects.join(", ")))
}

/// Returns the path from the root to the call.
fn ancestors(state: TraceState, detail: &CallDetail) -> AnyView {
    let crumbs: Vec<_> = detail
        .above
        .iter()
        .rev()
        .map(|(span, text)| {
            let span = *span;
            let act = move |_| {
                state.show(span);
            };
            view! { <button class="crumb" on:click=act>{text.clone()}</button> }
        })
        .collect();
    (!crumbs.is_empty())
        .then(|| view! { <nav class="crumbs small" aria-label="Callers">{crumbs}</nav> })
        .into_any()
}

/// Returns links to the traces that the call continues or that continue it.
fn links(detail: &CallDetail) -> AnyView {
    let chips = super::linked_traces("Linked traces of this call", &detail.linked);
    (!detail.linked.is_empty())
        .then(|| view! { <section class="card"><h2>"Through queues"</h2>{chips}</section> })
        .into_any()
}

/// Returns the recorded stages: those of the caller, which include the callee's, or only those of the callee.
fn recorded_stages(own: &Span, server: Option<&SpanRow>) -> Option<Result<CallerStages, CalleeStages>> {
    match (own.stages, server.and_then(|server| server.span.stages)) {
        (Some(Stages::Caller(stages)), _) => Some(Ok(stages)),
        (Some(Stages::Callee(stages)), _) | (None, Some(Stages::Callee(stages))) => Some(Err(stages)),
        _ => None,
    }
}

/// Returns the diagram and the table of the steps.
fn stages(own: &SpanRow, server: Option<&SpanRow>, typical: TypicalByTransport) -> (AnyView, AnyView) {
    let span = &own.span;
    let callee = server.map_or_else(
        || span.peer.clone().unwrap_or_else(|| span.handler.clone()),
        |server| server.span.handler.clone(),
    );
    let faults = FaultDelays::from_spans(span, server.map(|server| &server.span));
    match recorded_stages(span, server) {
        _ if span.is_external_call() => (external_card(span, &callee), ().into_any()),
        Some(Ok(stages)) => {
            let serving = serving_name(callee.as_str(), span.transport);
            let steps = steps_with_faults(&stages, span.connect_ns(), faults, serving);
            let other = TypicalTimes::for_span(span, &callee, typical);
            let table = table_card(&steps, other.as_ref());
            (nine_steps_card(span, server, &steps, &callee), table)
        }
        Some(Err(inside)) => {
            let stages = CallerStages {
                callee: inside,
                ..CallerStages::default()
            };
            let mut steps: Vec<CallStep> = steps_with_faults(&stages, 0, faults, callee.as_str());
            steps.retain(|step| step.at_callee);
            let title = format!("{callee}: {}, callee side only", short_name(&span.name));
            let text =
                "The caller runs outside Cleave or was not recorded, so steps 1–3, 8 and 9 are unknown.";
            (
                message_card("callee", title, total(&steps), text),
                table_card(&steps, None),
            )
        }
        None => (no_steps_card(span, &callee), ().into_any()),
    }
}

/// Returns the diagram of the nine steps with its explanation.
fn nine_steps_card(
    span: &Span,
    server: Option<&SpanRow>,
    steps: &[CallStep],
    callee: &HandlerName,
) -> AnyView {
    let title = format!(
        "{} → {}.{}, in nine steps",
        span.handler,
        span.peer.as_ref().unwrap_or(callee),
        short_name(&span.name)
    );
    let callee_node = server.map_or_else(
        || callee.to_string(),
        |server| format!("{callee}, on node {}", server.span.node),
    );
    let caller_node = format!("{}, on node {}", span.handler, span.node);
    let transport = span.transport.unwrap_or(Transport::Direct);
    view! {
        <section class="card" data-stages="nine">
            {card_head(title, total(steps))}
            {nine_steps::diagram(steps, &caller_node, &callee_node)}
            <p class="small soft">{sentence(steps, span.handler.as_str(), callee.as_str(), transport)}</p>
            <p class="small faint">"Diagram not to scale; see the table for exact times."</p>
        </section>
    }
    .into_any()
}

/// Returns the card of a statement with its text, or of a connection.
fn external_card(span: &Span, callee: &HandlerName) -> AnyView {
    let text = span.text_attribute(DB_QUERY_TEXT).map_or(&span.name, |text| text);
    view! {
        <section class="card" data-stages="external">
            {card_head(format!("{} → {callee}", span.handler), span.duration_ns)}
            <pre class="command statement">{text.to_string()}</pre>
            <p class="small soft">{format!("It starts on the node of {} in every placement, so it has no steps.", span.handler)}</p>
        </section>
    }
    .into_any()
}

/// Returns a card that explains why there are no steps.
fn no_steps_card(span: &Span, callee: &HandlerName) -> AnyView {
    let text = match (&span.status, is_caller(span.kind)) {
        _ if span.is_unsampled() => {
            "The trace was not sampled. It has only what failed or was slow, without step timings."
        }
        (SpanStatus::Failed { .. }, true) => "The call got no reply, and only a reply has the step timings.",
        (SpanStatus::Failed { .. }, false) => "It has failed, so it has no step timings.",
        (_, true) => "Only calls between handlers in Cleave have step timings.",
        _ => "Not a call between handlers, so there are no steps.",
    };
    let name = short_name(&span.name);
    let title = if is_caller(span.kind) {
        format!("{} → {callee}: {name}", span.handler)
    } else {
        format!("{}: {name}", span.handler)
    };
    message_card("none", title, span.duration_ns, text)
}

fn message_card(kind: &'static str, title: String, ns: u64, text: &'static str) -> AnyView {
    view! {
        <section class="card" data-stages=kind>
            {card_head(title, ns)}
            <p class="small soft">{text}</p>
        </section>
    }
    .into_any()
}

fn card_head(title: String, ns: u64) -> AnyView {
    view! {
        <div class="card-head">
            <h2>{title}</h2>
            <span class="num">{format::duration(ns)}</span>
        </div>
    }
    .into_any()
}

fn table_card(steps: &[CallStep], other: Option<&TypicalTimes>) -> AnyView {
    view! { <section class="card steps-card">{nine_steps::table(steps, other)}</section> }.into_any()
}

/// Returns the card with everything that one span has recorded.
fn facts(title: &'static str, own: &SpanRow) -> AnyView {
    let span = &own.span;
    let fact = |name: &str, value: String| {
        let shown = readable(&value);
        let exact = (shown != value).then_some(value);
        view! { <tr><th scope="row">{name.to_owned()}</th><td class="num-left" title=exact>{shown}</td></tr> }
    };
    let mut rows = vec![
        fact("span", span.span_id.to_string()),
        fact("name", span.name.to_string()),
        fact("outcome", outcome(own)),
        fact("duration", format::duration(span.duration_ns)),
        fact("self time", format::duration(own.self_ns)),
        fact("node", span.node.to_string()),
    ];
    rows.extend(
        own.moved_ns
            .map(|ns| fact("moved for clock skew", format::signed(ns))),
    );
    rows.extend(
        span.transport
            .map(|way| fact("transport", way.as_str().to_owned())),
    );
    rows.extend(
        span.cold
            .map(|cold| fact("instance", if cold { "cold start" } else { "warm" }.to_owned())),
    );
    for (name, value) in &span.attributes {
        rows.extend(attribute_label(name).map(|label| fact(label, value.to_string())));
    }
    view! {
        <section class="card">
            <h2>{title}</h2>
            <table class="attributes" translate="no"><tbody>{rows}</tbody></table>
        </section>
    }
    .into_any()
}

/// Returns the name of an attribute without the prefix under which it is stored, or `None` if it gets no row.
fn attribute_label(key: &str) -> Option<&str> {
    let has_own_card = key == "cleave.args" || key == PROFILE || key.ends_with(STACK_TRACE);
    if has_own_card || key == "cleave.event_lines" {
        return None;
    }
    let of_event = key
        .strip_prefix("cleave.")
        .filter(|rest| rest.starts_with("event"));
    Some(
        of_event
            .or_else(|| key.strip_prefix("cleave.span."))
            .unwrap_or(key),
    )
}

fn logs(spans: &[&SpanRow]) -> AnyView {
    let mut lines: Vec<_> = spans
        .iter()
        .flat_map(|row| row.span.logs.iter().map(|line| (&row.span.handler, line)))
        .collect();
    lines.sort_by_key(|(_, line)| line.unix_ns);
    let none = lines
        .is_empty()
        .then(|| view! { <p class="small soft">"No log lines."</p> });
    let rows: Vec<_> = lines
        .into_iter()
        .map(|(handler, line)| {
            view! {
                <li class=format!("log log-{}", line.level)>
                    <span class="num faint">{shell::time_of_day(line.unix_ns / 1_000_000)}</span>
                    <span class="log-level">{line.level.to_string()}</span>
                    <span class="log-text" translate="no">
                        <span class="log-handler">{badges::handler_label(handler)}</span>{readable(&line.message)}
                    </span>
                </li>
            }
        })
        .collect();
    view! {
        <section class="card">
            <div class="card-head"><h2>"Log"</h2></div>
            {none}
            <ol class="logs">{rows}</ol>
        </section>
    }
    .into_any()
}

fn outcome(row: &SpanRow) -> String {
    let label = row.outcome.label();
    match row.span.reason() {
        Some(reason) => format!("{label}: {reason}"),
        None => label.to_owned(),
    }
}
