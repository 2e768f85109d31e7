//! Metrics of queues and their engines. A number that is unknown has no sample, because 0 would end alerts.

use std::collections::BTreeMap;

use cleave_broker::queue::{QueueListing, QueueTotals, Queues, WAIT_BOUNDS_MS};
use cleave_protocol::QueueName;
use cleave_queue_engines::EngineKind;

use super::openmetrics::MetricKind::{Counter, Gauge, Histogram};
use super::openmetrics::{Labels, MetricsWriter};

/// `outbox` is the result of [`Queues::sample_outbox`].
pub(super) fn write(text: &mut MetricsWriter, queues: &Queues, listing: &QueueListing, outbox: Option<u64>) {
    write_engines(text, listing);
    let help = "Messages of successful attempts that other engines have not accepted yet.";
    text.single("cleave_queue_outbox_messages", Gauge, help, outbox);
    let counted = listing.queues.iter().filter(|queue| !queue.uncounted);
    text.each(counted, |queue| queue_labels(&queue.name))
        .metric_by(
            "cleave_queue_messages",
            Gauge,
            "Messages in a queue, by state.",
            "state",
            |queue| {
                [
                    ("ready", queue.ready),
                    ("delayed", queue.delayed),
                    ("leased", queue.leased),
                    ("dead", queue.dead),
                ]
            },
        )
        .metric(
            "cleave_queue_oldest_seconds",
            Gauge,
            "Time for which the oldest ready message has been due.",
            |queue| queue.oldest_ready_ms as f64 / 1e3,
        )
        .metric(
            "cleave_queue_oldest_unfinished_seconds",
            Gauge,
            "Time since the oldest ready, delayed or leased message was sent.",
            |queue| queue.oldest_ms.unwrap_or_default() as f64 / 1e3,
        )
        .metric(
            "cleave_queue_paused",
            Gauge,
            "1 if the queue is paused, otherwise 0.",
            |queue| queue.paused,
        )
        .metric(
            "cleave_queue_lag",
            Gauge,
            "Messages of its topic that a queue has not received yet.",
            |queue| queue.topic.is_some().then_some(queue.lag),
        );
    let names = listing.queues.iter().map(|queue| &queue.name);
    let totals: Vec<_> = names.map(|name| (name, queues.totals(name))).collect();
    write_totals(text, &totals);
}

fn queue_labels(queue: &QueueName) -> Labels {
    vec![("queue", queue.to_string())]
}

fn write_engines(text: &mut MetricsWriter, listing: &QueueListing) {
    let help = "1 if the queue engine responds and can store messages, otherwise 0.";
    text.family("cleave_queue_engine_up", Gauge, help);
    // URLs that differ only in their user or their parameters have the same address, and a series must be unique.
    let mut engines = BTreeMap::new();
    for (kind, engine) in &listing.engines {
        let kind = match kind {
            EngineKind::Sqlite => "sqlite",
            EngineKind::Redis => "redis",
            EngineKind::Postgres => "postgres",
            EngineKind::Nats => "nats",
            EngineKind::ZooKeeper => "zookeeper",
        };
        *engines.entry((kind, &engine.address)).or_insert(true) &= engine.problem.is_none();
    }
    for ((kind, address), is_up) in engines {
        text.sample(&[("engine", kind), ("address", address)], is_up);
    }
}

/// Writes what this node counted since its start.
fn write_totals(text: &mut MetricsWriter, queues: &[(&QueueName, QueueTotals)]) {
    text.each(queues, |(queue, _)| queue_labels(queue))
        .metric(
            "cleave_queue_dead_letters",
            Counter,
            "Messages that died, because their last attempt failed.",
            |(_, totals)| totals.dead,
        )
        .metric(
            "cleave_queue_late_answers",
            Counter,
            "Acknowledgements of consumers that came after the end of their lease, and were ignored.",
            |(_, totals)| totals.late_answers,
        );
    let help = "Time that messages waited for a consumer after they were due.";
    text.family("cleave_queue_wait_seconds", Histogram, help);
    for (queue, totals) in queues {
        let labels = queue_labels(queue);
        let mut count = 0;
        for (bound_ms, waits) in WAIT_BOUNDS_MS.iter().zip(totals.waits) {
            count += waits;
            // The format for debugging always has a decimal point, as OpenMetrics prefers.
            let bound = format!("{:?}", *bound_ms as f64 / 1e3);
            text.bucket(&labels, &bound, count, None);
        }
        count += totals.waits[WAIT_BOUNDS_MS.len()];
        text.bucket(&labels, "+Inf", count, None);
        text.count_and_sum(&labels, count, totals.waited_ms as f64 / 1e3);
    }
}
