//! Why a call has failed or was slow: its stack trace, and its costliest functions.

use cleave_protocol::api::endpoints;
use cleave_protocol::api::rows::CallDetail;
use cleave_protocol::api::traces::SpanRow;
use cleave_protocol::profile::{Profile, SampledFunction};
use cleave_protocol::readable::readable;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::state::TraceState;
use crate::app::api;
use crate::app::components::table::{Column, table};
use crate::app::components::{badges, prose};
use crate::app::optional::OptionalSignal;

/// End of the names of attributes with a stack trace, such as `exception.stacktrace`.
pub const STACK_TRACE: &str = ".stacktrace";

const COLUMNS: [Column<'static>; 4] = [
    Column::new(
        "function",
        "",
        "A function of the handler. One that the compiler has inlined counts for its caller.",
    ),
    Column::new(
        "time",
        "num",
        "The time in which it was running, with its calls of the host. It is estimated from samples of the stack.",
    ),
    Column::new(
        "own",
        "num",
        "The share of that in the time for which the call was running.",
    ),
    Column::new(
        "with callees",
        "num",
        "The share in which it or a function that it had called was running.",
    ),
];

/// Returns the cards for the spans of a call.
pub fn cards(spans: &[&SpanRow]) -> AnyView {
    let profiles = spans.iter().filter_map(|row| Profile::of(&row.span));
    let profiles = Vec::from_iter(profiles.map(|profile| profile_card(&profile)));
    view! { {stack_traces(spans)} {profiles} }.into_any()
}

/// Returns the stack trace of the call at fault, while no call is selected. It is what the user came for.
pub fn of_failure(state: TraceState) -> AnyView {
    let failed = Memo::new(move |_| {
        // The span of the callee can arrive later, so the number of spans counts too.
        state.head.and_then(|head| {
            Some((
                head.highlighted_span.filter(|_| head.summary.errors > 0)?,
                head.summary.spans,
            ))
        })
    });
    let shown: RwSignal<Option<CallDetail>> = RwSignal::new(None);
    Effect::new(move |_| {
        let Some((span, _)) = failed.get() else { return };
        spawn_local(async move {
            let _ = shown.try_set(api::fetch(&endpoints::SPAN.at(state.id).at(span)).await.ok());
        });
    });

    let cards =
        |detail: &CallDetail| stack_traces(&Vec::from_iter([&detail.own].into_iter().chain(&detail.server)));
    (move || shown.and_then(|detail| state.selected.is_none().then(|| cards(detail)))).into_any()
}

fn stack_traces(spans: &[&SpanRow]) -> AnyView {
    let attributes = spans.iter().flat_map(|row| &row.span.attributes);
    let card = |text: String| {
        view! {
            <section class="card stack-trace">
                <div class="card-head"><h2>"Stack trace"</h2>{badges::copy_button(text.clone(), "Copy the stack trace")}</div>
                <pre class="code" tabindex="0" translate="no">{text}</pre>
            </section>
        }
    };
    let stacks = attributes.filter(|(name, _)| name.ends_with(STACK_TRACE));
    stacks
        .map(|(_, value)| card(readable(&value.to_string())))
        .collect_view()
        .into_any()
}

fn profile_card(profile: &Profile) -> AnyView {
    let row = |function: &SampledFunction| {
        view! {
            <tr>
                <td class="function" translate="no">{readable(&function.name)}</td>
                <td class="num">{profile.own_time(function)}</td>
                <td class="num">{profile.own_share(function)}</td>
                <td class="num">{profile.total_share(function)}</td>
            </tr>
        }
    };
    let basis = profile.basis();
    let note = profile
        .note
        .as_ref()
        .map(|note| view! { <p class="small warn">{prose::with_code(note)}</p> });
    view! {
        <section class="card profile" data-profile="">
            <div class="card-head"><h2>"Costliest functions"</h2><span class="num">{basis}</span></div>
            {note}
            {table("rows small", &COLUMNS, profile.functions.iter().map(row).collect_view())}
        </section>
    }
    .into_any()
}
