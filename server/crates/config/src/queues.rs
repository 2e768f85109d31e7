//! The sections of queues, topics and schedules: name, parser and range of each key.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use cleave_broker::queue::{
    ConsumerSettings, Destination, EngineAddress, QUEUES_MAX, Schedule, parse_cron, parse_time_zone,
};
use cleave_common::toml_document::Section;
use cleave_common::toml_document::values::{Reader, boolean, choice, integer, string, text};
use cleave_protocol::{InvalidInput, QueueName, invalid};
use cleave_queue_engines::{
    Durability, Growth, KEY_BYTES_MAX, QueueOptions, ReplayFrom, Subscription, TIMEOUT_MAX, TRIES_MAX,
};
use jiff::tz::TimeZone;

use super::Config;
use super::quantity::{duration, rate};
use super::sections::{DAY, MILLISECOND, MINUTE, YEAR, handler_name, refuse_without};

/// Number of concurrent attempts of a queue or of an order key.
const CONCURRENCY: RangeInclusive<u32> = 1..=256;
/// Maximum number of messages of a queue or topic.
const MESSAGES: RangeInclusive<u64> = 1..=1_000_000_000;
/// Time that a dedupe key of a schedule is remembered. A message that was missed is sent for up to a day, and machines
/// with the same schedule must not send it twice.
const SCHEDULE_DEDUPE_WINDOW: Duration = Duration::from_secs(25 * 3_600);

/// Reads the settings of queues, topics and schedules.
pub(super) fn read(root: &mut Section<'_, '_>, config: &mut Config) {
    let mut own_windows = BTreeSet::new();
    if let Some(mut section) = root.section("queue") {
        defaults(&mut section, config);
        for (name, mut queue) in section.other_sections() {
            read_queue(name, &mut queue, config, &mut own_windows);
        }
        section.report_unknown_keys_with("; the settings of one queue belong in `[queue.NAME]`");
    }
    topics(root, config);
    schedules(root, config, &own_windows);
    let count = config.queue.options.queues.len();
    if count > QUEUES_MAX {
        root.report(format!(
            "{count} queues have settings or a schedule, and the maximum is {QUEUES_MAX}; remove some"
        ));
    }
}

/// Reads the keys of `[queue]`, which apply to all queues.
fn defaults(section: &mut Section<'_, '_>, config: &mut Config) {
    let settings = &mut config.queue;
    let default = &mut settings.options.default;
    section.set(
        "concurrency",
        &mut settings.concurrency,
        no_queue(integer(CONCURRENCY)),
    );
    section.set(
        "keep_done",
        &mut default.keep_done,
        no_queue(duration(Duration::ZERO..=YEAR)),
    );
    section.set(
        "max_messages",
        &mut default.messages_max,
        no_queue(integer(MESSAGES)),
    );
    section.mark_secret("engine");
    let address = no_queue(text(EngineAddress::parse));
    section.set("engine", &mut settings.engine, address);
    let levels =
        [Durability::Disk, Durability::Process, Durability::Memory].map(|level| (level.as_str(), level));
    section.set("durability", &mut settings.durability, no_queue(choice(&levels)));
}

/// Returns a reader that refuses a table, because the key cannot be the name of a queue.
fn no_queue<T>(read: impl Reader<T>) -> impl Reader<T> {
    move |value| {
        if value.is_table() {
            let reason = "this is a setting of all queues, so a queue with this name cannot have settings; choose \
                          another name";
            return Err(reason.into());
        }
        read(value)
    }
}

fn read_queue(
    name: &str,
    section: &mut Section<'_, '_>,
    config: &mut Config,
    own_windows: &mut BTreeSet<QueueName>,
) {
    let mut consumer = ConsumerSettings::default();
    let handler = section.find("handler", text(handler_name));
    let subscription = subscription(section);
    let mut options = queue_options(section, &config.queue.options.default);
    consumer.concurrency = section.get("concurrency", integer(CONCURRENCY));
    section.mark_secret("engine");
    consumer.engine = section.get("engine", text(EngineAddress::parse));
    section.set("consume", &mut consumer.consume, boolean);
    section.set("transaction", &mut consumer.transaction, boolean);
    report_other_keys(name, section);
    let Some(queue) = section.check(QueueName::parse(name)) else {
        return;
    };
    if let Some(handler) = handler {
        consumer.handler = Some(handler.value.clone());
        config.handler_refs.push(handler);
    }
    if let Some(subscription) = &subscription {
        let topics = &mut config.queue.options.topics;
        topics.entry(subscription.topic.clone()).or_default();
    }
    options.subscription = subscription;
    if section.has("dedupe_window") {
        own_windows.insert(queue.clone());
    }
    config.queue.options.queues.insert(queue.clone(), options);
    config.queue.consumers.insert(queue, consumer);
}

fn subscription(section: &mut Section<'_, '_>) -> Option<Subscription> {
    let topic = section.get("topic", text(QueueName::parse));
    let starts = [("earliest", ReplayFrom::Earliest), ("latest", ReplayFrom::Latest)];
    let start = section
        .get("start", choice(&starts))
        .unwrap_or(ReplayFrom::Latest);
    refuse_without(section, "start", "topic");
    Some(Subscription { topic: topic?, start })
}

/// Reads the settings of a queue that its engine enforces.
fn queue_options(section: &mut Section<'_, '_>, default: &QueueOptions) -> QueueOptions {
    let mut options = default.clone();
    section.set("tries", &mut options.tries, integer(1..=TRIES_MAX));
    section.set(
        "backoff",
        &mut options.backoff.first,
        duration(Duration::ZERO..=DAY),
    );
    let growths = [("exponential", Growth::Exponential), ("fixed", Growth::Fixed)];
    section.set("backoff_growth", &mut options.backoff.growth, choice(&growths));
    section.set(
        "timeout",
        &mut options.timeout,
        duration(MILLISECOND..=TIMEOUT_MAX),
    );
    options.rate = section.get("rate", text(rate));
    section.set(
        "key_concurrency",
        &mut options.key_concurrency,
        integer(CONCURRENCY),
    );
    options.key_rate = section.get("key_rate", text(rate));
    section.set("max_messages", &mut options.messages_max, integer(MESSAGES));
    section.set(
        "dedupe_window",
        &mut options.dedupe_window,
        duration(Duration::ZERO..=YEAR),
    );
    section.set(
        "keep_done",
        &mut options.keep_done,
        duration(Duration::ZERO..=YEAR),
    );
    options
}

fn topics(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("topic") {
        let topic = QueueName::parse(name);
        // The topic exists already if a queue subscribes to it.
        let known = topic
            .as_ref()
            .ok()
            .and_then(|topic| config.queue.options.topics.get(topic));
        let mut options = known.cloned().unwrap_or_default();
        section.set("retention", &mut options.retention, duration(MINUTE..=YEAR));
        section.set("max_messages", &mut options.messages_max, integer(MESSAGES));
        report_other_keys(name, &mut section);
        if let Some(topic) = section.check(topic) {
            config.queue.options.topics.insert(topic, options);
        }
    }
}

fn schedules(root: &mut Section<'_, '_>, config: &mut Config, own_windows: &BTreeSet<QueueName>) {
    for (name, mut section) in root.sections("schedule") {
        let destination = destination(&mut section, config);
        let cron = section.get("cron", text(parse_cron));
        if !section.has("cron") {
            section.report("needs `cron`, such as `cron = \"30 9 * * MON-FRI\"`");
        }
        let time_zone = section
            .get("timezone", text(parse_time_zone))
            .unwrap_or(TimeZone::UTC);
        let body = section.get("body", string).unwrap_or_default();
        let order_key = section.get("order_key", text(order_key));
        let priority = section.get("priority", integer(i32::MIN..=i32::MAX)).unwrap_or(0);
        report_other_keys(name, &mut section);
        let name =
            QueueName::parse(name).map_err(|error| format!("not a name of a schedule; {}", error.rule));
        if let (Some(name), Some(destination), Some(cron)) = (section.check(name), destination, cron) {
            extend_dedupe_window(config, &destination, own_windows);
            config.queue.schedules.push(Schedule {
                name,
                destination,
                cron,
                time_zone,
                body,
                order_key,
                priority,
            });
        }
    }
}

/// Reads the queue or topic of a schedule, and reports a missing or unknown one.
fn destination(section: &mut Section<'_, '_>, config: &Config) -> Option<Destination> {
    let queue = section.get("queue", text(QueueName::parse));
    let topic = section.get("topic", text(QueueName::parse));
    if section.has("queue") == section.has("topic") {
        section.report("needs either `queue` or `topic`, and not both");
        return None;
    }
    let Some(topic) = topic else {
        return queue.map(Destination::Queue);
    };
    if !config.queue.options.topics.contains_key(&topic) {
        let reason =
            format!("there is no such topic; add `[topic.{topic}]` or a queue with `topic = \"{topic}\"`");
        section.refuse("topic", reason);
    }
    Some(Destination::Topic(topic))
}

/// Makes the destination of a schedule remember dedupe keys for long enough, unless the queue has a window of its own.
fn extend_dedupe_window(config: &mut Config, destination: &Destination, own_windows: &BTreeSet<QueueName>) {
    let options = &mut config.queue.options;
    match destination {
        Destination::Queue(queue) if own_windows.contains(queue) => {}
        Destination::Queue(queue) => {
            let default = &options.default;
            let settings = options.queues.entry(queue.clone());
            settings.or_insert_with(|| default.clone()).dedupe_window = SCHEDULE_DEDUPE_WINDOW;
        }
        Destination::Topic(topic) => {
            let settings = options.topics.entry(topic.clone()).or_default();
            settings.dedupe_window = SCHEDULE_DEDUPE_WINDOW;
        }
    }
}

/// Reports unknown keys, and `[queue.a.b]`, which is the key `b` of the queue `a`.
fn report_other_keys(name: &str, section: &mut Section<'_, '_>) {
    for (key, nested) in section.other_sections() {
        nested.report(format!("a name with dots needs quotes: write \"{name}.{key}\""));
    }
    section.report_unknown_keys();
}

fn order_key(key: &str) -> Result<String, InvalidInput> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(key.to_owned()),
        _ => Err(invalid!("write 1 to {KEY_BYTES_MAX} bytes")),
    }
}

#[cfg(test)]
mod tests;
