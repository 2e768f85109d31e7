//! Removes the secrets of handlers from spans, log lines and errors. [`Secrets`] finds them.

use std::sync::OnceLock;

use cleave_common::secrets::Secrets;
use cleave_protocol::log_record::LogRecord;
use cleave_protocol::span::Value;
use cleave_protocol::{CallError, Span, SpanStatus};

/// The secrets that a node has seen. A replaced one stays, because running instances still have it.
///
/// Each deployment with a new secret appends a set that includes the earlier ones, so readers need no lock.
#[derive(Debug, Default)]
pub(super) struct KnownSecrets(OnceLock<Box<(Secrets, Self)>>);

impl KnownSecrets {
    /// Returns all secrets, or `None` if there are none.
    pub(super) fn get(&self) -> Option<&Secrets> {
        let mut last = self.0.get()?;
        while let Some(next) = last.1.0.get() {
            last = next;
        }
        Some(&last.0)
    }

    pub(super) fn add(&self, secrets: Secrets) {
        let mut link = self;
        let mut wanted = Some(secrets).filter(|secrets| !secrets.is_empty());
        while let Some(secrets) = wanted {
            let (known, next) = &**link
                .0
                .get_or_init(|| Box::new((secrets.clone(), Self::default())));
            wanted = known.extended(&secrets);
            link = next;
        }
    }
}

pub(super) fn redact_span(secrets: &Secrets, span: &mut Span) {
    secrets.redact_in_place(&mut span.name);
    if let SpanStatus::Failed { message, .. } = &mut span.status {
        secrets.redact_in_place(message);
    }
    for (_, value) in &mut span.attributes {
        if let Value::Text(text) = value {
            secrets.redact_in_place(text);
        }
    }
    for log in &mut span.logs {
        secrets.redact_in_place(&mut log.message);
    }
}

pub(super) fn redact_log(secrets: &Secrets, line: &mut LogRecord) {
    secrets.redact_in_place(&mut line.message);
    secrets.redact_in_place(&mut line.function);
}

/// Returns the error of a call without the secrets.
pub fn redact_error(secrets: &Secrets, error: CallError) -> CallError {
    // The constructors keep the limits of the texts, which placeholders can make longer.
    let redacted = CallError {
        unsent: error.unsent,
        cut_by_drain: error.cut_by_drain,
        ..CallError::new(error.code, secrets.redact(&error.message))
    };
    match &error.detail {
        Some(detail) => redacted.with_detail(secrets.redact(detail)),
        None => redacted,
    }
}

/// Removes the secrets from all strings of a JSON value.
pub fn redact_json(secrets: &Secrets, value: &mut serde_json::Value) {
    match value {
        serde_json::Value::String(text) => secrets.redact_in_place(text),
        serde_json::Value::Array(items) => items.iter_mut().for_each(|item| redact_json(secrets, item)),
        serde_json::Value::Object(fields) => {
            fields.values_mut().for_each(|field| redact_json(secrets, field))
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::{HandlerName, NodeName, SpanId, TraceId};

    use super::*;
    use crate::telemetry::Recorder;
    use cleave_common::clock::Clock;

    #[test]
    fn later_secrets_are_hidden_together_with_earlier_ones() {
        let known = KnownSecrets::default();
        known.add(Secrets::NONE);
        assert!(known.get().is_none());

        for secret in ["first", "second", "first", "third"] {
            known.add(Secrets::new([secret]));
        }
        let redacted = known.get().unwrap().redact("first, second, third");
        assert_eq!(redacted, "[secret], [secret], [secret]");
    }

    #[test]
    fn secrets_are_hidden_in_errors() {
        let secrets = Secrets::new(["hunter2"]);
        let error = CallError::new(cleave_protocol::ErrorCode::Trapped, "a hunter2").with_detail("b hunter2");
        let error = redact_error(&secrets, error.unsent());
        assert_eq!(error.message, "a [secret]");
        assert_eq!(
            (error.detail.as_deref(), error.unsent),
            (Some("b [secret]"), true)
        );
        let mut value = serde_json::json!({"denied": [7, "hunter2"]});
        redact_json(&secrets, &mut value);
        assert_eq!(value, serde_json::json!({"denied": [7, "[secret]"]}));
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
