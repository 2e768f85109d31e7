//! `SendForm` and `EditForm`: the fields that create and change a message, and the requests that they describe.

use cleave_protocol::api::queues::{Body, MessageDetail, MessageEdit, SendRequest};
use serde_json::Value;

use crate::headlines::sentence;

/// Name of an invalid field with its error.
pub type InvalidField = (&'static str, String);

/// Texts of the fields of a new message. Empty ones mean the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SendForm {
    pub content: String,
    /// True if the content is JSON. It is checked, and the message gets the content type.
    pub is_json: bool,
    pub delay_s: String,
    pub priority: String,
    pub order_key: String,
    pub dedupe_key: String,
}

impl SendForm {
    /// Returns the request, or the first invalid field.
    pub fn request(&self) -> Result<SendRequest, InvalidField> {
        let mut headers = Vec::new();
        if self.is_json {
            parse_json(&self.content)?;
            headers.push(("content-type".to_owned(), "application/json".to_owned()));
        }
        let key = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Ok(SendRequest {
            text: Some(self.content.clone()),
            base64: None,
            headers,
            delay_ms: delay_ms(&self.delay_s)?.unwrap_or_default(),
            priority: integer("priority", &self.priority)?.unwrap_or_default(),
            dedupe_key: key(&self.dedupe_key),
            order_key: key(&self.order_key),
        })
    }
}

/// Texts of the fields of a stored message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EditForm {
    /// Text of a plain message, or arguments of a call as JSON. `None` if the content cannot be edited.
    pub content: Option<String>,
    pub priority: String,
    pub tries: String,
    /// Time until the next attempt. Empty keeps it.
    pub delay_s: String,
}

impl EditForm {
    /// Returns the fields with the values of a message.
    pub fn from_detail(detail: &MessageDetail) -> Self {
        let message = &detail.message;
        Self {
            content: editable_content(detail),
            priority: message.priority.to_string(),
            tries: message.tries.to_string(),
            delay_s: String::new(),
        }
    }

    /// Returns the changes since the message was loaded, or the first invalid field.
    pub fn changes(&self, detail: &MessageDetail) -> Result<MessageEdit, InvalidField> {
        let before = Self::from_detail(detail);
        let mut edit = MessageEdit::default();
        if self.content != before.content
            && let Some(content) = &self.content
        {
            if is_call(detail) {
                edit.arguments = Some(parse_json(content)?);
            } else {
                edit.text = Some(content.clone());
            }
        }
        if self.priority.trim() != before.priority {
            edit.priority = Some(integer("priority", &self.priority)?.unwrap_or_default());
        }
        if self.tries.trim() != before.tries {
            let tries = integer("tries", &self.tries)?;
            edit.tries = Some(tries.ok_or_else(|| ("tries", "Enter a whole number from 1 on.".to_owned()))?);
        }
        edit.delay_ms = delay_ms(&self.delay_s)?;
        Ok(edit)
    }
}

/// Returns the field that the node has refused, with the reason. The name is empty if the whole message is refused.
pub fn refusal(detail: &str, pointer: Option<&str>) -> InvalidField {
    // The queues check a message, and know nothing about the request that has described it.
    const BEGINNINGS: [(&str, &str); 5] = [
        ("the delay ", "delay"),
        ("the order key ", "order-key"),
        ("the dedupe key ", "dedupe-key"),
        ("the body ", "content"),
        ("`tries` ", "tries"),
    ];
    let reason = detail.split_once("`: ").map_or(detail, |(_, reason)| reason);
    let named = BEGINNINGS
        .iter()
        .find_map(|(beginning, field)| Some((*field, reason.strip_prefix(beginning)?)));

    match (named, pointer) {
        (Some((field, rest)), _) => (field, sentence(&format!("it {rest}"))),
        (None, Some(pointer)) if pointer.starts_with("/arguments") => ("content", sentence(detail)),
        (None, _) => ("", detail.to_owned()),
    }
}

/// Returns true if the message is a call of a function, and false if it is a plain message.
pub fn is_call(detail: &MessageDetail) -> bool {
    !detail.message.function.is_empty()
}

fn editable_content(detail: &MessageDetail) -> Option<String> {
    match (&detail.message.arguments, &detail.body) {
        (Some(arguments), _) if is_call(detail) => serde_json::to_string_pretty(arguments).ok(),
        (_, Some(Body::Text(text))) if !is_call(detail) => Some(text.clone()),
        _ => None,
    }
}

fn parse_json(text: &str) -> Result<Value, InvalidField> {
    serde_json::from_str(text).map_err(|error| ("content", format!("Invalid JSON: {error}.")))
}

fn integer<T: std::str::FromStr>(field: &'static str, text: &str) -> Result<Option<T>, InvalidField> {
    match text.trim() {
        "" => Ok(None),
        text => match text.parse() {
            Ok(number) => Ok(Some(number)),
            Err(_) => Err((field, "Enter a whole number.".to_owned())),
        },
    }
}

/// Parses seconds, with fractions.
fn delay_ms(text: &str) -> Result<Option<u64>, InvalidField> {
    match text.trim() {
        "" => Ok(None),
        text => match text.parse::<f64>() {
            Ok(seconds) if seconds.is_finite() && seconds >= 0.0 => Ok(Some((seconds * 1e3).round() as u64)),
            _ => Err(("delay", "Enter a number of seconds.".to_owned())),
        },
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use cleave_protocol::api::queues::{Message, MessageState};
    use cleave_protocol::{HandlerName, QueueName};
    use serde_json::json;

    use super::*;

    #[test]
    fn refusal_of_the_node_finds_its_field() {
        assert_eq!(
            refusal("message for `mail`: the delay must be at most 366 days", None),
            ("delay", "It must be at most 366 days.".to_owned())
        );
        assert_eq!(refusal("`tries` must be 1 to 1000", Some("/tries")).0, "tries");
        assert_eq!(refusal("expected a string", Some("/arguments/to")).0, "content");
        assert_eq!(refusal("message for `mail`: the queue is full", None).0, "");
    }

    pub fn detail(function: &str, arguments: Option<Value>, body: Option<Body>) -> MessageDetail {
        MessageDetail {
            message: Message {
                id: 7,
                queue: QueueName::parse("mail").unwrap(),
                state: MessageState::Dead,
                function: function.to_owned(),
                attempt: 3,
                tries: 3,
                enqueued_unix_ms: 0,
                due_unix_ms: 0,
                body_bytes: 0,
                arguments,
                last_error: None,
                trace: None,
                attempt_trace: None,
                delayed: false,
                outcome: None,
                priority: 0,
                order_key: None,
            },
            caller: HandlerName::parse("shop").unwrap(),
            headers: Vec::new(),
            body,
            refusals: None,
            attempts: Vec::new(),
        }
    }

    #[test]
    fn invalid_fields_are_named() {
        let form = SendForm {
            content: "{".to_owned(),
            delay_s: " 1.5 ".to_owned(),
            priority: "-3".to_owned(),
            ..SendForm::default()
        };
        let request = form.request().unwrap();
        assert_eq!((request.delay_ms, request.priority), (1_500, -3));
        let fault = |change: fn(&mut SendForm)| {
            let mut form = form.clone();
            change(&mut form);
            form.request().unwrap_err().0
        };
        assert_eq!(fault(|form| form.is_json = true), "content");
        assert_eq!(fault(|form| form.delay_s = "-1".to_owned()), "delay");
        assert_eq!(fault(|form| form.priority = "high".to_owned()), "priority");
    }

    #[test]
    fn only_changed_fields_are_sent() {
        let plain = detail("", None, Some(Body::Text("a\r\nb".to_owned())));
        let mut form = EditForm::from_detail(&plain);
        assert_eq!(form.changes(&plain), Ok(MessageEdit::default()));
        form.tries = "5".to_owned();
        form.content = Some("c".to_owned());
        let edit = form.changes(&plain).unwrap();
        assert_eq!((edit.text.as_deref(), edit.tries), (Some("c"), Some(5)));
        assert_eq!((edit.arguments, edit.priority, edit.delay_ms), (None, None, None));

        let call = detail("shop:email/email.send", Some(json!({"to": "a"})), None);
        let mut form = EditForm::from_detail(&call);
        form.content = Some("{\"to\": \"b\"}".to_owned());
        let edit = form.changes(&call).unwrap();
        assert_eq!((edit.arguments, edit.text), (Some(json!({"to": "b"})), None));

        // Bytes and arguments of an unknown type cannot be edited as text.
        let bytes = detail("", None, Some(Body::Base64("/w==".to_owned())));
        assert_eq!(EditForm::from_detail(&bytes).content, None);
        let unknown = detail("shop:email/email.send", None, Some(Body::Text("x".to_owned())));
        assert_eq!(EditForm::from_detail(&unknown).content, None);
    }
}
