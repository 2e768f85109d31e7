//! `GuestSpans`: the spans that a guest makes itself during one call.
//!
//! They are recorded when the call ends. Whatever the guest reports, they lie below its call and within its time, have
//! ids of their own, and cannot pass for calls between handlers. The guest's id is kept as an attribute: instances that
//! start from one snapshot repeat their random ids, and a trace stores only one span for an id.
//!
//! Failed spans have limits of their own, so that no number of other spans displaces them.

use std::iter;

use cleave_protocol::span::{Attribute, Link, Log, Value};
use cleave_protocol::{ErrorCode, Span, SpanId, SpanKind, SpanStatus};

use super::{Recorder, fields, new_span_id};

/// Further spans of a call are counted, unless fewer than so many have failed and they fail too.
const SPANS_MAX: usize = 256;
/// Further attributes, events and links of a span are counted.
pub const ITEMS_MAX: usize = 32;
/// Longest name, key or value.
pub const TEXT_BYTES_MAX: usize = 1_024;

/// The attributes and events of all failed spans of a call, and of all others. Further spans lose theirs.
const DETAIL_BYTES_MAX: usize = 256 << 10;

/// Attributes with these beginnings tell Cleave what a span is.
const RESERVED_PREFIXES: [&str; 4] = ["cleave.", "otel.", "resource.", "service."];

/// A span as its guest has reported it. Its texts and lists are within the limits.
#[derive(Debug, Default)]
pub struct ReportedSpan {
    pub id: String,
    pub parent_id: String,
    /// `client`, `internal` and so on.
    pub kind: String,
    pub name: String,
    /// The library that has made it.
    pub scope_name: String,
    pub scope_version: String,
    pub start_unix_ns: u64,
    pub end_unix_ns: u64,
    pub attributes: Vec<Attribute>,
    pub dropped_attributes: usize,
    pub events: Vec<ReportedEvent>,
    pub dropped_events: usize,
    pub links: Vec<Link>,
    pub dropped_links: usize,
    pub error: Option<String>,
}

/// An event of a [`ReportedSpan`].
#[derive(Debug)]
pub struct ReportedEvent {
    pub name: String,
    pub unix_ns: u64,
    pub attributes: Vec<Attribute>,
}

/// A span that has started or ended.
#[derive(Debug)]
struct Entry {
    id: SpanId,
    reported: ReportedSpan,
    is_open: bool,
}

/// The spans of one call.
#[derive(Debug, Default)]
pub struct GuestSpans {
    entries: Vec<Entry>,
    dropped: i64,
    /// The spans that have started beyond the limit, and have not ended.
    dropped_open: i64,
    failed: usize,
    detail_bytes: usize,
    failed_detail_bytes: usize,
}

impl ReportedSpan {
    fn detail_bytes(&self) -> usize {
        let of_events = self.events.iter().flat_map(|event| &event.attributes);
        let attributes = self
            .attributes
            .iter()
            .chain(of_events)
            .map(|(key, value)| match value {
                Value::Text(text) => key.len() + text.len(),
                _ => key.len(),
            });
        attributes
            .chain(self.events.iter().map(|event| event.name.len()))
            .sum()
    }
}

impl ReportedEvent {
    /// Returns its readable form, with a time between the start and the end of its span.
    fn to_log(&self, start: u64, end: u64) -> Log {
        let pairs = self
            .attributes
            .iter()
            .map(|(key, value)| format!(" {key}={value}"));
        let mut message = String::from_iter(iter::once(self.name.clone()).chain(pairs));
        message.truncate(message.floor_char_boundary(TEXT_BYTES_MAX));
        Log {
            unix_ns: self.unix_ns.clamp(start, end),
            level: "event".into(),
            message,
        }
    }
}

/// Adds all links but the first to the attributes of their span, as for the spans of other programs.
fn add_further_links(attributes: &mut Vec<Attribute>, links: &[Link], dropped: usize) {
    if dropped > 0 {
        attributes.push((fields::DROPPED_LINKS.into(), Value::Int(dropped as i64)));
    }
    for (number, link) in links.iter().enumerate().skip(1) {
        let ids = format!("{}-{}", link.trace_id, link.span_id);
        attributes.push((
            format!("{}{number}", fields::LINK).into(),
            Value::Text(ids.into()),
        ));
    }
}

/// Adds the names and attributes of events to those of their span, as for the spans of other programs. Queries and the
/// export read them there.
fn add_event_details(attributes: &mut Vec<Attribute>, events: Vec<ReportedEvent>) {
    let detailed = Vec::from_iter(
        events
            .into_iter()
            .enumerate()
            .filter(|(_, event)| !event.attributes.is_empty()),
    );
    if detailed.is_empty() {
        return;
    }

    let lines = Vec::from_iter(detailed.iter().map(|(line, _)| line.to_string()));
    attributes.push((fields::EVENT_LINES.into(), Value::Text(lines.join(" ").into())));
    for (_, event) in detailed {
        attributes.push((fields::EVENT.into(), Value::Text(event.name.into())));
        for (key, value) in event.attributes {
            attributes.push((format!("{}{key}", fields::EVENT_ATTRIBUTE).into(), value));
        }
    }
}

impl GuestSpans {
    /// Notes that a span has started. Until it ends, it is the parent of the guest's calls.
    pub fn start(&mut self, id: String, unix_ns: u64) {
        if self.entries.len() >= SPANS_MAX {
            self.dropped_open += 1;
            return;
        }

        let parent_id = self.innermost().map(|(id, _)| id.to_owned());
        self.add(
            ReportedSpan {
                id,
                parent_id: parent_id.unwrap_or_default(),
                kind: "internal".to_owned(),
                name: "a span that did not end".to_owned(),
                start_unix_ns: unix_ns,
                end_unix_ns: u64::MAX,
                ..ReportedSpan::default()
            },
            true,
        );
    }

    /// Completes a span. Some libraries never report its start.
    pub fn end(&mut self, mut reported: ReportedSpan) {
        let is_failed = reported.error.is_some();
        let bytes = if is_failed { &mut self.failed_detail_bytes } else { &mut self.detail_bytes };
        *bytes = bytes.saturating_add(reported.detail_bytes());
        if *bytes > DETAIL_BYTES_MAX {
            reported.dropped_attributes += std::mem::take(&mut reported.attributes).len();
            reported.dropped_events += std::mem::take(&mut reported.events).len();
        }

        self.failed += usize::from(is_failed);
        let mut entries = self.entries.iter_mut().rev();
        if let Some(entry) = entries.find(|entry| entry.is_open && entry.reported.id == reported.id) {
            (entry.reported, entry.is_open) = (reported, false);
            return;
        }

        self.dropped_open -= i64::from(self.dropped_open > 0);
        if self.entries.len() < SPANS_MAX || is_failed && self.failed <= SPANS_MAX {
            self.add(reported, false);
        } else {
            self.dropped += 1;
        }
    }

    fn add(&mut self, reported: ReportedSpan, is_open: bool) {
        self.entries.push(Entry {
            id: new_span_id(),
            reported,
            is_open,
        });
    }

    /// Returns the latest span that has not ended: its id in the guest, and its id in the trace.
    pub fn innermost(&self) -> Option<(&str, SpanId)> {
        let entry = self.entries.iter().rfind(|entry| entry.is_open)?;
        Some((&entry.reported.id, entry.id))
    }

    /// Records them below the span of their call, which has ended.
    pub fn record(self, call: &mut Span, recorder: &Recorder) {
        let parents = Vec::from_iter(self.entries.iter().map(|child| {
            let mut others = self.entries.iter().filter(|other| other.id != child.id);
            let parent = others.find(|other| other.reported.id == child.reported.parent_id);
            parent.map_or(call.span_id, |parent| parent.id)
        }));
        let ids = Vec::from_iter(
            self.entries
                .iter()
                .map(|entry| (entry.reported.id.parse().ok(), entry.id)),
        );
        for (mut entry, parent) in self.entries.into_iter().zip(parents) {
            for link in entry
                .reported
                .links
                .iter_mut()
                .filter(|link| link.trace_id == call.trace_id)
            {
                let linked = ids.iter().find(|(of_guest, _)| *of_guest == Some(link.span_id));
                link.span_id = linked.map_or(link.span_id, |(_, id)| *id);
            }
            recorder.record(entry.into_span(parent, call));
        }

        let dropped = self.dropped + self.dropped_open;
        if dropped > 0 {
            call.attributes
                .push((fields::SPANS_DROPPED.into(), Value::Int(dropped)));
        }
    }
}

impl Entry {
    fn into_span(self, parent: SpanId, call: &Span) -> Span {
        let reported = self.reported;
        let call_end = call.start_unix_ns.saturating_add(call.duration_ns);
        let start = reported.start_unix_ns.clamp(call.start_unix_ns, call_end);
        let end = reported.end_unix_ns.clamp(start, call_end);

        let mut attributes = reported.attributes;
        let count = attributes.len();
        attributes.retain(|(key, _)| !RESERVED_PREFIXES.iter().any(|prefix| key.starts_with(prefix)));
        let dropped = [
            (
                fields::ATTRIBUTES_DROPPED,
                reported.dropped_attributes + count - attributes.len(),
            ),
            (fields::LOGS_DROPPED, reported.dropped_events),
        ];
        for (key, count) in dropped.into_iter().filter(|(_, count)| *count > 0) {
            attributes.push((key.into(), Value::Int(count as i64)));
        }
        attributes.push((fields::GUEST_KIND.into(), Value::Text(reported.kind.into())));
        let origin = [
            (fields::GUEST_SPAN_ID, reported.id),
            (fields::GUEST_SCOPE_NAME, reported.scope_name),
            (fields::GUEST_SCOPE_VERSION, reported.scope_version),
        ];
        for (key, text) in origin.into_iter().filter(|(_, text)| !text.is_empty()) {
            attributes.push((key.into(), Value::Text(text.into())));
        }

        let logs = Vec::from_iter(reported.events.iter().map(|event| event.to_log(start, end)));
        add_further_links(&mut attributes, &reported.links, reported.dropped_links);
        add_event_details(&mut attributes, reported.events);
        Span {
            trace_id: call.trace_id,
            span_id: self.id,
            parent_id: Some(parent),
            kind: SpanKind::Internal,
            handler: call.handler.clone(),
            node: call.node.clone(),
            name: reported.name.into(),
            start_unix_ns: start,
            duration_ns: end - start,
            status: reported
                .error
                .map_or(SpanStatus::Ok, |message| SpanStatus::Failed {
                    code: ErrorCode::Application,
                    message,
                }),
            peer: None,
            transport: None,
            cold: None,
            stages: None,
            link: reported.links.first().copied(),
            attributes,
            logs,
        }
    }
}

#[cfg(test)]
mod tests {
    use cleave_common::clock::Clock;
    use cleave_protocol::{HandlerName, NodeName};

    use super::*;
    use crate::telemetry::{OpenSpan, unsampled_context};

    /// Returns the span of a call from 100 to 200 ns, and those of its guest.
    fn record(spans: GuestSpans) -> (Span, Vec<Span>) {
        let (recorder, mut recorded) = Recorder::channel(NodeName::home(), Clock::system());
        let handler = HandlerName::parse("orders").unwrap();
        let mut open = OpenSpan::begin_always(
            &recorder,
            &unsampled_context(),
            SpanKind::Server,
            &handler,
            &"f".into(),
        );
        let mut call = Span {
            start_unix_ns: 100,
            duration_ns: 100,
            ..open.span_mut().clone()
        };
        open.discard();

        spans.record(&mut call, &recorder);
        (
            call,
            iter::from_fn(|| recorded.try_recv().ok().map(|span| *span)).collect(),
        )
    }

    fn reported(id: &str, parent_id: &str) -> ReportedSpan {
        ReportedSpan {
            id: id.to_owned(),
            parent_id: parent_id.to_owned(),
            name: id.to_owned(),
            start_unix_ns: 120,
            end_unix_ns: 150,
            ..ReportedSpan::default()
        }
    }

    #[test]
    fn spans_keep_their_nesting_below_the_call() {
        let mut spans = GuestSpans::default();
        spans.start("outer".to_owned(), 110);
        spans.start("inner".to_owned(), 120);
        let (_, inner) = spans.innermost().unwrap();
        spans.end(reported("inner", "outer"));
        assert_eq!(spans.innermost().unwrap().0, "outer");
        spans.end(reported("stray", "a span of another system"));

        let (call, spans) = record(spans);
        let parents = Vec::from_iter(spans.iter().map(|span| span.parent_id.unwrap()));
        assert_eq!(parents, [call.span_id, spans[0].span_id, call.span_id]);
        assert_eq!((spans[1].span_id, spans[1].duration_ns), (inner, 30));
        assert_eq!(
            (&*spans[0].name, spans[0].duration_ns),
            ("a span that did not end", 90)
        );
    }

    #[test]
    fn later_spans_of_a_large_call_lose_their_attributes() {
        let mut spans = GuestSpans::default();
        for _ in 0..3 {
            let large = Value::Text("x".repeat(DETAIL_BYTES_MAX / 2 - 1).into());
            spans.end(ReportedSpan {
                attributes: vec![("k".into(), large)],
                ..reported("large", "")
            });
        }

        let (_, spans) = record(spans);
        let dropped = Vec::from_iter(
            spans
                .iter()
                .map(|span| span.int_attribute(fields::ATTRIBUTES_DROPPED)),
        );
        assert_eq!(dropped, [None, None, Some(1)]);
    }

    #[test]
    fn failed_spans_are_kept_whole_beyond_the_limits_of_the_others() {
        let mut spans = GuestSpans::default();
        let with_text = |bytes: usize| ReportedSpan {
            attributes: vec![("k".into(), Value::Text("x".repeat(bytes).into()))],
            ..reported("a", "")
        };
        (0..SPANS_MAX + 2).for_each(|_| spans.end(with_text(4_000)));
        for _ in 0..SPANS_MAX + 3 {
            spans.start("a".to_owned(), 110);
            spans.end(ReportedSpan {
                error: Some("no rate".to_owned()),
                ..with_text(1)
            });
        }
        spans.start("never ends".to_owned(), 110);

        let (call, spans) = record(spans);
        let failed = spans.iter().filter(|span| span.status != SpanStatus::Ok);
        assert_eq!(
            failed.filter(|span| span.text_attribute("k").is_some()).count(),
            SPANS_MAX
        );
        assert_eq!(call.int_attribute(fields::SPANS_DROPPED), Some(2 + 3 + 1));
    }

    #[test]
    fn guest_cannot_leave_its_call_or_its_limits() {
        let mut spans = GuestSpans::default();
        for _ in 0..SPANS_MAX + 3 {
            spans.start("same".to_owned(), 0);
            spans.end(ReportedSpan {
                start_unix_ns: 0,
                end_unix_ns: 900,
                attributes: vec![(fields::EDGE.into(), Value::Int(1))],
                ..reported("same", "none")
            });
        }

        let (call, spans) = record(spans);
        assert_eq!(
            (spans.len(), call.int_attribute(fields::SPANS_DROPPED)),
            (SPANS_MAX, Some(3))
        );
        assert_eq!((spans[0].start_unix_ns, spans[0].duration_ns), (100, 100));
        assert_eq!(spans[0].int_attribute(fields::EDGE), None);
        assert_ne!(spans[0].span_id, spans[1].span_id);
    }
}
