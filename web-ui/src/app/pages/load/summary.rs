//! Result of a stored run in a few lines: the headline, the warnings directly below it, and the answer for each
//! operation.

use leptos::prelude::*;
use leptos::task::spawn_local;
use protocol::api::endpoints;
use protocol::api::load_tests::{LoadSummary, LoadWarning, OperationAnswer};

use crate::app::api;
use crate::app::components::prose::with_code;
use crate::app::live::{FetchState, store_result};

/// Fetches the result and shows it.
pub fn of_run(run: u32) -> AnyView {
    let summary: RwSignal<FetchState<LoadSummary>> = RwSignal::new(FetchState::Loading);
    spawn_local(async move {
        store_result(summary, api::fetch(&endpoints::LOAD_RUN_SUMMARY.at(run)).await);
    });
    let shown = move || {
        summary.with(|summary| match summary {
            FetchState::Loading => view! { <p class="soft">"Reading the result …"</p> }.into_any(),
            FetchState::Failed(problem) => {
                view! { <p class="bad" role="alert">{with_code(&problem.detail)}</p> }.into_any()
            }
            FetchState::Ready(summary) => lines(summary),
        })
    };
    view! { <div class="load-summary">{shown}</div> }.into_any()
}

fn lines(summary: &LoadSummary) -> AnyView {
    let warning = |warning: &LoadWarning| {
        view! { <p class="small load-warning" data-warning=warning.kind.label()>{with_code(&warning.text)}</p> }
    };
    let answer = |answer: &OperationAnswer| {
        view! { <p class="small" data-answer=answer.operation.clone()>{with_code(&answer.text)}</p> }
    };
    let sentence = |text: &String| view! { <p class="small soft">{with_code(text)}</p> };
    view! {
        <p data-result=""><b>{with_code(&summary.title)}</b></p>
        {summary.warnings.iter().map(warning).collect_view()}
        {summary.answers.iter().map(answer).collect_view()}
        {summary.sentences.iter().map(sentence).collect_view()}
    }
    .into_any()
}
