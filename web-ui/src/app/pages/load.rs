//! Load page: starts load tests, shows their progress, and lists, shows and compares stored runs.

pub mod estimates;
mod form;
pub mod progress;
pub mod repetition;
pub mod report;
mod runs;

use leptos::prelude::*;

use self::progress::LoadStatus;
use crate::app::components::badges;
use crate::app::optional::OptionalSignal;
use crate::app::shell;

/// Returns the page, or the report of a stored run.
pub fn page(run: Option<u32>) -> AnyView {
    if let Some(run) = run {
        return report::page(run, None);
    }
    shell::set_title("Load");
    let status = LoadStatus::poll();
    let test = status.test;
    progress::open_report_at_end(test, |_| true);

    // The form shows why it was refused, so that test needs no card.
    let refused = RwSignal::new(None);
    let has_card = Memo::new(move |_| test.is_some_and(|test| refused.get() != Some(test.started_unix_ms)));
    view! {
        {badges::page_header(
            "Load",
            "Sends requests to the ingress of this Cleave from a process of its own, and reports latency, CPU time and errors.",
            (),
        )}
        <div class="load-page">
            {form::card(test, refused)}
            {move || has_card.get().then(|| progress::card(test))}
        </div>
        {report::of_last_test(test)}
        {runs::card(status)}
    }
    .into_any()
}
