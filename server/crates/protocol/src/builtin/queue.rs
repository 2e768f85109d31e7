//! `cleave:queue`: requests, replies and errors of `queue`, and the message of `consumer`, with their encoding.

use bytes::Bytes;

use crate::error::CallError;
use crate::impl_value;
use crate::name::{FunctionPath, InterfaceName};
use crate::value::{Reader, Value, ValueError};

/// Name of the interface that sends messages.
pub const INTERFACE: &str = "cleave:queue/queue@0.1.0";
/// Name of the interface that handlers export to receive messages.
pub const CONSUMER: &str = "cleave:queue/consumer@0.1.0";
/// Prefix of headers that only Cleave sets. Those of a handler are dropped, so that it can forward a message.
pub const RESERVED_HEADER_PREFIX: &str = "cleave-";

/// A function of the interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Function {
    /// Sends a message to a queue.
    Enqueue,
    /// Sends a message to a topic.
    Publish,
    /// Sends a message to the topic of this name, or else to the queue. It is not in WIT: the runtime calls it for
    /// `wasi:messaging`.
    Send,
}

crate::enum_names!(Function {
    Enqueue => "enqueue",
    Publish => "publish",
    Send => "send",
});

/// Arguments of all functions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Name of the queue or topic.
    pub destination: String,
    /// Content of the message.
    pub body: Bytes,
    /// Delivery options.
    pub options: Options,
    /// Headers of the message. WIT has no parameter for them, so they are encoded after the others, and only if there
    /// are any.
    pub headers: Vec<(String, String)>,
}

/// Delivery options of a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// Minimum time before delivery.
    pub delay_ms: Option<u64>,
    /// Priority. Higher ones are delivered first.
    pub priority: Option<i32>,
    /// Key by which duplicates are dropped while the queue remembers it.
    pub dedupe_key: Option<String>,
    /// Key whose messages are delivered one after the other.
    pub order_key: Option<String>,
}

impl_value!(record Options { delay_ms, priority, dedupe_key, order_key });

/// Reason why a message was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum QueueFault {
    /// The queue or topic does not exist.
    #[error("there is no queue or topic `{0}`")]
    NoSuchQueue(String),
    /// The body exceeds this limit in bytes.
    #[error("the body is larger than {0} bytes")]
    TooLarge(u64),
    /// The queue is full.
    #[error("the queue is full")]
    Full,
    /// The name or an option is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The call to the queue service failed.
    #[error(transparent)]
    CallFailed(CallError),
}

impl_value!(variant QueueFault {
    0 => NoSuchQueue(name),
    1 => TooLarge(bytes_max),
    2 => Full,
    3 => Invalid(reason),
    4 => CallFailed(error),
});

impl Request {
    /// Encodes the arguments of the call.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        self.destination.write(&mut out);
        self.body.write(&mut out);
        self.options.write(&mut out);
        if !self.headers.is_empty() {
            self.headers.write(&mut out);
        }
        out.into()
    }

    /// Decodes the arguments of a call.
    pub fn decode(args: &[u8]) -> Result<Self, ValueError> {
        let mut reader = Reader::new(args);
        let request = Self {
            destination: reader.value()?,
            body: reader.value()?,
            options: reader.value()?,
            headers: match reader.rest() {
                [] => Vec::new(),
                _ => reader.value()?,
            },
        };
        reader.finish()?;
        Ok(request)
    }
}

/// Encodes a reply as `result<message-id, queue-error>`.
pub fn encode_reply(reply: &Result<String, QueueFault>) -> Bytes {
    reply.to_bytes(0)
}

/// Decodes a reply.
pub fn decode_reply(value: &[u8]) -> Result<Result<String, QueueFault>, ValueError> {
    Result::from_bytes(value)
}

/// Returns the function of [`CONSUMER`] that receives messages.
pub fn on_message() -> FunctionPath {
    let interface = InterfaceName::parse(CONSUMER).expect("the constant is an interface name");
    FunctionPath::new(interface, "on-message")
}

/// Argument of [`on_message`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Message<'a> {
    pub id: &'a str,
    pub queue: &'a str,
    /// Topic to which the message was published.
    pub topic: Option<&'a str>,
    /// Handler that sent it.
    pub sender: &'a str,
    pub body: &'a [u8],
    pub order_key: Option<&'a str>,
    /// Number of this attempt, from 1.
    pub attempt: u32,
    pub tries: u32,
    /// Time at which it was sent, in ms since the Unix epoch.
    pub sent_ms: u64,
}

impl_value!(record Message<'a> { id, queue, topic, sender, body, order_key, attempt, tries, sent_ms });

impl<'a> Message<'a> {
    /// Encodes the arguments of the call.
    pub fn encode(&self) -> Bytes {
        // Names and numbers are short, so this is usually enough.
        self.to_bytes(self.body.len() + 256)
    }

    /// Decodes the arguments of a call.
    pub fn decode(args: &'a [u8]) -> Result<Self, ValueError> {
        Self::from_bytes(args)
    }
}

/// Decodes the result of [`on_message`]: nothing, or the error of the handler.
pub fn decode_outcome(value: &[u8]) -> Result<Result<(), String>, ValueError> {
    Result::from_bytes(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::ErrorCode;
    use crate::value::{put_bytes, put_option, put_sleb, put_str};

    #[test]
    fn requests_round_trip() {
        let full = Request {
            destination: "mail".into(),
            body: Bytes::from_static(b"dear"),
            options: Options {
                delay_ms: Some(1 << 40),
                priority: Some(i32::MIN),
                dedupe_key: Some("order-7".into()),
                order_key: Some("anna".into()),
            },
            headers: Vec::new(),
        };
        for request in [Request::default(), full.clone()] {
            let bytes = request.encode();
            assert_eq!(Request::decode(&bytes), Ok(request));
            for cut in 0..bytes.len() {
                assert!(Request::decode(&bytes[..cut]).is_err(), "cut at {cut}");
            }
        }
        let without_headers = full.encode().len();
        let with_headers = Request {
            headers: vec![("kind".into(), "test".into()), ("empty".into(), String::new())],
            ..full
        };
        let bytes = with_headers.encode();
        assert_eq!(Request::decode(&bytes), Ok(with_headers));
        for cut in without_headers + 1..bytes.len() {
            assert!(Request::decode(&bytes[..cut]).is_err(), "cut at {cut}");
        }
    }

    #[test]
    fn messages_round_trip() {
        let plain = Message {
            id: "7",
            queue: "news",
            topic: None,
            sender: "shop",
            body: b"dear",
            order_key: None,
            attempt: 1,
            tries: 3,
            sent_ms: 1 << 41,
        };
        let full = Message {
            topic: Some("letters"),
            order_key: Some("anna"),
            body: b"",
            ..plain
        };
        for message in [plain, full] {
            let bytes = message.encode();
            assert_eq!(Message::decode(&bytes), Ok(message));
            for cut in 0..bytes.len() {
                assert!(Message::decode(&bytes[..cut]).is_err(), "cut at {cut}");
            }
        }
        assert_eq!(decode_outcome(&[0]), Ok(Ok(())));
        assert_eq!(decode_outcome(&[1, 2, b'n', b'o']), Ok(Err("no".into())));
        assert_eq!(decode_outcome(&[]), Err(ValueError::UnexpectedEnd));
    }

    #[test]
    fn rejects_priority_beyond_32_bits() {
        let mut bytes = Vec::new();
        let out = &mut bytes;
        put_str(out, "mail");
        put_bytes(out, b"");
        out.push(0);
        put_option(out, Some(1 << 40), put_sleb);
        out.push(0);
        out.push(0);
        assert_eq!(Request::decode(&bytes), Err(ValueError::IntegerOutOfRange));
    }

    #[test]
    fn replies_round_trip() {
        let replies = [
            Ok("17".to_owned()),
            Err(QueueFault::NoSuchQueue("news".into())),
            Err(QueueFault::TooLarge(1 << 20)),
            Err(QueueFault::Full),
            Err(QueueFault::Invalid("name".into())),
            Err(QueueFault::CallFailed(CallError::new(
                ErrorCode::Deadline,
                "late",
            ))),
        ];
        for reply in replies {
            assert_eq!(decode_reply(&encode_reply(&reply)), Ok(reply));
        }
        assert_eq!(decode_reply(&[2]), Err(ValueError::InvalidDiscriminant));
        assert_eq!(decode_reply(&[1, 2, 0]), Err(ValueError::TrailingBytes));
    }

    #[test]
    fn golden_bytes() {
        let request = Request {
            destination: "q".into(),
            body: Bytes::from_static(b"b"),
            options: Options {
                delay_ms: Some(300),
                priority: Some(-1),
                dedupe_key: Some("d".into()),
                order_key: None,
            },
            headers: vec![("n".into(), "v".into())],
        };
        assert_eq!(
            &request.encode()[..],
            b"\x01q\x01b\x01\xac\x02\x01\x7f\x01\x01d\x00\x01\x01n\x01v"
        );
        let message = Message {
            id: "i",
            queue: "q",
            topic: Some("t"),
            sender: "s",
            body: b"b",
            order_key: None,
            attempt: 2,
            tries: 3,
            sent_ms: 300,
        };
        assert_eq!(
            &message.encode()[..],
            b"\x01i\x01q\x01\x01t\x01s\x01b\x00\x02\x03\xac\x02"
        );
        let error = CallError::new(ErrorCode::Trapped, "x");
        let replies: [(_, &[u8]); 6] = [
            (Ok("x".to_owned()), b"\x00\x01x"),
            (Err(QueueFault::NoSuchQueue("x".into())), b"\x01\x00\x01x"),
            (Err(QueueFault::TooLarge(300)), b"\x01\x01\xac\x02"),
            (Err(QueueFault::Full), b"\x01\x02"),
            (Err(QueueFault::Invalid("x".into())), b"\x01\x03\x01x"),
            (Err(QueueFault::CallFailed(error)), b"\x01\x04\x04\x01x\x00"),
        ];
        for (reply, bytes) in replies {
            assert_eq!(encode_reply(&reply), bytes);
        }
        assert_eq!(decode_reply(&[1, 5]), Err(ValueError::InvalidDiscriminant));
    }
}
