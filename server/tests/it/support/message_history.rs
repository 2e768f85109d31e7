//! `MessageHistory`: numbered messages that several clients send during faults, and the check that none was lost.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::Message;
use cleave_queue_engines::Settled;
use cleave_queue_engines::conformance::history::{
    Answer, Delivery, History, HistoryStep, Intent, Label, Operation, Recorder, parse_label,
};
use serde_json::{Value, json};

use super::client::{Client, Req};
use super::home::Home;
use super::wait_for;

const SENDERS: u32 = 4;
/// Number of messages that each client sends per fault.
const MESSAGES: u32 = 50;
/// Number of attempts in the configuration.
const TRIES: u32 = 100;

/// What the clients have sent so far.
pub(crate) struct MessageHistory {
    recorder: Recorder,
    senders: Vec<Sender>,
}

/// A client that sends numbered messages, one after the other.
struct Sender {
    number: u32,
    sent: u64,
}

impl Default for MessageHistory {
    fn default() -> Self {
        Self {
            recorder: Recorder::default(),
            senders: (0..SENDERS).map(|number| Sender { number, sent: 0 }).collect(),
        }
    }
}

impl MessageHistory {
    /// Configuration for the handler `message-relay`, which publishes each message once. So the done messages of
    /// `archive` are those of `requests`, in the order of their processing.
    pub(crate) const RULES: &str = r#"
[traces]
sampling = "off"

[handler.message-relay]
topics = ["news"]

[queue.requests]
handler = "message-relay"
tries = 100
backoff = "10ms"
backoff_growth = "fixed"

[queue.archive]
topic = "news"
handler = "message-relay"
tries = 100
backoff = "10ms"
backoff_growth = "fixed"
"#;

    /// Sends messages, and causes a fault as soon as some are accepted. Returns its result when all clients have ended.
    pub(crate) fn send_during<T>(&mut self, api: &Client, fault: impl FnOnce() -> T) -> T {
        let recorder = &self.recorder;
        let accepted = &AtomicU32::new(0);
        std::thread::scope(|scope| {
            for sender in &mut self.senders {
                scope.spawn(move || sender.send(api, recorder, accepted));
            }
            wait_for("some messages to be accepted", || {
                match accepted.load(Ordering::Relaxed) {
                    count if count >= MESSAGES => Ok(()),
                    count => Err(format!("{count} of {MESSAGES}")),
                }
            });
            fault()
        })
    }

    /// Waits until all messages are processed. Panics if one was lost or violated another promise of the queue.
    #[track_caller]
    pub(crate) fn check(self, home: &Home) {
        if let Err(broken) = self.finish(home).verify() {
            panic!("{broken}");
        }
    }

    /// Waits until all messages are processed, and returns what has happened.
    #[track_caller]
    pub(crate) fn finish(self, home: &Home) -> History {
        for queue in ["requests", "archive"] {
            home.wait_queue(queue, |queue| {
                queue.lag + queue.ready + queue.delayed + queue.leased == 0
            });
            assert_eq!(messages(home, queue, "dead"), []);
        }
        for message in messages(home, "archive", "done") {
            let text = message.arguments.as_ref().and_then(Value::as_str);
            record_processing(&self.recorder, parse_label(text.unwrap_or_default().as_bytes()));
        }
        self.recorder.finish(Vec::new())
    }
}

impl Sender {
    /// Sends messages until the home node is gone. Counts the accepted ones.
    fn send(&mut self, api: &Client, recorder: &Recorder, accepted: &AtomicU32) {
        for _ in 0..MESSAGES {
            let label: Label = (u64::from(self.number) << 32) | self.sent;
            self.sent += 1;
            // Every other message has the order key of its sender.
            let key = (self.sent.is_multiple_of(2)).then_some(self.number);
            let begin = HistoryStep::Begin(Operation::Enqueue {
                message: label,
                key,
                tries: TRIES,
            });
            let begin = recorder.record(self.number, begin);
            let message = json!({"text": label.to_string(), "order_key": key.map(|key| key.to_string())});
            let response = api.try_send(send_request("requests", &message));
            let answer = match &response {
                Ok(response) => {
                    response.expect::<Value>();
                    Answer::Enqueued
                }
                Err(_) => Answer::Unknown,
            };
            recorder.record(self.number, HistoryStep::End(begin, answer));
            if response.is_err() {
                return;
            }
            accepted.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Returns the request that sends a message to a queue.
pub(crate) fn send_request(queue: &str, message: &Value) -> Req {
    Req::to(&endpoints::SEND_MESSAGE.at(queue)).json(message)
}

/// Returns the messages of a queue in a state, oldest first.
pub(crate) fn messages(home: &Home, queue: &str, state: &str) -> Vec<Message> {
    let list = endpoints::MESSAGES.at(queue).with("state", state);
    let mut messages: Vec<Message> = home.api.list_all(list.with("limit", 200).url());
    messages.reverse();
    messages
}

/// Records that a message was processed.
fn record_processing(recorder: &Recorder, message: Label) {
    let run = |operation, answer| {
        let begin = recorder.record(SENDERS, HistoryStep::Begin(operation));
        recorder.record(SENDERS, HistoryStep::End(begin, answer));
    };
    let lease_number = 1;
    let attempt = 1;
    let delivery = Delivery {
        message,
        lease_number,
        attempt,
    };
    let length = Duration::from_secs(60);
    run(Operation::Lease { length }, Answer::Leased(vec![delivery]));
    let settlement = Operation::Settle {
        message,
        lease_number,
        intent: Intent::Done,
    };
    run(settlement, Answer::Settled(Settled::Done));
}
