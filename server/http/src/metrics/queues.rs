//! Metrics of queues.

use cleave_storage::queue::{QueueTotals, WAIT_BOUNDS_MS};
use protocol::QueueName;

use super::openmetrics::{MetricKind, MetricsWriter};
use crate::state::AppState;

/// Writes the metrics of all queues. Without any engine that answers, there are none: that must not hide other metrics.
pub(super) async fn write(text: &mut MetricsWriter, shared: &AppState) {
    let Ok(queues) = shared.context.queues.list().await else {
        return;
    };
    text.family(
        "cleave_queue_messages",
        MetricKind::Gauge,
        "",
        "Messages in a queue, by state.",
    );
    for queue in &queues {
        for (state, count) in [
            ("ready", queue.ready),
            ("delayed", queue.delayed),
            ("leased", queue.leased),
            ("dead", queue.dead),
        ] {
            text.sample(
                "",
                &[("queue", queue.name.as_str()), ("state", state)],
                count as f64,
            );
        }
    }
    let help = "Age of the oldest ready message.";
    text.family("cleave_queue_oldest_seconds", MetricKind::Gauge, "seconds", help);
    for queue in &queues {
        text.sample(
            "",
            &[("queue", queue.name.as_str())],
            queue.oldest_ready_ms as f64 / 1e3,
        );
    }
    text.family(
        "cleave_queue_paused",
        MetricKind::Gauge,
        "",
        "1 if the queue is paused, otherwise 0.",
    );
    for queue in &queues {
        text.sample(
            "",
            &[("queue", queue.name.as_str())],
            f64::from(u8::from(queue.paused)),
        );
    }
    text.family(
        "cleave_queue_lag",
        MetricKind::Gauge,
        "",
        "Messages of its topic that a queue has not received yet.",
    );
    for queue in queues.iter().filter(|queue| queue.topic.is_some()) {
        text.sample("", &[("queue", queue.name.as_str())], queue.lag as f64);
    }
    let names = queues.iter().map(|queue| &queue.name);
    let totals: Vec<_> = names
        .map(|name| (name, shared.context.queues.totals(name)))
        .collect();
    write_totals(text, &totals);
}

/// Writes what this node counted since its start.
fn write_totals(text: &mut MetricsWriter, queues: &[(&QueueName, QueueTotals)]) {
    let help = "Messages that died, because their last attempt failed.";
    text.family("cleave_queue_dead_letters", MetricKind::Counter, "", help);
    for (queue, totals) in queues {
        text.sample("_total", &[("queue", queue.as_str())], totals.dead as f64);
    }
    let help = "Answers of consumers that came after the end of their lease, and were ignored.";
    text.family("cleave_queue_late_answers", MetricKind::Counter, "", help);
    for (queue, totals) in queues {
        let labels = [("queue", queue.as_str())];
        text.sample("_total", &labels, totals.late_answers as f64);
    }
    let help = "Time that messages waited for a consumer after they were due.";
    text.family(
        "cleave_queue_wait_seconds",
        MetricKind::Histogram,
        "seconds",
        help,
    );
    for (queue, totals) in queues {
        let labels = [("queue", queue.to_string())];
        let mut count = 0;
        for (bound_ms, waits) in WAIT_BOUNDS_MS.iter().zip(totals.waits) {
            count += waits;
            // The format for debugging always has a decimal point, as OpenMetrics prefers.
            let bound = format!("{:?}", *bound_ms as f64 / 1e3);
            text.bucket(&labels, &bound, count, None);
        }
        count += totals.waits[WAIT_BOUNDS_MS.len()];
        text.bucket(&labels, "+Inf", count, None);
        text.sample_with_labels("_count", &labels, &[], count as f64);
        text.sample_with_labels("_sum", &labels, &[], totals.waited_ms as f64 / 1e3);
    }
}
