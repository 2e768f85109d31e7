//! `Secrets`: values that are removed from texts for people: log lines, spans and error messages.
//!
//! A secret is found as it is, in a URL and in JSON. Long lines of it are also found alone, because a log line has only
//! one. Other encodings, such as Base64, are not recognized. `Debug` prints no secret.

use std::borrow::Cow;
use std::fmt;

use protocol::log_record::LogRecord;
use protocol::span::Value;
use protocol::{Span, SpanStatus, url};

/// The text that replaces a secret.
const PLACEHOLDER: &str = "[secret]";

/// Minimum length of a line that is found alone, in bytes. Shorter ones can be part of any text.
const LINE_BYTES_MIN: usize = 8;

/// Secrets in all forms in which they are found, longest first.
#[derive(Clone, Default)]
pub struct Secrets(Vec<String>);

impl Secrets {
    /// Collects the values.
    pub fn new<'s>(values: impl IntoIterator<Item = &'s str>) -> Self {
        let mut forms = Vec::new();
        for value in values {
            let lines = value.lines().filter(|line| line.len() >= LINE_BYTES_MIN);
            for text in std::iter::once(value).chain(lines) {
                let json = serde_json::Value::from(text).to_string();
                let quoted = json.strip_prefix('"').and_then(|json| json.strip_suffix('"'));
                forms.extend(quoted.map(str::to_owned));
                forms.extend([text.to_owned(), url::encode(text)]);
            }
        }
        forms.retain(|form| !form.is_empty());
        // A secret can contain another one.
        forms.sort_by(|a, b| b.len().cmp(&a.len()).then_with(|| a.cmp(b)));
        forms.dedup();
        Self(forms)
    }

    /// Returns true if there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a text without the secrets.
    pub fn redact<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let mut redacted = Cow::Borrowed(text);
        for secret in &self.0 {
            if redacted.contains(secret.as_str()) {
                redacted = Cow::Owned(redacted.replace(secret.as_str(), PLACEHOLDER));
            }
        }
        redacted
    }

    /// Returns a text without the secrets, which need not be valid UTF-8.
    pub fn redact_bytes(&self, text: &[u8]) -> Vec<u8> {
        let mut redacted = Vec::with_capacity(text.len());
        for chunk in text.utf8_chunks() {
            redacted.extend_from_slice(self.redact(chunk.valid()).as_bytes());
            redacted.extend_from_slice(chunk.invalid());
        }
        redacted
    }

    /// Returns the length of the longest form of a secret in bytes.
    pub fn longest(&self) -> usize {
        self.0.first().map_or(0, String::len)
    }

    /// Removes the secrets from the texts of a span.
    pub(super) fn redact_span(&self, span: &mut Span) {
        self.redact_in_place(&mut span.name);
        if let SpanStatus::Failed { message, .. } = &mut span.status {
            self.redact_in_place(message);
        }
        for (_, value) in &mut span.attributes {
            if let Value::Text(text) = value {
                self.redact_in_place(text);
            }
        }
        for log in &mut span.logs {
            self.redact_in_place(&mut log.message);
        }
    }

    /// Removes the secrets from a log line.
    pub(super) fn redact_log(&self, line: &mut LogRecord) {
        self.redact_in_place(&mut line.message);
        self.redact_in_place(&mut line.function);
    }

    fn redact_in_place<T: AsRef<str> + From<String>>(&self, text: &mut T) {
        let redacted = match self.redact(text.as_ref()) {
            Cow::Owned(redacted) => redacted,
            Cow::Borrowed(_) => return,
        };
        *text = redacted.into();
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets")
    }
}

#[cfg(test)]
mod tests {
    use protocol::{HandlerName, NodeName, SpanId, TraceId};

    use super::*;
    use crate::clock::Clock;
    use crate::telemetry::Recorder;

    #[test]
    fn secrets_are_found_in_every_form() {
        let secrets = Secrets::new(["hunter2", "hunter2+more", "p\"ss/w", "first line\nx\nsecond line"]);
        for (text, expected) in [
            ("nothing", "nothing"),
            ("a hunter2, hunter2", "a [secret], [secret]"),
            ("hunter2+more", "[secret]"),
            ("?key=p%22ss%2Fw&x", "?key=[secret]&x"),
            (r#"{"key":"p\"ss/w"}"#, r#"{"key":"[secret]"}"#),
            ("the second line, x", "the [secret], x"),
        ] {
            assert_eq!(secrets.redact(text), expected);
        }
        assert_eq!(secrets.redact_bytes(b"\xff hunter2 \xc3"), b"\xff [secret] \xc3");
        assert!(matches!(
            Secrets::default().redact("hunter2"),
            Cow::Borrowed("hunter2")
        ));
        assert_eq!(format!("{secrets:?}"), "Secrets");
    }

    #[test]
    fn secrets_are_hidden_in_the_log_of_every_handler() {
        let (recorder, _) = Recorder::channel(NodeName::home(), Clock::test(1_000));
        recorder.hide_secrets(Secrets::new(["hunter2"]));
        let mut lines = recorder.log_lines();
        for handler in ["mailer", "other"] {
            recorder.record_log(LogRecord {
                unix_ns: 1,
                level: "info".into(),
                message: "the key is hunter2".to_owned(),
                handler: HandlerName::parse(handler).unwrap(),
                node: NodeName::home(),
                function: "GET /?key=hunter2".into(),
                trace_id: TraceId(7),
                span_id: SpanId(8),
                sampled: false,
            });
            let line = lines.try_recv().unwrap();
            assert_eq!(line.message, "the key is [secret]");
            assert_eq!(&*line.function, "GET /?key=[secret]");
        }
    }
}
