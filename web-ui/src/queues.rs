//! Texts and figures of queues: what hinders them, long waits and weak guarantees.

pub mod history;
pub mod message_status;

use std::collections::BTreeSet;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_protocol::api::queues::{Engine, Queue, ReplayRequest, Subscriber, Topic};
use cleave_protocol::{ErrorCounts, HandlerName, Outcome, QueueName};

use crate::{format, headlines};

/// Wait of the oldest message above which a queue has a warning.
pub const WAIT_WARNING_MS: u64 = 60_000;

/// Reason why messages are not processed or not accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Obstacle {
    /// Short form for lists, such as `paused`.
    pub label: &'static str,
    /// Effect and remedy.
    pub text: String,
}

const NO_CONSUMER: &str = "no consumer";
const HANDLER_STOPPED: &str = "handler stopped";
const FAILING: &str = "failing";
const FULL: &str = "full";

impl Obstacle {
    /// Returns true if it keeps the present messages waiting, and does not only reject new ones.
    pub fn holds_messages(&self) -> bool {
        self.label != FULL
    }
}

/// Returns what hinders a queue most. `handlers` are all handlers, if they are known.
pub fn main_obstacle(queue: &Queue, edges: &[Edge], handlers: Option<&[Handler]>) -> Option<Obstacle> {
    let of_receiver = handlers.and_then(|handlers| receiver_obstacle(queue, edges, handlers));
    match (obstacle(queue), of_receiver) {
        // It is the same fact, by the name that the other pages use.
        (Some(own), Some(of_receiver))
            if own.label == NO_CONSUMER && of_receiver.label == HANDLER_STOPPED =>
        {
            Some(of_receiver)
        }
        (own, of_receiver) => own.or(of_receiver),
    }
}

/// Returns what hinders a queue most, apart from the handlers that receive its messages.
fn obstacle(queue: &Queue) -> Option<Obstacle> {
    let problem = queue.engine.as_ref().and_then(|engine| engine.problem.as_ref());
    let (label, text) = if let Some(problem) = problem {
        (
            "queue engine fails",
            format!("New messages are rejected: {}.", problem.trim_end_matches('.')),
        )
    } else if queue.paused {
        ("paused", "Messages wait until you resume the queue.".to_owned())
    } else if queue.without_consumer {
        let problem = queue
            .consumer_problem
            .as_deref()
            .unwrap_or("it has no consumer")
            .trim_end_matches('.');
        (NO_CONSUMER, format!("Its messages are not processed: {problem}."))
    } else if let Some(failing) = queue.failing() {
        (FAILING, format!("Messages wait, because {failing}."))
    } else if is_full(queue) {
        (
            FULL,
            format!(
                "New messages are rejected, because there are already {}. Delete dead ones to make room.",
                format::count(stored(queue))
            ),
        )
    } else {
        return None;
    };
    Some(Obstacle { label, text })
}

/// Returns the number of messages that count towards the maximum.
fn stored(queue: &Queue) -> u64 {
    queue.ready + queue.delayed + queue.leased + queue.dead
}

fn is_full(queue: &Queue) -> bool {
    queue.messages_max > 0 && stored(queue) >= queue.messages_max
}

/// Returns the handlers that process the messages: that of the queue, and the callees of queued edges.
pub fn receivers<'a>(queue: &'a Queue, edges: &'a [Edge]) -> BTreeSet<&'a HandlerName> {
    let is_own = |edge: &&Edge| {
        let name = edge.queue.as_ref().map(|of| of.name.as_str());
        name == Some(queue.name.as_str()) && !edge.callee.is_reserved()
    };
    let callees = edges.iter().filter(is_own).map(|edge| &edge.callee);
    queue.handler.iter().chain(callees).collect()
}

/// Returns the reason why a handler of the queue does not receive messages. `handlers` are all handlers.
fn receiver_obstacle(queue: &Queue, edges: &[Edge], handlers: &[Handler]) -> Option<Obstacle> {
    let wait = |label, reason: String| {
        let text = format!("Messages wait, because {reason}.");
        Some(Obstacle { label, text })
    };
    receivers(queue, edges).into_iter().find_map(|name| {
        let Some(handler) = handlers.iter().find(|handler| handler.name == *name) else {
            return wait("no handler", format!("the handler {name} is not deployed"));
        };
        match &handler.state {
            HandlerState::Down { .. } if handler.stopped => {
                wait(HANDLER_STOPPED, format!("the handler {name} is stopped"))
            }
            HandlerState::Down { reason } => {
                let reason = reason.trim_end_matches('.');
                wait("handler down", format!("the handler {name} is down: {reason}"))
            }
            // An older version may still run.
            HandlerState::Rejected { .. } if handler.nodes.is_empty() => wait(
                "no handler",
                format!("the file of the handler {name} was rejected"),
            ),
            _ => None,
        }
    })
}

/// Returns true if a message that could be processed waits longer than [`WAIT_WARNING_MS`].
pub fn is_waiting_long(queue: &Queue) -> bool {
    queue.ready > 0 && queue.oldest_ready_ms > WAIT_WARNING_MS
}

/// Estimates the time until a new message is processed: waiting messages divided by those processed per second. Returns
/// `None` if none wait or none are processed.
pub fn expected_wait_ms(queue: &Queue) -> Option<u64> {
    // The rate of the last seconds says nothing about a queue that has been held up since.
    let is_known = queue.ready > 0 && queue.done_rate_per_s > 0.0 && queue.obstacle().is_none();
    is_known.then(|| (queue.ready as f64 / queue.done_rate_per_s * 1e3) as u64)
}

/// Returns the topic of a queue, and the queue's position in it.
pub fn subscription<'t>(
    topics: &'t [Topic],
    name: &QueueName,
) -> Result<(&'t Topic, &'t Subscriber), String> {
    let found = topics.iter().find_map(|topic| {
        let subscriber = topic.queues.iter().find(|subscriber| subscriber.queue == *name)?;
        Some((topic, subscriber))
    });
    let (topic, subscriber) = found.ok_or("The queue has no topic.")?;
    topic.problem.clone().map_or(Ok((topic, subscriber)), Err)
}

/// Returns the question before a replay, and its request. A skip spares the messages that are published later.
pub fn replay_question(
    topic: &Topic,
    subscriber: &Subscriber,
    chosen: ReplayRequest,
) -> Result<(String, ReplayRequest), String> {
    let name = &topic.name;
    let messages_before = |offset: i64| {
        let count = offset
            .min(topic.last_offset + 1)
            .saturating_sub(subscriber.cursor + 1);
        (count > 0).then(|| format::plural(count.unsigned_abs(), "message", "messages"))
    };
    let skip = |offset: i64| {
        let text = format!(
            "The queue will never receive {} of `{name}`.",
            messages_before(offset)?
        );
        Some((text, ReplayRequest::SkipBefore(offset.min(topic.last_offset + 1))))
    };
    let repeats = format!("The queue also receives messages of `{name}` that it may have processed already.");

    match chosen {
        ReplayRequest::Latest => {
            skip(i64::MAX).ok_or_else(|| "The queue has already received all messages.".to_owned())
        }
        ReplayRequest::Offset(offset) | ReplayRequest::SkipBefore(offset) => {
            Ok(skip(offset).unwrap_or((repeats, chosen)))
        }
        ReplayRequest::TimeUnixMs(_) if subscriber.lag > 0 => {
            let text =
                format!("{repeats} It will never receive those before that time which it still lacks.");
            Ok((text, chosen))
        }
        ReplayRequest::Earliest | ReplayRequest::TimeUnixMs(_) => Ok((repeats, chosen)),
    }
}

/// Returns the title of the list: the most urgent fact.
pub fn headline(list: &[Queue]) -> String {
    let failing = list.iter().filter(|queue| queue.failures_in_row > 0).count() as u64;
    if failing > 0 {
        return format!(
            "Deliveries fail in {}",
            format::plural(failing, "queue", "queues")
        );
    }
    let dead: u64 = list.iter().map(|queue| queue.dead).sum();
    if dead > 0 {
        return format!("{} dead", format::plural(dead, "message is", "messages are"));
    }
    let unknown = list.iter().filter(|queue| queue.uncounted).count() as u64;
    if unknown > 0 {
        return format!("No numbers for {}", format::plural(unknown, "queue", "queues"));
    }
    let long = list.iter().filter(|queue| is_waiting_long(queue)).count() as u64;
    if long > 0 {
        return format!("Long waits in {}", format::plural(long, "queue", "queues"));
    }
    let waiting: u64 = list.iter().map(|queue| queue.ready + queue.delayed).sum();
    match waiting {
        0 => "No messages waiting".to_owned(),
        waiting => format!("{} waiting", format::plural(waiting, "message", "messages")),
    }
}

/// Returns what can happen to accepted messages, if the engine promises less than to write them to disk.
pub fn durability_risk(engine: &Engine) -> Option<String> {
    let risk = match engine.durability.as_str() {
        "disk" | "unknown" => return None,
        "process" => "A power cut can lose accepted messages.",
        _ => "All messages are lost when the queue engine stops.",
    };
    let advice = engine
        .advice
        .as_ref()
        .map(|advice| format!(" {}.", headlines::sentence_case(advice)));
    Some(format!("{risk}{}", advice.unwrap_or_default()))
}

/// Returns the engines that can lose accepted messages, each with its queues.
pub fn weak_engines(list: &[Queue]) -> Vec<(&Engine, Vec<&str>)> {
    let mut found: Vec<(&Engine, Vec<&str>)> = Vec::new();
    for queue in list {
        let Some(engine) = queue.engine.as_ref() else {
            continue;
        };
        if durability_risk(engine).is_none() {
            continue;
        }
        match found
            .iter_mut()
            .find(|(known, _)| known.address == engine.address)
        {
            Some((_, queues)) => queues.push(queue.name.as_str()),
            None => found.push((engine, vec![queue.name.as_str()])),
        }
    }
    found
}

/// Lists the attempts that have not succeeded by their outcome: `3 failed, 11 refused, 1 returned an error`.
pub fn unsuccessful_attempts(queue: &Queue) -> String {
    let errors = ErrorCounts {
        // The queue counts a returned error as a failed attempt too.
        failed: queue.failed_attempts.saturating_sub(queue.returned_errors),
        refused: queue.refused_attempts,
        stopped: queue.stopped_attempts,
        retried: 0,
    };
    let returned = (queue.returned_errors > 0).then_some((Outcome::ReturnedError, queue.returned_errors));
    let named = |(outcome, number): (Outcome, u64)| format!("{} {}", format::count(number), outcome.label());
    let parts = Vec::from_iter(errors.present().chain(returned).map(named));

    if parts.is_empty() { "0".to_owned() } else { parts.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(name: &str) -> Queue {
        Queue {
            name: QueueName::parse(name).unwrap(),
            ready: 0,
            delayed: 0,
            leased: 0,
            leased_by_sides: 0,
            dead: 0,
            done: 0,
            failed_attempts: 0,
            kept_done: 0,
            returned_errors: 0,
            refused_attempts: 0,
            stopped_attempts: 0,
            failures_in_row: 0,
            last_failure: None,
            oldest_ms: None,
            oldest_ready_ms: 0,
            enqueue_rate_per_s: 0.0,
            done_rate_per_s: 0.0,
            tries: 3,
            paused: false,
            without_consumer: false,
            consumer_problem: None,
            takes_messages: false,
            handler: None,
            engine: None,
            topic: None,
            lag: 0,
            messages_max: 10,
            uncounted: false,
        }
    }

    #[test]
    fn unsuccessful_attempts_name_each_outcome_that_has_occurred_once() {
        let describe = |[
            failed_attempts,
            returned_errors,
            refused_attempts,
            stopped_attempts,
        ]: [u64; 4]| {
            unsuccessful_attempts(&Queue {
                failed_attempts,
                returned_errors,
                refused_attempts,
                stopped_attempts,
                ..queue("mail")
            })
        };

        assert_eq!(describe([0, 0, 0, 0]), "0");
        assert_eq!(describe([0, 0, 11, 6]), "11 refused, 6 stopped");
        assert_eq!(describe([1, 1, 0, 0]), "1 returned an error");
        assert_eq!(describe([3, 1, 0, 2]), "2 failed, 2 stopped, 1 returned an error");
    }

    #[test]
    fn queue_whose_deliveries_fail_says_why() {
        let mut failing = queue("mail");
        failing.last_failure = Some(cleave_protocol::api::queues::DeliveryFailure {
            ended_unix_ms: 0,
            outcome: Outcome::Refused,
            error: cleave_protocol::api::queues::LastError {
                code: "overloaded".to_owned(),
                message: "it is busy".to_owned(),
            },
        });
        assert_eq!(obstacle(&failing), None, "a success has followed");

        failing.failures_in_row = 3;
        assert_eq!(
            obstacle(&failing).unwrap().text,
            "Messages wait, because the last 3 attempts did not succeed (refused: it is busy)."
        );
        assert_eq!(headline(&[queue("news"), failing]), "Deliveries fail in 1 queue");
    }

    #[test]
    fn skip_ends_with_the_counted_messages() {
        let topic = serde_json::json!({
            "name": "news", "messages": 9, "last_offset": 9, "queues": [{"queue": "mail", "cursor": 7, "lag": 2}],
        });
        let topics = [serde_json::from_value(topic).unwrap()];
        let (topic, subscriber) = subscription(&topics, &queue("mail").name).unwrap();
        let ask = |chosen| replay_question(topic, subscriber, chosen).unwrap();

        let text = "The queue will never receive 2 messages of `news`.".to_owned();
        assert_eq!(ask(ReplayRequest::Latest), (text, ReplayRequest::SkipBefore(10)));
        let text = "The queue will never receive 1 message of `news`.".to_owned();
        assert_eq!(
            ask(ReplayRequest::Offset(9)),
            (text, ReplayRequest::SkipBefore(9))
        );
        assert_eq!(ask(ReplayRequest::Offset(8)).1, ReplayRequest::Offset(8));
        assert!(ask(ReplayRequest::TimeUnixMs(1)).0.contains("never receive"));
    }

    fn engine(durability: &str) -> Engine {
        Engine {
            name: "Redis 7.2.4".to_owned(),
            address: "127.0.0.1:6379".to_owned(),
            durability: durability.to_owned(),
            settings: Vec::new(),
            advice: Some("set `appendfsync` to `always`".to_owned()),
            problem: None,
        }
    }

    #[test]
    fn obstacle_names_the_most_important_reason() {
        let label = |queue: &Queue| obstacle(queue).map(|obstacle| obstacle.label);
        let mut mail = queue("mail");
        assert_eq!(label(&mail), None);
        mail.dead = 10;
        assert_eq!(label(&mail), Some("full"));
        mail.without_consumer = true;
        assert_eq!(label(&mail), Some("no consumer"));
        mail.paused = true;
        assert_eq!(label(&mail), Some("paused"));
        mail.engine = Some(Engine {
            problem: Some("connection refused".to_owned()),
            ..engine("disk")
        });
        assert_eq!(label(&mail), Some("queue engine fails"));
    }

    #[test]
    fn missing_handler_is_an_obstacle() {
        let mut mail = queue("mail");
        assert_eq!(receiver_obstacle(&mail, &[], &[]), None);
        mail.handler = Some(HandlerName::parse("reader").unwrap());
        let obstacle = receiver_obstacle(&mail, &[], &[]).unwrap();
        assert_eq!(obstacle.label, "no handler");
        assert!(
            obstacle.text.contains("reader is not deployed"),
            "{}",
            obstacle.text
        );
    }

    #[test]
    fn headline_shows_dead_messages_before_long_waits() {
        let mut list = [queue("a"), queue("b")];
        assert_eq!(headline(&list), "No messages waiting");
        list[0].ready = 4;
        list[0].oldest_ready_ms = WAIT_WARNING_MS;
        assert_eq!(headline(&list), "4 messages waiting");
        list[0].oldest_ready_ms += 1;
        assert_eq!(headline(&list), "Long waits in 1 queue");
        list[1].uncounted = true;
        assert_eq!(headline(&list), "No numbers for 1 queue");
        list[1].dead = 1;
        assert_eq!(headline(&list), "1 message is dead");
        assert_eq!(expected_wait_ms(&list[0]), None);
        list[0].done_rate_per_s = 0.5;
        assert_eq!(expected_wait_ms(&list[0]), Some(8_000));
        list[0].paused = true;
        assert_eq!(expected_wait_ms(&list[0]), None);
    }

    #[test]
    fn weak_engines_are_listed_once() {
        let mut list = [queue("a"), queue("b"), queue("c")];
        list[0].engine = Some(engine("process"));
        list[1].engine = Some(engine("process"));
        list[2].engine = Some(engine("disk"));
        let found = weak_engines(&list);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].1, ["a", "b"]);
        assert_eq!(
            durability_risk(found[0].0).unwrap(),
            "A power cut can lose accepted messages. Set `appendfsync` to `always`."
        );
    }
}
