//! Size limits of stored spans. Longer values are truncated and the number of dropped items is recorded. Pure.
//!
//! Spans of this system are always within the limits. Spans from other sources can have any size.
//! The import of OTLP stays within the same limits, including the attributes that preserve an external span.

use std::borrow::Cow;

use cleave_call::telemetry::fields;
use cleave_common::important::keep_important;
use cleave_protocol::span::{Attribute, LOG_BYTES_MAX, LOGS_MAX, Value};
use cleave_protocol::stack_text::{STACK_BYTES_MAX, is_stack_attribute, shorten};
use cleave_protocol::{Span, SpanStatus};

/// Maximum length of a name in bytes. Names of requests contain the path.
pub const NAME_BYTES_MAX: usize = 1_024;
/// Maximum length of failure messages and text attributes in bytes.
pub const TEXT_BYTES_MAX: usize = STACK_BYTES_MAX;
/// Maximum length of an attribute key in bytes.
pub const KEY_BYTES_MAX: usize = 256;
/// Maximum number of attributes of a span, equal to OpenTelemetry's default.
pub const ATTRIBUTES_MAX: usize = 128;

/// Truncates a span to the limits. Two attributes count the dropped attributes and log lines.
pub fn truncate_span(span: &mut Span) {
    if span.name.len() > NAME_BYTES_MAX {
        span.name = truncate(&span.name, NAME_BYTES_MAX).into();
    }
    // Some libraries put the traceback into the message.
    if let SpanStatus::Failed { message, .. } = &mut span.status
        && message.len() > TEXT_BYTES_MAX
    {
        *message = shorten(message).into_owned();
    }
    let lines = span.logs.len().saturating_sub(LOGS_MAX);
    span.logs.truncate(LOGS_MAX);
    for log in &mut span.logs {
        truncate_string(&mut log.message, LOG_BYTES_MAX);
        if log.level.len() > KEY_BYTES_MAX {
            log.level = truncate(&log.level, KEY_BYTES_MAX).into();
        }
    }
    let attributes = span.attributes.len().saturating_sub(ATTRIBUTES_MAX);
    if attributes > 0 {
        let kept = keep_important(&span.attributes, ATTRIBUTES_MAX, |(key, _)| {
            is_stack_attribute(key)
        });
        span.attributes = kept.into_iter().cloned().collect();
    }
    for (key, value) in &mut span.attributes {
        if key.len() > KEY_BYTES_MAX {
            *key = truncate(key, KEY_BYTES_MAX).to_owned().into();
        }
        if let Value::Text(text) = value
            && text.len() > TEXT_BYTES_MAX
        {
            *text = limit_text(key, text).into();
        }
    }
    add_dropped_count(&mut span.attributes, fields::ATTRIBUTES_DROPPED, attributes);
    add_dropped_count(&mut span.attributes, fields::LOGS_DROPPED, lines);
}

/// Adds to a counter attribute.
fn add_dropped_count(attributes: &mut Vec<Attribute>, key: &'static str, more: usize) {
    if more == 0 {
        return;
    }
    let more = i64::try_from(more).unwrap_or(i64::MAX);
    let known = attributes.iter_mut().find(|(name, _)| name.as_ref() == key);
    match known {
        Some((_, Value::Int(count))) => *count = count.saturating_add(more),
        _ => attributes.push((key.into(), Value::Int(more))),
    }
}

/// Returns the value of an attribute within its limit. A stack loses its middle, and any other text its end.
pub fn limit_text<'t>(key: &str, text: &'t str) -> Cow<'t, str> {
    if is_stack_attribute(key) {
        shorten(text)
    } else {
        truncate(text, TEXT_BYTES_MAX).into()
    }
}

pub fn truncate(text: &str, bytes: usize) -> &str {
    &text[..text.floor_char_boundary(bytes)]
}

fn truncate_string(text: &mut String, bytes: usize) {
    if text.len() > bytes {
        text.truncate(text.floor_char_boundary(bytes));
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::ErrorCode;
    use cleave_protocol::span::{Log, STACKTRACE};

    use super::*;
    use crate::test_spans::span;

    #[test]
    fn truncates_and_counts_a_million_attributes() {
        let mut huge = span(1, 1, None);
        huge.attributes = (0..1_000_000)
            .map(|at| (format!("key.{at}").into(), Value::Int(at)))
            .collect();
        truncate_span(&mut huge);
        assert_eq!(huge.attributes.len(), ATTRIBUTES_MAX + 1);
        let dropped = (fields::ATTRIBUTES_DROPPED.into(), Value::Int(1_000_000 - 128));
        assert_eq!(huge.attributes.last(), Some(&dropped));
        let again = huge.clone();
        huge.attributes.truncate(ATTRIBUTES_MAX);
        truncate_span(&mut huge);
        assert_eq!(huge.attributes, again.attributes[..ATTRIBUTES_MAX]);
    }

    #[test]
    fn long_texts_end_between_characters() {
        let long = "ö".repeat(10_000);
        let mut span = Span {
            name: long.as_str().into(),
            status: SpanStatus::Failed {
                code: ErrorCode::Trapped,
                message: long.clone(),
            },
            ..span(1, 1, None)
        };
        span.attributes = vec![(long.clone().into(), Value::Text(long.as_str().into()))];
        let log = Log {
            unix_ns: 0,
            level: "info".into(),
            message: format!("x{long}"),
        };
        span.logs = vec![log; LOGS_MAX + 7];
        truncate_span(&mut span);
        assert_eq!(span.name.len(), NAME_BYTES_MAX);
        assert_eq!(span.logs.len(), LOGS_MAX);
        assert_eq!(span.logs[0].message.len(), LOG_BYTES_MAX - 1);
        assert_eq!(span.attributes[0].0.len(), KEY_BYTES_MAX);
        assert_eq!(span.attributes[1], (fields::LOGS_DROPPED.into(), Value::Int(7)));
        let SpanStatus::Failed { message, .. } = &span.status else {
            panic!("it failed");
        };
        assert!(message.len() <= TEXT_BYTES_MAX && message.contains("ö … ö"));
    }

    #[test]
    fn stack_keeps_its_place_and_its_end() {
        let mut span = span(1, 1, None);
        span.attributes = vec![("n".into(), Value::Int(1)); ATTRIBUTES_MAX];
        let stack = format!("{}KeyError", "  File \"app.py\"\n".repeat(1_000));
        span.attributes
            .push((STACKTRACE.into(), Value::Text(stack.into())));

        truncate_span(&mut span);
        let stack = span.text_attribute(STACKTRACE).unwrap();
        assert!(stack.len() <= TEXT_BYTES_MAX && stack.contains("left out") && stack.ends_with("KeyError"));
    }
}
