//! Tests of the settings of queues, topics and schedules, and of their errors.

use cleave_protocol::HandlerName;
use cleave_queue_engines::RatePerSecond;

use super::*;

/// Returns the problems of a file as text, one per line.
fn problems(text: &str) -> String {
    let problems = Config::parse(text).expect_err("the file has problems");
    problems.iter().map(|problem| format!("{problem}\n")).collect()
}

fn name(text: &str) -> QueueName {
    QueueName::parse(text).unwrap()
}

#[test]
fn queue_settings_replace_defaults() {
    let text = r#"
[queue]
engine = "env:QUEUE_URL"
durability = "process"
concurrency = 8
keep_done = "1h"

[queue.newsletter]
handler = "mailer"
topic = "news"
start = "earliest"
tries = 9
backoff = "2s"
backoff_growth = "fixed"
rate = "30/min"
engine = "sqlite"
consume = false
transaction = false

[queue."checkout.email"]
concurrency = 2

[topic.letters]
retention = "1day"
"#;
    let config = Config::parse(text).unwrap();
    let settings = &config.queue;
    assert_eq!(settings.durability, Durability::Process);
    assert_eq!(
        ["newsletter", "checkout.email"].map(|queue| settings.concurrency(&name(queue))),
        [8, 2]
    );
    let options = settings.options(&name("newsletter"));
    assert_eq!(
        (options.tries, options.keep_done),
        (9, Duration::from_secs(3_600))
    );
    assert_eq!(options.backoff.growth, Growth::Fixed);
    assert_eq!(options.rate, Some(RatePerSecond(0.5)));
    let subscription = Subscription {
        topic: name("news"),
        start: ReplayFrom::Earliest,
    };
    assert_eq!(options.subscription, Some(subscription));
    let mailer = HandlerName::parse("mailer").unwrap();
    assert_eq!(settings.handler(&name("newsletter")), Some(&mailer));
    assert!(!settings.is_consumed(&name("newsletter")) && settings.is_consumed(&name("other")));
    assert!(!settings.uses_transactions(&name("newsletter")) && settings.uses_transactions(&name("other")));
    let topics = &settings.options.topics;
    assert_eq!(
        topics.keys().collect::<Vec<_>>(),
        [&name("letters"), &name("news")]
    );
    assert_eq!(topics[&name("letters")].retention, DAY);
}

#[test]
fn reports_problems_of_queues() {
    let text = r#"[queue]
engine = "redis//:hunter2@host"
durability = "safe"
concurency = 2

[queue.keep_done]
handler = "mailer"

[queue.checkout.email]
tries = 2

[queue.News]
rate = "often"
start = "latest"
engin = "redis://:hunter2@host"

[queue.mail]
engine = "amqp://:hunter2@host"
"#;
    let problems = problems(text);
    assert!(!problems.contains("hunter2"), "{problems}");
    insta::assert_snapshot!(problems, @r#"
    line 2: `queue.engine`: not an engine; write `sqlite`, a URL with redis://, rediss://, postgres://, nats://, tls:// or zookeeper://, or `env:NAME` for a variable with the URL
    line 3: `queue.durability` = "safe": expected "disk" or "process" or "memory"
    line 4: `queue.concurency`: unknown key; known keys: `concurrency`, `keep_done`, `max_messages`, `engine`, `durability`; the settings of one queue belong in `[queue.NAME]`; did you mean `concurrency`?
    line 6: `queue.keep_done`: this is a setting of all queues, so a queue with this name cannot have settings; choose another name
    line 9: `queue.checkout.email`: a name with dots needs quotes: write "checkout.email"
    line 12: `queue.News`: `News` is not a queue name: use a to z, 0 to 9, `-` and `.`, starting with a letter, at most 127 characters
    line 13: `queue.News.rate` = "often": not a rate; write `100/s`, `30/min` or `10/h`
    line 14: `queue.News.start` = "latest": has an effect only with `topic`; add that or remove the key
    line 15: `queue.News.engin`: unknown key; known keys: `handler`, `topic`, `start`, `tries`, `backoff`, `backoff_growth`, `timeout`, `rate`, `key_concurrency`, `key_rate`, `max_messages`, `dedupe_window`, `keep_done`, `concurrency`, `engine`, `consume`, `transaction`; did you mean `engine`?
    line 18: `queue.mail.engine`: not an engine; write `sqlite`, a URL with redis://, rediss://, postgres://, nats://, tls:// or zookeeper://, or `env:NAME` for a variable with the URL
    "#);
}

#[test]
fn schedules_need_destination_and_times() {
    let text = r#"
[queue.reports]
handler = "reporter"

[queue.own]
dedupe_window = "1m"

[topic.news]

[schedule.daily]
queue = "reports"
cron = "30 9 * * MON-FRI"
timezone = "Europe/Berlin"
body = "go"
priority = -3

[schedule.weekly]
topic = "news"
cron = "0 0 * * SUN"

[schedule.own]
queue = "own"
cron = "0 0 * * SUN"
"#;
    let queue = Config::parse(text).unwrap().queue;
    let daily = &queue.schedules[0];
    assert_eq!(daily.destination, Destination::Queue(name("reports")));
    assert_eq!(
        (daily.body.as_str(), daily.priority, daily.time_zone.iana_name()),
        ("go", -3, Some("Europe/Berlin"))
    );
    assert_eq!(
        ["reports", "own"].map(|queue_name| queue.options(&name(queue_name)).dedupe_window),
        [SCHEDULE_DEDUPE_WINDOW, MINUTE]
    );
    assert_eq!(
        queue.options.topics[&name("news")].dedupe_window,
        SCHEDULE_DEDUPE_WINDOW
    );
    let faulty = r#"[schedule.a]
cron = "0 0 * *"
queue = "x"
topic = "y"
[schedule.b]
topic = "nobody"
timezone = "Berlin"
"#;
    insta::assert_snapshot!(problems(faulty), @r#"
    line 1: `schedule.a`: needs either `queue` or `topic`, and not both
    line 2: `schedule.a.cron` = "0 0 * *": write minute, hour, day, month and weekday, such as `30 9 * * MON-FRI`
    line 5: `schedule.b`: needs `cron`, such as `cron = "30 9 * * MON-FRI"`
    line 6: `schedule.b.topic` = "nobody": there is no such topic; add `[topic.nobody]` or a queue with `topic = "nobody"`
    line 7: `schedule.b.timezone` = "Berlin": not a time zone; write an IANA name, such as `Europe/Berlin` or `UTC`
    "#);
}

#[test]
fn unknown_handlers_of_queues_are_reported() {
    let config = Config::parse("[queue.news]\nhandler = \"maler\"\n").unwrap();
    let known = [HandlerName::parse("mailer").unwrap()].into();
    let folder = std::path::Path::new("handlers");
    let unknown = config.unknown_handlers(&config.placement, &known, &BTreeSet::new(), folder);
    assert_eq!(
        unknown[0].to_string(),
        "line 2: `queue.news.handler` = \"maler\": there is no handler `maler`; put `maler.wasm` into `handlers` or remove this \
         entry; did you mean `mailer`?"
    );
}

#[test]
fn number_of_queues_has_a_limit() {
    let file = |count| String::from_iter((0..count).map(|number| format!("[queue.q{number}]\n")));
    assert!(Config::parse(&file(QUEUES_MAX)).is_ok());
    assert!(problems(&file(QUEUES_MAX + 1)).contains("1001 queues have settings"));
}

#[test]
fn variables_with_secrets_are_known() {
    let text = r#"
queue = { engine = "env:ALL", mail = { engine = "env:ONE" } }
handler.mailer = { settings = { region = "env:REGION" }, secrets = { key = "env:KEY" } }
"#;
    assert_eq!(
        Config::parse(text).unwrap().secret_variables(),
        ["KEY", "ONE", "ALL"]
    );
}
