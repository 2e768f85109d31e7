//! Checks that the engines keep done messages where the configuration asks for that. Pure.

use cleave_protocol::QueueName;
use cleave_queue_engines::{Guarantee, QueueOptions};

use super::OpenError;
use crate::queue::schedule::Destination;
use crate::queue::settings::{QueueSettings, full_key};

/// Fails if a setting needs a feature that its engine lacks. `guarantee` returns the promise of the engine of a queue,
/// or of the default engine.
pub(super) fn check(
    settings: &QueueSettings,
    guarantee: impl Fn(Option<&Destination>) -> Guarantee,
) -> Result<(), OpenError> {
    if keeps_done(&settings.options.default) && !guarantee(None).keeps_done {
        return Err(unsupported(&guarantee(None), "queue.keep_done".to_owned()));
    }
    for name in settings.options.queues.keys() {
        check_queue(
            settings,
            name,
            &guarantee(Some(&Destination::Queue(name.clone()))),
        )?;
    }
    Ok(())
}

/// Fails if an engine lacks a feature that the settings of a queue need.
pub(in crate::queue) fn check_queue(
    settings: &QueueSettings,
    queue: &QueueName,
    engine: &Guarantee,
) -> Result<(), OpenError> {
    let own = settings.options.queue(queue);
    if keeps_done(own) && own.keep_done != settings.options.default.keep_done && !engine.keeps_done {
        return Err(unsupported(
            engine,
            full_key("queue", queue.as_str(), "keep_done"),
        ));
    }
    Ok(())
}

/// Returns true if a user asked for done messages. The default is no such request, so that every engine works with it.
fn keeps_done(options: &QueueOptions) -> bool {
    !options.keep_done.is_zero() && options.keep_done != QueueOptions::default().keep_done
}

fn unsupported(engine: &Guarantee, key: String) -> OpenError {
    OpenError::Setting {
        key,
        reason: format!(
            "{} at {} does not support keeping done messages; remove the key or choose another `engine`",
            engine.engine, engine.address
        ),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cleave_queue_engines::{Durability, EngineKind};

    use super::*;

    #[test]
    fn missing_feature_names_key_and_remedy() {
        let [with, without] = [true, false].map(|keeps_done| Guarantee {
            engine: EngineKind::Nats,
            address: "nats://host".into(),
            version: "2".into(),
            durability: Durability::Disk,
            settings: Vec::new(),
            advice: None,
            keeps_done,
        });
        let mut settings = QueueSettings::default();
        assert!(
            check(&settings, |_| without.clone()).is_ok(),
            "the defaults suit every engine"
        );
        let name = QueueName::parse("shop.news").unwrap();
        settings.options.queues.entry(name).or_default().keep_done = Duration::from_secs(1);
        assert!(check(&settings, |_| with.clone()).is_ok());
        let error = check(&settings, |_| without.clone()).unwrap_err().to_string();
        assert!(error.starts_with("`queue.\"shop.news\".keep_done`"), "{error}");
        assert!(error.contains("remove the key"), "{error}");
        settings.options.default.keep_done = Duration::from_secs(1);
        let error = check(&settings, |_| without.clone()).unwrap_err().to_string();
        assert!(error.starts_with("`queue.keep_done`"), "{error}");
    }
}
