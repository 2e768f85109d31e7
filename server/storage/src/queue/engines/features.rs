//! Checks that the engines support all features that the configuration needs. Pure.

use messaging::{Guarantee, QueueOptions};
use protocol::QueueName;

use super::OpenError;
use crate::queue::schedule::{Destination, Schedule};
use crate::queue::settings::{QueueSettings, full_key, section};

/// Fails if a setting needs a feature that its engine lacks. `guarantee` returns the promise of the engine of a queue
/// or topic, or of the default engine.
pub(super) fn check<'g>(
    settings: &QueueSettings,
    guarantee: impl Fn(Option<&Destination>) -> &'g Guarantee,
) -> Result<(), OpenError> {
    let options = &settings.options;
    if keeps_done(&options.default) && !guarantee(None).features.done_messages {
        let key = "queue.keep_done".to_owned();
        return Err(unsupported(guarantee(None), key, "keeping done messages"));
    }
    for name in options.queues.keys() {
        check_options(settings, name, guarantee(Some(&Destination::Queue(name.clone()))))?;
    }
    for name in options.topics.keys() {
        let engine = guarantee(Some(&Destination::Topic(name.clone())));
        if !engine.features.topics {
            return Err(unsupported(engine, section("topic", name.as_str()), "topics"));
        }
    }
    for schedule in &settings.schedules {
        check_schedule(schedule, guarantee(Some(&schedule.destination)))?;
    }
    Ok(())
}

/// Fails if an engine lacks a feature that the settings of a queue or its schedules need.
pub(in crate::queue) fn check_queue(
    settings: &QueueSettings,
    queue: &QueueName,
    engine: &Guarantee,
) -> Result<(), OpenError> {
    check_options(settings, queue, engine)?;
    let destination = Destination::Queue(queue.clone());
    let mut schedules = settings.schedules.iter();
    schedules.try_for_each(|schedule| match schedule.destination == destination {
        true => check_schedule(schedule, engine),
        false => Ok(()),
    })
}

fn check_options(settings: &QueueSettings, queue: &QueueName, engine: &Guarantee) -> Result<(), OpenError> {
    let options = &settings.options;
    match missing_feature(engine, options.queue(queue), &options.default) {
        Some((key, feature)) => Err(unsupported(
            engine,
            full_key("queue", queue.as_str(), key),
            feature,
        )),
        None => Ok(()),
    }
}

fn check_schedule(schedule: &Schedule, engine: &Guarantee) -> Result<(), OpenError> {
    let has_key = schedule.order_key.is_some();
    let (key, feature) = if schedule.priority != 0 && !engine.features.priorities {
        ("priority", "priorities")
    } else if has_key && !engine.features.order_keys {
        ("order_key", "order keys")
    } else {
        return Ok(());
    };
    let key = full_key("schedule", schedule.name.as_str(), key);
    Err(unsupported(engine, key, feature))
}

/// Returns the first key of a queue that its engine does not support, with the feature.
fn missing_feature(
    engine: &Guarantee,
    queue: &QueueOptions,
    default: &QueueOptions,
) -> Option<(&'static str, &'static str)> {
    let features = engine.features;
    let keeps_own = keeps_done(queue) && queue.keep_done != default.keep_done;
    let needed = [
        ("topic", "topics", queue.subscription.is_some(), features.topics),
        ("rate", "limits per second", queue.rate.is_some(), features.rates),
        (
            "key_rate",
            "limits per second",
            queue.key_rate.is_some(),
            features.rates,
        ),
        (
            "key_concurrency",
            "order keys",
            queue.key_concurrency > 1,
            features.order_keys,
        ),
        (
            "keep_done",
            "keeping done messages",
            keeps_own,
            features.done_messages,
        ),
    ];
    needed
        .into_iter()
        .find(|(.., is_needed, is_supported)| *is_needed && !*is_supported)
        .map(|(key, feature, ..)| (key, feature))
}

/// Returns true if a user asked for done messages. The default is no such request, so that every engine works with it.
fn keeps_done(options: &QueueOptions) -> bool {
    !options.keep_done.is_zero() && options.keep_done != QueueOptions::default().keep_done
}

fn unsupported(engine: &Guarantee, key: String, feature: &str) -> OpenError {
    OpenError::Setting {
        key,
        reason: format!(
            "{} at {} does not support {feature}; remove the key or choose another `engine`",
            engine.engine, engine.address
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use messaging::{Durability, EngineKind, Features, RatePerSecond, Subscription, TopicOptions};

    use super::*;

    fn guarantee(features: Features) -> Guarantee {
        Guarantee {
            engine: EngineKind::Nats,
            address: "nats://host".into(),
            version: "2".into(),
            durability: Durability::Disk,
            settings: Vec::new(),
            advice: None,
            features,
        }
    }

    #[test]
    fn missing_feature_names_key_and_remedy() {
        let name = QueueName::parse("shop.news").unwrap();
        let none = Features {
            priorities: false,
            order_keys: false,
            rates: false,
            done_messages: false,
            search: false,
            topics: false,
        };
        type Change = fn(&mut QueueOptions);
        let changes: [(&str, Change); 5] = [
            ("rate", |queue| queue.rate = Some(RatePerSecond(1.0))),
            ("key_rate", |queue| queue.key_rate = Some(RatePerSecond(1.0))),
            ("key_concurrency", |queue| queue.key_concurrency = 2),
            ("keep_done", |queue| queue.keep_done = Duration::from_secs(1)),
            ("topic", |queue| {
                queue.subscription = Some(Subscription {
                    topic: QueueName::parse("news").unwrap(),
                    start: messaging::ReplayFrom::Latest,
                });
            }),
        ];
        for (key, change) in changes {
            let mut settings = QueueSettings::default();
            change(settings.options.queues.entry(name.clone()).or_default());
            let (all, none) = (guarantee(Features::ALL), guarantee(none));
            assert!(check(&settings, |_| &all).is_ok());
            let error = check(&settings, |_| &none).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("`queue.\"shop.news\".{key}`")),
                "{error}"
            );
            assert!(error.contains("remove the key"), "{error}");
        }
        let mut settings = QueueSettings::default();
        let none = guarantee(none);
        assert!(
            check(&settings, |_| &none).is_ok(),
            "the defaults suit every engine"
        );
        settings.options.topics.insert(name, TopicOptions::default());
        assert!(check(&settings, |_| &none).is_err());
    }
}
