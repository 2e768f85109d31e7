//! Charts of the last hour, or of the time since the start: messages, waits for a consumer, and durations of attempts.

use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{QueueDetail, QueueMinute};
use leptos::prelude::*;

use crate::app::components::activity::{Caption, captioned_chart};
use crate::app::components::prose;
use crate::app::live::{FetchState, fetch_into, fetch_repeatedly};
use crate::queues::history::{Measure, caption, heading};

const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Name of a chart, its figure, the meaning of that, and its CSS class.
type Chart = (&'static str, fn(&QueueMinute) -> u64, Measure, &'static str);

const CHARTS: [Chart; 8] = [
    ("enqueued", |minute| minute.enqueued, Measure::Count, ""),
    ("done", |minute| minute.done, Measure::Count, ""),
    (
        "unsuccessful",
        |minute| minute.failed_attempts + minute.refused_attempts + minute.stopped_attempts,
        Measure::Count,
        "bad",
    ),
    ("dead", |minute| minute.dead, Measure::Count, "bad"),
    (
        "finished wait, median",
        |minute| minute.wait_p50_ms,
        Measure::MedianMs,
        "",
    ),
    (
        "finished wait, longest",
        |minute| minute.wait_max_ms,
        Measure::LongestMs,
        "",
    ),
    (
        "attempt, median",
        |minute| minute.run_p50_ms,
        Measure::MedianMs,
        "",
    ),
    (
        "attempt, longest",
        |minute| minute.run_max_ms,
        Measure::LongestMs,
        "",
    ),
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
    let charts = move || detail.with(|detail| CHARTS.map(|of| chart(of, history(detail))));
    let title = move || detail.with(|detail| heading(history(detail)));
    let error = move || {
        detail.with(|detail| match detail {
            FetchState::Failed(problem) => Some(problem.detail.clone()),
            _ => None,
        })
    };
    view! {
        <section class="card" aria-label="History">
            <div class="card-head"><h2>{title}</h2><span class="small bad" role="status">{prose::changing(error)}</span></div>
            <div class="activity-charts queue-charts">{charts}</div>
        </section>
    }
    .into_any()
}

fn history(detail: &FetchState<QueueDetail>) -> &[QueueMinute] {
    detail
        .ready()
        .map(|detail| detail.history.as_slice())
        .unwrap_or_default()
}

fn chart((name, figure, measure, class): Chart, history: &[QueueMinute]) -> AnyView {
    let values: Vec<u64> = history.iter().map(figure).collect();
    let (figure, remark) = caption(measure, &values);
    let label = format!("{name}: {figure} {}", remark.as_deref().unwrap_or_default());
    let is_faint = values.iter().all(|value| *value == 0);
    let caption = Caption {
        name,
        label,
        figure,
        is_faint,
        remark,
    };

    let values: Vec<f64> = values.into_iter().map(|value| value as f64).collect();
    captioned_chart(caption, &values, class)
}
