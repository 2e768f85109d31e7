//! Metrics of queues and their engines. A number that is unknown has no sample, because 0 would end alerts.

use std::collections::BTreeMap;

use cleave_storage::queue::{QueueListing, QueueTotals, WAIT_BOUNDS_MS};
use messaging::EngineKind;
use protocol::QueueName;
use protocol::api::queues::Queue;

use super::openmetrics::{MetricKind, MetricsWriter};
use crate::state::AppState;

pub(super) async fn write(text: &mut MetricsWriter, shared: &AppState) {
    let queues = &shared.context.queues;
    let (listing, outbox) = tokio::join!(queues.sample(), queues.sample_outbox());
    write_engines(text, &listing);
    let help = "Messages of successful attempts that other engines have not accepted yet.";
    text.family("cleave_queue_outbox_messages", MetricKind::Gauge, "", help);
    if let Some(length) = outbox {
        text.sample("", &[], length as f64);
    }
    let counted: Vec<_> = listing.queues.iter().filter(|queue| !queue.uncounted).collect();
    write_counts(text, &counted);
    let names = listing.queues.iter().map(|queue| &queue.name);
    let totals: Vec<_> = names.map(|name| (name, queues.totals(name))).collect();
    write_totals(text, &totals);
}

fn write_engines(text: &mut MetricsWriter, listing: &QueueListing) {
    let help = "1 if the engine answers and can store messages, otherwise 0.";
    text.family("cleave_queue_engine_up", MetricKind::Gauge, "", help);
    // URLs that differ only in their user or their parameters have the same address, and a series must be unique.
    let mut engines = BTreeMap::new();
    for (kind, engine) in &listing.engines {
        let kind = match kind {
            EngineKind::Sqlite => "sqlite",
            EngineKind::Redis => "redis",
            EngineKind::Postgres => "postgres",
            EngineKind::Nats => "nats",
        };
        *engines.entry((kind, &engine.address)).or_insert(true) &= engine.problem.is_none();
    }
    for ((kind, address), is_up) in engines {
        let labels = [("engine", kind), ("address", address.as_str())];
        text.sample("", &labels, f64::from(u8::from(is_up)));
    }
}

/// Writes what the engines have answered.
fn write_counts(text: &mut MetricsWriter, queues: &[&Queue]) {
    text.family(
        "cleave_queue_messages",
        MetricKind::Gauge,
        "",
        "Messages in a queue, by state.",
    );
    for queue in queues {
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
    for queue in queues {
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
    for queue in queues {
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
