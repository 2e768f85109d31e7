//! `MessageContent`: the content of a message as text, formatted JSON or bytes.

use cleave_protocol::api::queues::{Body, MessageDetail};

use crate::format::escape_bidi;
use crate::message_form::is_call;
use crate::{form, json_text};

/// Number of characters that a page shows. Longer texts would make it slow.
const SHOWN_MAX: usize = 100_000;

/// Content for display.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MessageContent {
    /// What it is: `JSON`, `text`, `bytes` or `encoded arguments`.
    pub kind: &'static str,
    /// Text to show, or `None` for bytes.
    pub shown: Option<String>,
    /// True if the text is longer.
    pub is_cut: bool,
    /// Complete content as Base64, for a download.
    pub base64: String,
}

impl MessageContent {
    /// Returns the content of a message as the server sent it.
    pub fn from_detail(detail: &MessageDetail) -> Self {
        if let Some(arguments) = &detail.message.arguments {
            let text = arguments.to_string();
            let pretty = serde_json::to_string_pretty(arguments).ok();
            return Self::text("JSON", pretty.as_ref().unwrap_or(&text), &text);
        }
        match &detail.body {
            Some(Body::Text(text)) if !is_call(detail) => match json_text::pretty(text) {
                Some(pretty) => Self::text("JSON", &pretty, text),
                None => Self::text("text", text, text),
            },
            body => Self {
                kind: if is_call(detail) { "encoded arguments" } else { "bytes" },
                shown: None,
                is_cut: false,
                base64: match body {
                    Some(Body::Base64(base64)) => base64.clone(),
                    Some(Body::Text(text)) => form::encode(text.as_bytes()),
                    None => String::new(),
                },
            },
        }
    }

    fn text(kind: &'static str, formatted: &str, original: &str) -> Self {
        let shown: String = formatted.chars().take(SHOWN_MAX).collect();
        Self {
            kind,
            is_cut: shown.len() < formatted.len(),
            shown: Some(escape_bidi(shown)),
            base64: form::encode(original.as_bytes()),
        }
    }

    /// Returns the address of the complete content for a download.
    pub fn data_url(&self) -> String {
        format!("data:application/octet-stream;base64,{}", self.base64)
    }
}

/// Returns the reason why the content of a message cannot be shown or edited as text.
pub fn unreadable_reason(detail: &MessageDetail) -> &'static str {
    if is_call(detail) {
        "The arguments cannot be decoded, because the handler of their function is missing or has other types now."
    } else {
        "This content is not text."
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message_form::tests::detail;

    #[test]
    fn content_is_shown_by_its_kind() {
        let content =
            |function: &str, body: Body| MessageContent::from_detail(&detail(function, None, Some(body)));
        let json = content("", Body::Text("{\"a\":1}".to_owned()));
        assert_eq!(
            (json.kind, json.shown.as_deref()),
            ("JSON", Some("{\n  \"a\": 1\n}"))
        );
        assert_eq!(
            json.data_url(),
            "data:application/octet-stream;base64,eyJhIjoxfQ=="
        );

        let long = content("", Body::Text("\u{202e}".repeat(SHOWN_MAX + 1)));
        let shown = long.shown.unwrap();
        assert!(long.is_cut && shown.chars().all(|letter| letter == '\u{fffd}'));

        let bytes = content("", Body::Base64("/w==".to_owned()));
        assert_eq!((bytes.kind, bytes.shown), ("bytes", None));
        let call = content("shop:email/email.send", Body::Text("x".to_owned()));
        assert_eq!((call.kind, call.shown), ("encoded arguments", None));
    }

    #[test]
    fn call_without_types_is_not_called_binary() {
        let reason =
            |function| unreadable_reason(&detail(function, None, Some(Body::Base64("/w==".to_owned()))));
        assert_eq!(reason(""), "This content is not text.");
        assert!(reason("shop:email/email.send").contains("cannot be decoded"));
    }
}
