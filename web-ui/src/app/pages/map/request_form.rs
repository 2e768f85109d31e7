//! The form in which the user chooses the requests of a measurement, from those that the node proposes.
//!
//! Its buttons are the confirmation that calls of functions need.

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::{ProposalsQuery, RequestLine, scenario_for};
use cleave_protocol::api::load_tests::SCENARIO_FILE;
use cleave_protocol::url::encode;
use leptos::prelude::*;
use leptos::task::spawn_local;

use super::traffic::Traffic;
use crate::app::api;
use crate::app::components::prose;
use crate::app::focus::focus;
use crate::app::optional::OptionalSignal;
use crate::first_steps::Question;
use crate::load_form::subjects::SIZE_FOR;
use crate::load_form::{LoadForm, optional_rate};
use crate::request_rows::{self, RequestRow};

/// Returns the form. `problem` is the reason why the last requests were of no use.
pub fn form(traffic: Traffic, question: &Question, problem: Option<String>) -> AnyView {
    let problem = RwSignal::new(problem);
    let rows = RwSignal::new(Vec::new());
    fetch_rows(&question.handlers, traffic.last_choice(), rows, problem);

    let chosen = Memo::new(move |_| rows.with(|rows| request_rows::chosen(rows)));
    let unconfirmed = move || rows.with_untracked(|rows| request_rows::unconfirmed(rows));
    // A line is wrong for most of the time in which it is typed, so errors wait for a button.
    let is_checked = RwSignal::new(false);
    let checked_lines = move || {
        is_checked.set(true);
        let has_wrong_row =
            rows.with_untracked(|rows| rows.iter().any(|row| request_rows::error(row).is_some()));
        let lines = chosen.get_untracked();
        problem.set(lines.clone().err().filter(|_| !has_wrong_row));
        request_animation_frame(|| _ = focus(".request-form [aria-invalid=true]"));
        lines.ok()
    };
    let send = move |_| {
        if let Some(lines) = checked_lines() {
            traffic.send(lines, unconfirmed());
        }
    };
    let size_for = RwSignal::new(String::new());
    let size_error = Memo::new(move |_| optional_rate(&size_for.get()).err().filter(|_| is_checked.get()));
    let submit = move |event: leptos::ev::SubmitEvent| {
        event.prevent_default();
        if let (Some(lines), Ok(rate)) = (checked_lines(), optional_rate(&size_for.get_untracked())) {
            traffic.measure(lines, unconfirmed(), rate);
        }
    };
    let has_calls = move || {
        chosen.with(|chosen| {
            chosen
                .iter()
                .flatten()
                .any(|line| !matches!(line, RequestLine::Get(_)))
        })
    };

    let scenario = move || chosen.with(|chosen| chosen.as_deref().ok().map(scenario_for));
    let file = move || scenario().map(|text| format!("data:application/toml,{}", encode(&text)));
    let load_form: RwSignal<LoadForm> = expect_context();
    let asked = question.clone();
    let edit = move |_| {
        load_form.set(LoadForm::for_question(
            &asked,
            scenario().unwrap_or_default(),
            size_for.get(),
        ))
    };

    let count = Memo::new(move |_| rows.with(Vec::len));
    let is_loading = move || count.get() == 0;
    view! {
        <form class="request-form" on:submit=submit>
            <h2>{format!("Compare {} with these requests", question.subject)}</h2>
            {move || problem.get().map(|text| view! { <p class="small bad traffic-error" role="alert">{prose::with_code(&text)}</p> })}
            <p class="small soft">"Each line is GET /path, POST /path JSON, or a handler with its function and JSON."</p>
            <ul>{move || (0..count.get()).map(|index| row(rows, index, problem, is_checked)).collect_view()}</ul>
            <p class="small warn" data-changes-data="" hidden=move || !has_calls()>"These are sent many times, which may change data."</p>
            <label class="small request-size">
                <span>{SIZE_FOR.label}</span>
                <input name=SIZE_FOR.name inputmode="decimal" autocomplete="off" placeholder="optional"
                    aria-invalid=move || size_error.is_some().to_string() on:input=move |event| size_for.set(event_target_value(&event)) />
                {field_error(size_error)}
            </label>
            <p class="small soft">{question.course()}</p>
            <p class="buttons">
                <button class="btn small go" type="submit" data-action="measure" disabled=is_loading>
                    {move || if has_calls() { "Call and measure" } else { "Measure" }}
                </button>
                <button class="btn small" type="button" data-action="send-chosen" disabled=is_loading on:click=send>"Only send traffic"</button>
                <a class="btn small" data-action="edit-scenario" href="/load" hidden=move || chosen.with(Result::is_err) on:click=edit>"Edit as a scenario"</a>
                <a class="btn small" data-action="save-scenario" href=file download=SCENARIO_FILE hidden=move || chosen.with(Result::is_err)>"Save as a scenario"</a>
                {traffic.close_button()}
            </p>
        </form>
    }
    .into_any()
}

fn field_error(error: Memo<Option<String>>) -> AnyView {
    let shown = move || {
        error.map(|text| view! { " " <span class="bad" role="alert">{prose::with_code(text)}</span> })
    };
    shown.into_any()
}

fn fetch_rows(
    handlers: &[HandlerName],
    last: Vec<RequestLine>,
    rows: RwSignal<Vec<RequestRow>>,
    problem: RwSignal<Option<String>>,
) {
    let endpoint = endpoints::PROPOSALS.query(&ProposalsQuery::of(handlers));
    spawn_local(async move {
        let proposals = api::fetch(&endpoint)
            .await
            .map(|page| page.items)
            .unwrap_or_else(|refusal| {
                let _ = problem.try_set(Some(api::problem_text(refusal)));
                Vec::new()
            });
        // The form may have been closed.
        let _ = rows.try_set(request_rows::rows(&last, &proposals));
        request_animation_frame(|| _ = focus(".request-form [name=request]"));
    });
}

fn row(
    rows: RwSignal<Vec<RequestRow>>,
    index: usize,
    problem: RwSignal<Option<String>>,
    is_checked: RwSignal<bool>,
) -> AnyView {
    let RequestRow { text, note, .. } = rows.with_untracked(|rows| rows[index].clone());
    let toggle =
        move |event| rows.update(|rows| request_rows::toggle(&mut rows[index], event_target_checked(&event)));
    // The note and the problem were about the former text.
    let note = RwSignal::new(note);
    let edit = move |event| {
        note.set(String::new());
        problem.set(None);
        rows.update(|rows| request_rows::edit(rows, index, event_target_value(&event)));
    };

    let error = Memo::new(move |_| {
        rows.with(|rows| request_rows::error(rows.get(index)?))
            .filter(|_| is_checked.get())
    });

    let number = index + 1;
    view! {
        <li>
            <input type="checkbox" aria-label=format!("Send request {number}") prop:checked=move || rows.with(|rows| rows[index].is_chosen) on:change=toggle />
            <input name="request" aria-label=format!("Request {number}") autocomplete="off" autocapitalize="none" spellcheck="false"
                placeholder="another request" aria-invalid=move || error.is_some().to_string() prop:value=text on:input=edit />
            <span class="small soft">{note}{field_error(error)}</span>
        </li>
    }
    .into_any()
}
