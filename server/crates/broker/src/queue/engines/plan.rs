//! `EnginePlan`: the engines to open and their queues, before any is connected.

use std::collections::{BTreeMap, HashMap};

use cleave_protocol::QueueName;
use cleave_queue_engines::{EngineOptions, QueueOptions};

use super::OpenError;
use crate::queue::engine_address::{EngineAddress, EngineUrl};
use crate::queue::moves::MoveRecord;
use crate::queue::schedule::Destination;
use crate::queue::settings::{QueueSettings, full_key};

/// What names an engine first.
#[derive(Debug, Clone)]
pub(super) enum Origin {
    /// A key of `cleave.toml`.
    Setting(String),
    /// The move of a queue.
    Move(QueueName),
}

impl Origin {
    /// Returns the error for an engine that cannot be used.
    pub(super) fn error(&self, reason: String) -> OpenError {
        match self.clone() {
            Self::Setting(key) => OpenError::Setting { key, reason },
            Self::Move(queue) => OpenError::Moved { queue, reason },
        }
    }
}

/// The engines to open.
#[derive(Debug, Default)]
pub(super) struct EnginePlan {
    /// URLs of the engines, and what names them. `None` is the one with the state of the handlers.
    pub addresses: Vec<(Option<EngineUrl>, Origin)>,
    pub queues: HashMap<QueueName, usize>,
    pub topics: HashMap<QueueName, usize>,
    /// Engines from which queues are moving.
    pub sources: HashMap<QueueName, usize>,
}

impl EnginePlan {
    /// A queue that was moved keeps its engine, whatever the settings name.
    pub(super) fn new(
        settings: &QueueSettings,
        moves: &BTreeMap<QueueName, MoveRecord>,
    ) -> Result<Self, OpenError> {
        let mut plan = Self::default();
        plan.add(&settings.engine, Origin::Setting("queue.engine".to_owned()))?;
        for (queue, consumer) in &settings.consumers {
            if let Some(address) = &consumer.engine
                && !moves.contains_key(queue)
            {
                let origin = Origin::Setting(full_key("queue", queue.as_str(), "engine"));
                let index = plan.add(address, origin)?;
                plan.queues.insert(queue.clone(), index);
            }
        }
        for (queue, record) in moves {
            let index = plan.add(&record.to, Origin::Move(queue.clone()))?;
            plan.queues.insert(queue.clone(), index);
            if !record.is_complete {
                let source = plan.add(&record.from, Origin::Move(queue.clone()))?;
                plan.sources.insert(queue.clone(), source);
            }
        }
        plan.add_topics(settings)?;
        Ok(plan)
    }

    /// Returns the index of an engine, which is added if it is new.
    fn add(&mut self, address: &EngineAddress, origin: Origin) -> Result<usize, OpenError> {
        let url = address.resolve().map_err(|error| origin.error(error.reason))?;
        let known = self.addresses.iter().position(|(known, _)| *known == url);
        Ok(known.unwrap_or_else(|| {
            self.addresses.push((url, origin));
            self.addresses.len() - 1
        }))
    }

    fn add_topics(&mut self, settings: &QueueSettings) -> Result<(), OpenError> {
        for topic in settings.options.topics.keys() {
            let mut subscribers = settings.options.subscribers(topic);
            let index = subscribers.next().map_or(0, |(queue, _)| self.engine_of(queue));
            if let Some((other, _)) = subscribers.find(|(queue, _)| self.engine_of(queue) != index) {
                return Err(OpenError::Setting {
                    key: full_key("queue", other.as_str(), "engine"),
                    reason: format!(
                        "all queues that receive the topic `{topic}` need the same engine; set `engine` to the same value"
                    ),
                });
            }
            self.topics.insert(topic.clone(), index);
        }
        Ok(())
    }

    pub(super) fn engine_of(&self, queue: &QueueName) -> usize {
        self.queues.get(queue).copied().unwrap_or(0)
    }

    /// Returns true if an engine has a queue or topic. `None` is the default engine.
    pub(super) fn has(&self, index: usize, destination: Option<&Destination>) -> bool {
        match destination {
            Some(Destination::Queue(queue)) => self.engine_of(queue) == index,
            Some(Destination::Topic(topic)) => self.topics.get(topic) == Some(&index),
            None => index == 0,
        }
    }

    /// Returns the settings for the engine with the state of the handlers, which is open even if no queue uses it.
    pub(super) fn home_options(&self, all: &EngineOptions) -> EngineOptions {
        match self.addresses.iter().position(|(url, _)| url.is_none()) {
            Some(index) => self.options(index, all),
            None => options_without_topics(all, |_| false),
        }
    }

    /// Returns the settings for an engine.
    pub(super) fn options(&self, index: usize, all: &EngineOptions) -> EngineOptions {
        let topics = all
            .topics
            .iter()
            .filter(|(name, _)| self.topics.get(*name) == Some(&index));
        EngineOptions {
            topics: topics
                .map(|(name, options)| (name.clone(), options.clone()))
                .collect(),
            ..options_without_topics(all, |queue| self.engine_of(queue) == index)
        }
    }
}

/// Returns the settings of all queues, because any of them can move to the engine. Only those that `is_own` selects keep
/// their subscription.
pub(super) fn options_without_topics(
    all: &EngineOptions,
    is_own: impl Fn(&QueueName) -> bool,
) -> EngineOptions {
    let queues = all.queues.iter().map(|(name, options)| {
        let subscription = options.subscription.clone().filter(|_| is_own(name));
        let options = QueueOptions {
            subscription,
            ..options.clone()
        };
        (name.clone(), options)
    });
    EngineOptions {
        default: all.default.clone(),
        queues: queues.collect(),
        topics: BTreeMap::new(),
    }
}
