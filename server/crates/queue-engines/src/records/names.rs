//! `Names`: the subjects of the records of one installation. Pure.
//!
//! A subject is a prefix and `QUEUE.KIND…`, with `_` for the dots in the name of a queue, which names cannot contain. Each
//! message has its own subject, which depends on how duplicates are recognized: see [`Token`]. Records that belong to no
//! queue have `_` in the place of its name.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cleave_protocol::QueueName;

use crate::MessageId;

/// Prefix of all subjects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Names {
    prefix: String,
}

/// What a record of a queue describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Message,
    /// Kind of the queue's messages, and whether it is paused.
    Settings,
    /// Offset up to which the queue has received the messages of its topic.
    Cursor,
    /// Time from which the next attempt may start, if the queue has a rate.
    Rate,
}

/// Last part of a message's subject. Two messages with the same subject are duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Token<'a> {
    /// Random number of a message without a dedupe key.
    Random(u64),
    Dedupe {
        key: &'a str,
        /// Id of the dead message that still has the subject of the key, or 0.
        after: MessageId,
    },
    /// Copy of a published message. `epoch` is the number of replays.
    Copy { epoch: u32, offset: i64 },
    /// Dedupe key of a published message, for servers that do not remember them.
    Published(&'a str),
}

impl Names {
    pub(crate) fn new(prefix: String) -> Self {
        Self { prefix }
    }

    /// Returns the subject of a record that belongs to no queue.
    pub(crate) fn other(&self, name: &str) -> String {
        format!("{}_.{name}", self.prefix)
    }

    /// Returns the subject of a record that raises the ids.
    pub(crate) fn step(&self, token: &str) -> String {
        self.other(&format!("ids.{token}"))
    }

    /// Returns the subject of a message.
    pub(crate) fn message(&self, queue: &QueueName, token: Token<'_>) -> String {
        let token = match token {
            Token::Random(number) => format!("{number:016x}"),
            Token::Dedupe { key, after } => format!("key.{}.{after}", URL_SAFE_NO_PAD.encode(key)),
            Token::Copy { epoch, offset } => format!("copy.{epoch}.{offset}"),
            Token::Published(key) => format!("published.{}", URL_SAFE_NO_PAD.encode(key)),
        };
        format!("{}{}.message.{token}", self.prefix, to_token(queue))
    }

    /// Returns true if a later message can get the same subject, because it has a dedupe key.
    pub(crate) fn is_reused(subject: &str) -> bool {
        subject.contains(".message.key.") || subject.contains(".message.published.")
    }

    /// Returns the subject of a queue's only record of this kind.
    pub(crate) fn record(&self, queue: &QueueName, kind: Kind) -> String {
        let kind = match kind {
            Kind::Message => "message",
            Kind::Settings => "settings",
            Kind::Cursor => "cursor",
            Kind::Rate => "rate",
        };
        format!("{}{}.{kind}", self.prefix, to_token(queue))
    }

    /// Returns the queue of a subject and the kind of its record. Returns `None` for subjects of other programs.
    pub(crate) fn parse(&self, subject: &str) -> Option<(QueueName, Kind)> {
        let rest = subject.strip_prefix(&self.prefix)?;
        let mut tokens = rest.split('.');
        let queue = QueueName::parse(&tokens.next()?.replace('_', ".")).ok()?;
        let kind = match tokens.next()? {
            "message" => Kind::Message,
            "settings" => Kind::Settings,
            "cursor" => Kind::Cursor,
            "rate" => Kind::Rate,
            _ => return None,
        };
        Some((queue, kind))
    }
}

/// Returns a name as a part of a subject.
pub(crate) fn to_token(name: &QueueName) -> String {
    name.as_str().replace('.', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_name_queue_and_kind() {
        let names = Names::new("cleave.queue.".into());
        let queue = QueueName::parse("checkout.email").unwrap();
        let tokens = [
            Token::Random(7),
            Token::Dedupe {
                key: "order 7.> *\n",
                after: 0,
            },
            Token::Copy { epoch: 1, offset: 9 },
        ];
        for token in tokens {
            let subject = names.message(&queue, token);
            assert!(!subject.contains([' ', '*', '>', '\n']), "{subject}");
            assert_eq!(names.parse(&subject), Some((queue.clone(), Kind::Message)));
        }
        for kind in [Kind::Settings, Kind::Cursor, Kind::Rate] {
            let subject = names.record(&queue, kind);
            assert_eq!(names.parse(&subject), Some((queue.clone(), kind)));
        }
        for foreign in [
            "cleave.queue",
            "cleave.queue.Q.settings",
            "cleave.queue.q.x",
            "other.queue.q.settings",
        ] {
            assert_eq!(names.parse(foreign), None, "{foreign}");
        }
    }
}
