//! `wasi:messaging/incoming-handler` as a call: the message and the result, with their encoding.
//!
//! The handler receives the message as a resource, which exists only in its store. So the call has the content, and the
//! runtime creates the resource.

use bytes::Bytes;

use crate::impl_value;
use crate::name::{FunctionPath, InterfaceName};
use crate::value::{Reader, Value, ValueError};

/// Name of the interface that handlers export to receive messages.
pub const INCOMING_HANDLER: &str = "wasi:messaging/incoming-handler@0.2.0-draft";
/// Header with the content type of a message. All other headers are its metadata.
pub const CONTENT_TYPE_HEADER: &str = "content-type";
/// Header with the id of a received message.
pub const ID_HEADER: &str = "cleave-message-id";
/// Header with the number of the attempt, from 1.
pub const ATTEMPT_HEADER: &str = "cleave-attempt";

/// Returns the function of [`INCOMING_HANDLER`].
pub fn handle() -> FunctionPath {
    let interface = InterfaceName::parse(INCOMING_HANDLER).expect("the constant is an interface name");
    FunctionPath::new(interface, "handle")
}

/// Argument of [`handle`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message<'a> {
    /// Topic to which the message was published, or else its queue.
    pub topic: &'a str,
    pub headers: Vec<(&'a str, &'a str)>,
    pub body: &'a [u8],
}

impl_value!(record Message<'a> { topic, headers, body });

impl<'a> Message<'a> {
    /// Encodes the arguments of the call.
    pub fn encode(&self) -> Bytes {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len() + 4);
        self.to_bytes(self.topic.len() + headers.sum::<usize>() + self.body.len() + 16)
    }

    /// Decodes the arguments of a call.
    pub fn decode(args: &'a [u8]) -> Result<Self, ValueError> {
        Self::from_bytes(args)
    }
}

/// Decodes the result of [`handle`]: nothing, or the handler's error as text.
pub fn decode_outcome(value: &[u8]) -> Result<Result<(), String>, ValueError> {
    let mut reader = Reader::new(value);
    let outcome = match reader.discriminant(2)? {
        0 => Ok(()),
        _ => Err(match reader.discriminant(4)? {
            0 => "timeout".to_owned(),
            1 => format!("connection: {}", reader.str()?),
            2 => format!("permission denied: {}", reader.str()?),
            _ => reader.string()?,
        }),
    };
    reader.finish()?;
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        let empty = Message {
            topic: "news",
            headers: Vec::new(),
            body: b"",
        };
        let full = Message {
            headers: vec![(CONTENT_TYPE_HEADER, "text/plain"), ("empty", "")],
            body: b"dear",
            ..empty.clone()
        };
        for message in [empty, full] {
            let bytes = message.encode();
            for cut in 0..bytes.len() {
                assert!(Message::decode(&bytes[..cut]).is_err(), "cut at {cut}");
            }
            assert_eq!(Message::decode(&bytes), Ok(message));
        }
    }

    #[test]
    fn errors_become_text() {
        assert_eq!(decode_outcome(&[0]), Ok(Ok(())));
        let errors: [(&[u8], &str); 4] = [
            (&[1, 0], "timeout"),
            (&[1, 1, 2, b'n', b'o'], "connection: no"),
            (&[1, 2, 2, b'n', b'o'], "permission denied: no"),
            (&[1, 3, 2, b'n', b'o'], "no"),
        ];
        for (value, text) in errors {
            assert_eq!(decode_outcome(value), Ok(Err(text.to_owned())));
        }
        assert_eq!(decode_outcome(&[1, 4]), Err(ValueError::InvalidDiscriminant));
    }

    #[test]
    fn golden_message() {
        let message = Message {
            topic: "t",
            headers: vec![("n", "v")],
            body: b"b",
        };
        assert_eq!(&message.encode()[..], b"\x01t\x01\x01n\x01v\x01b");
    }
}
