//! Converts events of a span to log lines.
//!
//! A log line is the readable form of an event. The name and attributes of the event are kept as attributes of the
//! span, so that the event is exported unchanged and can be searched by name.

use cleave_call::telemetry::fields;
use cleave_common::important::keep_important;
use cleave_protocol::span::{Attribute, LOG_BYTES_MAX, LOGS_MAX, Log};

use super::super::conventions::{EVENT_LEVEL, EXCEPTION, LOG_EVENT};
use super::super::model::{Event, find_text};
use super::values::{BoundedAttributes, own_attribute, text_value, value_to_json};
use crate::span_limits::truncate;

/// Maximum length of a level.
const LEVEL_BYTES_MAX: usize = 16;

/// Returns as many events as a span keeps. Exceptions are dropped last.
pub(super) fn kept_events(events: &[Event]) -> Vec<&Event> {
    keep_important(events, LOGS_MAX, |event| event.name == EXCEPTION)
}

/// Converts events to log lines.
pub(super) fn events_to_logs(events: &[&Event], start_unix_ns: u64) -> Vec<Log> {
    events
        .iter()
        .map(|event| event_to_log(event, start_unix_ns))
        .collect()
}

/// Returns the events that a log line cannot represent completely, each with the index of its line.
fn detailed_events<'e>(events: &[&'e Event]) -> impl Iterator<Item = (usize, &'e Event)> {
    let events = events.iter().copied().enumerate();
    events.filter(|(_, event)| {
        event.name == EXCEPTION || (!event.attributes.is_empty() && own_log_line(event).is_none())
    })
}

/// Returns an attribute with the indices of the lines whose event is kept, or `None` if there are none.
pub(super) fn event_lines_attribute(events: &[&Event]) -> Option<Attribute> {
    let lines: Vec<String> = detailed_events(events)
        .map(|(line, _)| line.to_string())
        .collect();
    (!lines.is_empty()).then(|| own_attribute(fields::EVENT_LINES, text_value(&lines.join(" "))))
}

/// Returns the number of attributes that the exceptions need. That includes the names of the events before them, by which
/// an event is matched with its line.
pub(super) fn exception_attributes(events: &[&Event]) -> usize {
    let needed = detailed_events(up_to_last_exception(events))
        .map(|(_, event)| 1 + if event.name == EXCEPTION { event.attributes.len() } else { 0 });
    needed.sum()
}

fn up_to_last_exception<'l, 'e>(events: &'l [&'e Event]) -> &'l [&'e Event] {
    let last = events.iter().rposition(|event| event.name == EXCEPTION);
    &events[..last.map_or(0, |last| last + 1)]
}

/// Adds the name of each such event, followed by its attributes. Uses the places of [`exception_attributes`].
pub(super) fn keep_event_details(events: &[&Event], attributes: &mut BoundedAttributes) {
    for (_, event) in detailed_events(events) {
        attributes.release(1);
        attributes.push(own_attribute(fields::EVENT, text_value(&event.name)));
        if event.name == EXCEPTION {
            attributes.release(event.attributes.len());
        }
        let pairs = event.attributes.iter();
        pairs.for_each(|pair| attributes.add(fields::EVENT_ATTRIBUTE, pair));
    }
}

/// Returns level and message if the event is a log line of Cleave.
fn own_log_line(event: &Event) -> Option<(&str, &str)> {
    let text = |key| find_text(&event.attributes, key);
    let line = (text(fields::LOG_LEVEL)?, text(fields::LOG_MESSAGE)?);
    (event.name == LOG_EVENT).then_some(line)
}

fn event_to_log(event: &Event, start_unix_ns: u64) -> Log {
    let line = |level: &str, message: &str| Log {
        unix_ns: if event.time_unix_nano == 0 { start_unix_ns } else { event.time_unix_nano },
        level: truncate(level, LEVEL_BYTES_MAX).into(),
        message: truncate(message, LOG_BYTES_MAX).to_owned(),
    };
    if let Some((level, message)) = own_log_line(event) {
        return line(level, message);
    }
    if event.name == EXCEPTION {
        let text = |key| find_text(&event.attributes, key);
        let kind = text(fields::EXCEPTION_TYPE).unwrap_or(EXCEPTION);
        let message = text(fields::EXCEPTION_MESSAGE).unwrap_or_default();
        return line("error", &format!("{kind}: {message}"));
    }
    let pairs = event.attributes.iter();
    let pairs = pairs.map(|pair| format!("{}={}", pair.key, value_to_json(pair.value.as_ref())));
    let words: Vec<String> = std::iter::once(event.name.clone()).chain(pairs).collect();
    line(EVENT_LEVEL, &words.join(" "))
}
