//! Load page: starts load tests, shows their progress, and lists, shows and compares stored runs.

pub mod estimates;
mod form;
pub mod progress;
pub mod repetition;
pub mod report;
mod runs;

use leptos::prelude::*;

use crate::app::components::badges;
use crate::app::shell;

/// Returns the page, or the report of a stored run.
pub fn page(run: Option<u32>) -> AnyView {
    if let Some(run) = run {
        return report::page(run, None);
    }
    shell::set_title("Load");
    let test = progress::poll();
    progress::open_report_at_end(test);
    view! {
        {badges::page_header(
            "Load",
            "Sends requests to the ingress of this Cleave from a process of its own, and reports latency, CPU time and errors.",
            (),
        )}
        <div class="load-page">
            {form::card(test)}
            {progress::card(test)}
        </div>
        {report::of_last_test(test)}
        {runs::card(test)}
    }
    .into_any()
}
