//! What a running comparison has found so far: the added time of each placement, with its interval as a bar.

use cleave_protocol::api::load_tests::{LoadEstimate, LoadTestState};
use leptos::prelude::*;

use super::progress::CurrentTest;
use crate::app::optional::OptionalSignal;
use crate::format::plural;
use crate::interval_axis::IntervalAxis;

pub fn list(test: CurrentTest) -> AnyView {
    // Afterwards, only the report says what the run has found.
    let estimates = Memo::new(move |_| {
        test.and_then(|test| (test.state == LoadTestState::Running).then(|| test.estimates.clone()))
            .unwrap_or_default()
    });
    let axis = Memo::new(move |before: Option<&IntervalAxis>| {
        let intervals = estimates.get().into_iter().map(|estimate| estimate.interval_ns);
        intervals.fold(before.copied().unwrap_or_default(), IntervalAxis::including)
    });

    // A row stays while its estimate changes, so that its bar moves smoothly.
    let indexes = move || 0..estimates.with(Vec::len);
    let row_at = move |index: usize| {
        let estimate = Memo::new(move |_| estimates.with(|all| all.get(index).cloned().unwrap_or_default()));
        row(estimate, axis)
    };
    view! {
        <div class="load-estimates" hidden=move || estimates.with(Vec::is_empty)>
            <p class="small soft">"Added time so far, with its 95 % confidence interval:"</p>
            <For each=indexes key=|index| *index children=row_at />
        </div>
    }
    .into_any()
}

/// Says what was measured, and how often.
fn subject(estimate: &LoadEstimate) -> String {
    let pairs = plural(estimate.pairs, "pair", "pairs");
    match estimate.operation.as_str() {
        "" => pairs,
        operation => format!("“{operation}”, {pairs}"),
    }
}

fn row(estimate: Memo<LoadEstimate>, axis: Memo<IntervalAxis>) -> AnyView {
    let interval = move || estimate.with(|estimate| estimate.interval_ns);
    let from_left = move |ns: i64| format!("{:.1}%", axis.get().percent(ns));
    let from_right = move |ns: i64| format!("{:.1}%", 100.0 - axis.get().percent(ns));
    view! {
        <p class="small load-estimate" data-estimate="">
            <span class="load-side" translate="no">{move || estimate.get().placement}</span>
            <span class="interval" aria-hidden="true" title="The bar is the 95 % confidence interval. The line is no difference.">
                <i style:left=move || from_left(interval().0) style:right=move || from_right(interval().1)></i>
                <b style:left=move || from_left(0)></b>
            </span>
            <span>{move || estimate.with(LoadEstimate::added_time)}</span>
            <span class="soft load-operation">{move || estimate.with(subject)}</span>
        </p>
    }
    .into_any()
}
