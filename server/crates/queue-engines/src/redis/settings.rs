//! Settings of queues and topics as the scripts get them: JSON with durations in ms.

use std::time::Duration;

use cleave_common::backoff::JITTER;
use cleave_protocol::QueueName;
use serde::Serialize;

use super::keys;
use crate::transfer::ANSWER_BYTES_MAX;
use crate::{
    BACKOFF_MAX, PAGE_BODY_BYTES_MAX, QueueOptions, RatePerSecond, TRIES_MAX, TopicOptions, lease_expired,
};

/// Maximum number of done messages of a queue, whatever the retention time. While the memory is full, it is lower.
const DONE_MAX: u32 = 10_000;
/// Maximum number of unfinished messages that a queue receives ahead from its topic.
const AHEAD_MAX: u32 = 1_000;
/// Time after which a subscription ends that no machine has in its settings any more.
const ABANDONED: Duration = Duration::from_secs(30 * 24 * 3600);
/// Durations above this are as good as endless. Numbers of scripts are exact up to 2^53.
const MS_MAX: u64 = 1 << 50;

#[derive(Serialize)]
struct QueueSettings<'a> {
    queue: &'a str,
    channel: &'a str,
    queues_max: i64,
    number_min: i64,
    messages_max: u64,
    /// Larger bodies are stored apart from the others.
    page_bytes_max: usize,
    answer_bytes_max: usize,
    done_max: u32,
    keep_done_ms: u64,
    dedupe_ms: u64,
    /// Time between two attempts that the rate of the queue allows, 0 without a rate.
    interval: f64,
    /// The same for attempts with one order key.
    key_interval: f64,
    key_concurrency: u32,
    attempts_max: u32,
    backoff_max_ms: u64,
    jitter: f64,
    ahead_max: u32,
    expired_code: String,
    expired_text: String,
}

/// Returns the settings of a queue.
pub(super) fn of_queue(queue: &QueueName, options: &QueueOptions, channel: &str) -> String {
    let expired = lease_expired();
    to_json(&QueueSettings {
        queue: queue.as_str(),
        channel,
        queues_max: keys::QUEUES_MAX,
        number_min: keys::NUMBER_MIN,
        messages_max: options.messages_max,
        page_bytes_max: PAGE_BODY_BYTES_MAX,
        answer_bytes_max: ANSWER_BYTES_MAX,
        done_max: DONE_MAX,
        keep_done_ms: to_ms(options.keep_done),
        dedupe_ms: to_ms(options.dedupe_window),
        interval: interval_ms(options.rate),
        key_interval: interval_ms(options.key_rate),
        key_concurrency: options.key_concurrency.max(1),
        attempts_max: TRIES_MAX,
        backoff_max_ms: to_ms(BACKOFF_MAX),
        jitter: JITTER,
        ahead_max: AHEAD_MAX,
        expired_code: expired.code,
        expired_text: expired.message,
    })
}

#[derive(Serialize)]
struct TopicSettings<'a> {
    topic: &'a str,
    channel: &'a str,
    /// True if this machine has the topic in its settings.
    is_configured: bool,
    messages_max: u64,
    retention_ms: u64,
    dedupe_ms: u64,
    abandoned_ms: u64,
}

/// Returns the settings of a topic. `options` is `None` if this machine does not have it in its settings.
pub(super) fn of_topic(topic: &QueueName, options: Option<&TopicOptions>, channel: &str) -> String {
    let is_configured = options.is_some();
    let options = options.cloned().unwrap_or_default();
    to_json(&TopicSettings {
        topic: topic.as_str(),
        channel,
        is_configured,
        messages_max: options.messages_max,
        retention_ms: to_ms(options.retention),
        dedupe_ms: to_ms(options.dedupe_window),
        abandoned_ms: to_ms(ABANDONED),
    })
}

/// Converts a duration for scripts.
pub(super) fn to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).map_or(MS_MAX, |ms| ms.min(MS_MAX))
}

fn interval_ms(rate: Option<RatePerSecond>) -> f64 {
    rate.map_or(0.0, |rate| rate.interval().as_secs_f64() * 1_000.0)
}

pub(super) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("texts and finite numbers always serialize")
}
