//! `Envelope`: the attributes of a message that never change after it was sent, as JSON.
//!
//! Engines with their own servers store it beside the body. Machines of different versions share these servers, so
//! unknown fields are ignored, and new fields need a default.

use std::time::Duration;

use bytes::Bytes;
use cleave_protocol::{FunctionPath, HandlerName, InterfaceName, QueueName, TraceContext, TypeHash};
use serde::{Deserialize, Serialize};

use crate::{Backoff, Growth, Headers, NewMessage, TOPIC_HEADER};

/// Attributes of a message, except those that the engine needs for its own decisions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Envelope {
    pub caller: HandlerName,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handler: Option<HandlerName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    interface: Option<InterfaceName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    function: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    type_hash: Option<Vec<u8>>,
    /// Context of the span that sent the message, as in a `traceparent` header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    trace: Option<String>,
    #[serde(default, skip_serializing_if = "Headers::is_empty")]
    pub headers: Headers,
    backoff_ms: u64,
    #[serde(default)]
    growth: Growth,
    timeout_ms: u64,
}

impl Envelope {
    /// Returns the attributes of a message.
    pub fn from_message(message: &NewMessage) -> Self {
        let function = message.function.as_ref();
        Self {
            caller: message.caller.clone(),
            handler: message.handler.clone(),
            interface: function.map(|function| function.interface.clone()),
            function: function.map(|function| function.function.to_string()),
            type_hash: message.type_hash.map(|hash| hash.0.to_vec()),
            trace: message.trace.map(|trace| trace.to_header()),
            headers: message.headers.clone(),
            backoff_ms: to_ms(message.backoff.first),
            growth: message.backoff.growth,
            timeout_ms: to_ms(message.timeout),
        }
    }

    /// Returns a message with these attributes. The caller sets those that the envelope does not have.
    pub fn into_message(self, queue: QueueName, body: Bytes) -> NewMessage {
        NewMessage {
            queue,
            function: self.function(),
            type_hash: self.type_hash(),
            trace: self.trace(),
            backoff: self.backoff(),
            timeout: self.timeout(),
            handler: self.handler,
            caller: self.caller,
            headers: self.headers,
            body,
            tries: 1,
            delay: Duration::ZERO,
            priority: 0,
            dedupe_key: None,
            order_key: None,
        }
    }

    /// Returns the function to call, or `None` for a plain message.
    pub fn function(&self) -> Option<FunctionPath> {
        let interface = self.interface.clone()?;
        Some(FunctionPath::new(interface, self.function.as_deref()?))
    }

    /// Returns the type of the function as the caller knew it.
    pub fn type_hash(&self) -> Option<TypeHash> {
        let bytes = self.type_hash.as_deref()?;
        bytes.try_into().ok().map(TypeHash)
    }

    /// Returns the context of the span that sent the message.
    pub fn trace(&self) -> Option<TraceContext> {
        self.trace.as_deref().and_then(TraceContext::from_header)
    }

    /// Returns the headers, with the topic from which a queue received the message.
    pub(crate) fn into_headers(self, topic: Option<String>) -> Headers {
        let mut headers = self.headers;
        headers.extend(topic.map(|topic| (TOPIC_HEADER.to_owned(), topic)));
        headers
    }

    pub fn backoff(&self) -> Backoff {
        Backoff {
            first: Duration::from_millis(self.backoff_ms),
            growth: self.growth,
        }
    }

    /// Returns the timeout of one attempt.
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    /// Encodes the envelope as JSON.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("names, numbers and texts always serialize")
    }

    /// Decodes JSON of this or another version.
    pub fn from_json(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }
}

fn to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::QueueOptions;

    #[test]
    fn envelope_round_trips_and_ignores_unknown_fields() {
        let message = NewMessage {
            handler: Some(HandlerName::parse("email").unwrap()),
            function: Some(FunctionPath::new(
                InterfaceName::parse("shop:email/email@0.1.0").unwrap(),
                "send-confirmation",
            )),
            headers: vec![("content-type".into(), "text/plain".into())],
            ..NewMessage::plain(
                QueueName::parse("mail").unwrap(),
                HandlerName::parse("checkout").unwrap(),
                Bytes::new(),
                &QueueOptions::default(),
            )
        };
        let envelope = Envelope::from_message(&message);
        let json = envelope.to_json().replacen('{', "{\"later\":1,", 1);
        let decoded = Envelope::from_json(json.as_bytes()).unwrap();
        assert_eq!(decoded, envelope);
        assert_eq!(decoded.function(), message.function);
        assert_eq!(
            (decoded.backoff(), decoded.timeout()),
            (message.backoff, message.timeout)
        );
    }
}
