//! The sections of queues, topics and schedules: name, parser and range of each key.

use std::collections::BTreeSet;
use std::time::Duration;

use cleave_storage::queue::{
    ConsumerSettings, Destination, EngineAddress, QUEUES_MAX, Schedule, parse_cron, parse_time_zone,
};
use common::toml_document::values::{InvalidValue, boolean, choice, integer, secret, text};
use common::toml_document::{Located, Section};
use jiff::tz::TimeZone;
use messaging::{
    Durability, Growth, KEY_BYTES_MAX, QueueOptions, ReplayFrom, Subscription, TIMEOUT_MAX, TRIES_MAX,
};
use protocol::QueueName;
use toml::de::DeValue;

use super::sections::{DAY, MILLISECOND, MINUTE, YEAR, add_handler_ref, handler_name};
use super::{Config, quantity};

/// Number of concurrent attempts of a queue or of an order key.
const CONCURRENCY: std::ops::RangeInclusive<u32> = 1..=256;
/// Maximum number of messages of a queue or topic.
const MESSAGES: std::ops::RangeInclusive<u64> = 1..=1_000_000_000;
/// Time that a dedupe key of a schedule is remembered. A message that was missed is sent for up to a day, and machines
/// with the same schedule must not send it twice.
const SCHEDULE_DEDUPE_WINDOW: Duration = Duration::from_secs(25 * 3_600);

/// Reads the settings of queues, topics and schedules.
pub(super) fn read(root: &mut Section<'_, '_>, config: &mut Config) {
    let mut own_windows = BTreeSet::new();
    if let Some(mut section) = root.section("queue") {
        defaults(&mut section, config);
        for (name, mut queue) in section.other_sections() {
            read_queue(&name, &mut queue, config, &mut own_windows);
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
        no_queue(text(quantity::duration(Duration::ZERO..=YEAR))),
    );
    section.set(
        "max_messages",
        &mut default.messages_max,
        no_queue(integer(MESSAGES)),
    );
    let address = secret(no_queue(text(EngineAddress::parse)));
    section.set("engine", &mut settings.engine, address);
    let levels =
        [Durability::Disk, Durability::Process, Durability::Memory].map(|level| (level.as_str(), level));
    section.set("durability", &mut settings.durability, no_queue(choice(&levels)));
}

/// Returns a reader that refuses a table, because the key cannot be the name of a queue.
fn no_queue<'i, T>(
    read: impl Fn(&DeValue<'i>) -> Result<T, InvalidValue>,
) -> impl Fn(&DeValue<'i>) -> Result<T, InvalidValue> {
    move |value| {
        if value.is_table() {
            Err(InvalidValue::from(
                "this is a setting of all queues, so a queue with this name cannot have settings; choose \
             another name"
                    .to_owned(),
            ))
        } else {
            read(value)
        }
    }
}

fn read_queue(
    name: &Located<String>,
    section: &mut Section<'_, '_>,
    config: &mut Config,
    own_windows: &mut BTreeSet<QueueName>,
) {
    let mut consumer = ConsumerSettings::default();
    let handler = section.find("handler", text(handler_name));
    let subscription = subscription(section);
    let mut options = queue_options(section, &config.queue.options.default);
    if let Some(concurrency) = section.find("concurrency", integer(CONCURRENCY)) {
        consumer.concurrency = Some(concurrency.value);
    }
    if let Some(engine) = section.find("engine", secret(text(EngineAddress::parse))) {
        consumer.engine = Some(engine.value);
    }
    section.set("consume", &mut consumer.consume, boolean);
    section.set("transaction", &mut consumer.transaction, boolean);
    report_unquoted_names(name, section);
    section.report_unknown_keys();
    let queue = match QueueName::parse(&name.value) {
        Ok(queue) => queue,
        Err(error) => return section.report_at(name, error.to_string()),
    };
    if let Some(handler) = handler {
        add_handler_ref(config, &handler, handler.value.clone());
        consumer.handler = Some(handler.value);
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
    let topic = section.find("topic", text(queue_name));
    let starts = [("earliest", ReplayFrom::Earliest), ("latest", ReplayFrom::Latest)];
    let start = section.find("start", choice(&starts));
    if let Some(start) = &start
        && !section.has("topic")
    {
        let reason = "has an effect only with `topic`; add that or remove the key";
        section.report_at(start, reason.to_owned());
    }
    Some(Subscription {
        topic: topic?.value,
        start: start.map_or(ReplayFrom::Latest, |start| start.value),
    })
}

/// Reads the settings of a queue that its engine enforces.
fn queue_options(section: &mut Section<'_, '_>, default: &QueueOptions) -> QueueOptions {
    let mut options = default.clone();
    section.set("tries", &mut options.tries, integer(1..=TRIES_MAX));
    section.set(
        "backoff",
        &mut options.backoff.first,
        text(quantity::duration(Duration::ZERO..=DAY)),
    );
    let growths = [("exponential", Growth::Exponential), ("fixed", Growth::Fixed)];
    section.set("backoff_growth", &mut options.backoff.growth, choice(&growths));
    section.set(
        "timeout",
        &mut options.timeout,
        text(quantity::duration(MILLISECOND..=TIMEOUT_MAX)),
    );
    let rate = section.find("rate", text(quantity::rate));
    options.rate = rate.map(|rate| rate.value);
    section.set(
        "key_concurrency",
        &mut options.key_concurrency,
        integer(CONCURRENCY),
    );
    let key_rate = section.find("key_rate", text(quantity::rate));
    options.key_rate = key_rate.map(|rate| rate.value);
    section.set("max_messages", &mut options.messages_max, integer(MESSAGES));
    section.set(
        "dedupe_window",
        &mut options.dedupe_window,
        text(quantity::duration(Duration::ZERO..=YEAR)),
    );
    section.set(
        "keep_done",
        &mut options.keep_done,
        text(quantity::duration(Duration::ZERO..=YEAR)),
    );
    options
}

fn topics(root: &mut Section<'_, '_>, config: &mut Config) {
    for (name, mut section) in root.sections("topic") {
        let topic = QueueName::parse(&name.value);
        // The topic exists already if a queue subscribes to it.
        let known = topic
            .as_ref()
            .ok()
            .and_then(|topic| config.queue.options.topics.get(topic));
        let mut options = known.cloned().unwrap_or_default();
        section.set(
            "retention",
            &mut options.retention,
            text(quantity::duration(MINUTE..=YEAR)),
        );
        section.set("max_messages", &mut options.messages_max, integer(MESSAGES));
        report_unquoted_names(&name, &mut section);
        section.report_unknown_keys();
        match topic {
            Ok(topic) => _ = config.queue.options.topics.insert(topic, options),
            Err(error) => section.report_at(&name, error.to_string()),
        }
    }
}

fn schedules(root: &mut Section<'_, '_>, config: &mut Config, own_windows: &BTreeSet<QueueName>) {
    for (name, mut section) in root.sections("schedule") {
        let destination = destination(&name, &mut section, config);
        let cron = section.find("cron", text(parse_cron));
        if !section.has("cron") {
            let reason = "needs `cron`, such as `cron = \"30 9 * * MON-FRI\"`";
            section.report_at(&name, reason.to_owned());
        }
        let mut time_zone = TimeZone::UTC;
        section.set("timezone", &mut time_zone, text(parse_time_zone));
        let mut body = String::new();
        section.set("body", &mut body, text(|body: &str| Ok(body.to_owned())));
        let order_key = section.find("order_key", text(order_key));
        let mut priority = 0;
        section.set("priority", &mut priority, integer(i32::MIN..=i32::MAX));
        report_unquoted_names(&name, &mut section);
        section.report_unknown_keys();
        let schedule_name = match QueueName::parse(&name.value) {
            Ok(name) => name,
            Err(error) => {
                section.report_at(&name, format!("not a name of a schedule; {}", error.rule));
                continue;
            }
        };
        let (Some(destination), Some(cron)) = (destination, cron) else {
            continue;
        };
        extend_dedupe_window(config, &destination, own_windows);
        config.queue.schedules.push(Schedule {
            name: schedule_name,
            destination,
            cron: cron.value,
            time_zone,
            body,
            order_key: order_key.map(|key| key.value),
            priority,
        });
    }
}

/// Reads the queue or topic of a schedule, and reports a missing or unknown one.
fn destination(
    name: &Located<String>,
    section: &mut Section<'_, '_>,
    config: &Config,
) -> Option<Destination> {
    let queue = section.find("queue", text(queue_name));
    let topic = section.find("topic", text(queue_name));
    if section.has("queue") == section.has("topic") {
        section.report_at(name, "needs either `queue` or `topic`, and not both".to_owned());
        return None;
    }
    let Some(topic) = topic else {
        return queue.map(|queue| Destination::Queue(queue.value));
    };
    if !config.queue.options.topics.contains_key(&topic.value) {
        let reason = format!(
            "there is no such topic; add `[topic.{0}]` or a queue with `topic = \"{0}\"`",
            topic.value
        );
        section.report_at(&topic, reason);
    }
    Some(Destination::Topic(topic.value))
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

/// Reports `[queue.a.b]`, which is the key `b` of the queue `a`.
fn report_unquoted_names(name: &Located<String>, section: &mut Section<'_, '_>) {
    for (nested, _) in section.other_sections() {
        let reason = format!(
            "a name with dots needs quotes: write \"{}.{}\"",
            name.value, nested.value
        );
        section.report_at(&nested, reason);
    }
}

pub(super) fn queue_name(name: &str) -> Result<QueueName, String> {
    QueueName::parse(name).map_err(|error| error.to_string())
}

fn order_key(key: &str) -> Result<String, String> {
    match key.len() {
        1..=KEY_BYTES_MAX => Ok(key.to_owned()),
        _ => Err(format!("write 1 to {KEY_BYTES_MAX} bytes")),
    }
}

#[cfg(test)]
mod tests;
