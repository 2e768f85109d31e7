//! Charts of the last hour: messages, waits for a consumer, and durations of attempts.

use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{QueueDetail, QueueMinute};
use leptos::prelude::*;

use crate::app::components::activity::chart;
use crate::app::components::prose;
use crate::app::live::{FetchState, fetch_into, fetch_repeatedly};
use crate::format;
use crate::queues::last_hour;

const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Name of a chart, its figure and its CSS class.
type Chart = (&'static str, fn(&QueueMinute) -> u64, &'static str);

/// Numbers of events per minute.
const COUNTS: [Chart; 4] = [
    ("enqueued", |minute| minute.enqueued, ""),
    ("done", |minute| minute.done, ""),
    (
        "failed or refused",
        |minute| minute.failed_attempts + minute.refused_attempts,
        "bad",
    ),
    ("dead", |minute| minute.dead, "bad"),
];
/// Durations in ms.
const DURATIONS: [Chart; 4] = [
    ("wait, median", |minute| minute.wait_p50_ms, ""),
    ("wait, longest", |minute| minute.wait_max_ms, ""),
    ("attempt, median", |minute| minute.run_p50_ms, ""),
    ("attempt, longest", |minute| minute.run_max_ms, ""),
];

pub fn card(name: &QueueName) -> AnyView {
    let detail: RwSignal<FetchState<QueueDetail>> = RwSignal::new(FetchState::Loading);
    let path = StoredValue::new(endpoints::QUEUE.at(name));
    let read = move || {
        let Some(path) = path.try_get_value() else { return };
        fetch_into(detail, path);
    };
    fetch_repeatedly(read, REFRESH_INTERVAL);
    // Without data, the charts are flat and already have their size.
    let charts = move || {
        detail.with(|detail| {
            let history = detail
                .ready()
                .map(|detail| detail.history.as_slice())
                .unwrap_or_default();
            let counts = COUNTS
                .map(|(name, figure, class)| chart(name, &last_hour(history, figure), class, per_minute));
            let durations = DURATIONS
                .map(|(name, figure, class)| chart(name, &last_hour(history, figure), class, milliseconds));
            view! { {counts}{durations} }
        })
    };
    let error = move || {
        detail.with(|detail| match detail {
            FetchState::Failed(problem) => Some(problem.detail.clone()),
            _ => None,
        })
    };
    view! {
        <section class="card" aria-label="Last hour">
            <div class="card-head"><h2>"Last hour"</h2><span class="small bad" role="status">{prose::changing(error)}</span></div>
            <div class="activity-charts queue-charts">{charts}</div>
        </section>
    }
    .into_any()
}

fn per_minute(count: f64) -> String {
    format!("{}/min", format::count(count as u64))
}

fn milliseconds(ms: f64) -> String {
    format::duration((ms * 1e6) as u64)
}
