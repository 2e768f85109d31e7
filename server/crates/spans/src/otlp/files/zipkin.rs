//! Version 2 of Zipkin's JSON: a list of spans, a list of traces that are such lists, or single spans.
//!
//! Times are in microseconds, and all tags are strings. Both sides of a call can have the same id. The server's span then
//! gets its own id and becomes the child of the client's span, as in OpenTelemetry.

use std::collections::{HashMap, HashSet};

use cleave_call::telemetry::fields;

use super::super::json::{self, Groups, Nested, Number, OrDefault, Pairs, Values, messages};
use super::super::model::{
    self, Event, InstrumentationScope, KeyValue, ResourceSpans, Span, SpanKind, Status, StatusCode,
    find_text, text_attribute,
};
use super::super::{Error, budget};
use super::jaeger::{parse_id, parse_kind};
use crate::service_calls::SECOND_ID_MASK;

messages! {
    /// A span as it is in the file.
    pub(super) struct ZipkinSpan {
        "traceId" => trace: String as OrDefault,
        "id" => id: String as OrDefault,
        "parentId" => parent: String as OrDefault,
        "name" => name: String as OrDefault,
        "kind" => kind: String as OrDefault,
        "timestamp" => start_us: u64 as Number,
        "duration" => duration_us: u64 as Number,
        /// True for a server's span that has the id of the client's span.
        "shared" => is_shared: bool as OrDefault,
        "localEndpoint" => local: Option<Endpoint> as Nested,
        "remoteEndpoint" => remote: Option<Endpoint> as Nested,
        "annotations" => annotations: Vec<Annotation> as Values,
        "tags" => tags: Vec<KeyValue> as Pairs,
    }

    struct Endpoint {
        "serviceName" => service: String as OrDefault,
        "ipv4" | "ipv6" => address: String as OrDefault,
        "port" => port: u64 as Number,
    }

    struct Annotation {
        "timestamp" => at_us: u64 as Number,
        "value" => text: String as OrDefault,
    }
}

/// Reads the spans of a document.
pub(super) fn read(document: &[u8]) -> Result<Vec<ZipkinSpan>, Error> {
    let spans = match document.strip_prefix(b"[").map(<[u8]>::trim_ascii_start) {
        None if budget::take_span() => return Ok(vec![json::message(document)?]),
        None => return Err(Error::TooMany),
        Some([b'[', ..]) => serde_json::from_slice(document).map(|traces: Vec<Groups<Vec<ZipkinSpan>>>| {
            traces.into_iter().flat_map(|trace| trace.0).collect()
        }),
        Some(_) => serde_json::from_slice(document).map(|spans: Groups<Vec<ZipkinSpan>>| spans.0),
    };
    spans.map_err(|error| {
        if budget::is_exceeded() {
            return Error::TooMany;
        }
        Error::File(format!("the list is not in Zipkin's format: {error}"))
    })
}

/// Converts spans, each with a resource of its own.
pub(super) fn convert(spans: Vec<ZipkinSpan>) -> Vec<ResourceSpans> {
    let mut spans: Vec<Converted> = spans.into_iter().map(ZipkinSpan::convert).collect();
    separate_shared_ids(&mut spans);
    let wrap = |one: Converted| {
        let mut resource = model::resource_spans(vec![text_attribute(fields::SERVICE_NAME, one.service)]);
        model::add_span(&mut resource, one.scope, one.span);
        resource
    };
    spans.into_iter().map(wrap).collect()
}

struct Converted {
    service: String,
    scope: InstrumentationScope,
    span: Span,
    is_shared: bool,
}

/// Gives shared spans of servers their own ids. A child of such an id belongs to the server if it is from its service.
fn separate_shared_ids(spans: &mut [Converted]) {
    let key = |span: &Span, id: &[u8]| model::trace_id(&span.trace_id).zip(model::span_id(id));
    let clients: HashSet<_> = spans
        .iter()
        .filter(|one| one.span.kind == SpanKind::Client as i32)
        .filter_map(|one| key(&one.span, &one.span.span_id))
        .collect();
    let mut servers = HashMap::new();
    for one in spans.iter_mut() {
        let id = key(&one.span, &one.span.span_id).filter(|_| one.span.kind == SpanKind::Server as i32);
        // Some tracers do not write `shared`.
        let id = id.filter(|id| one.is_shared || clients.contains(id));
        one.is_shared = id.is_some();
        if let Some(id) = id {
            let own = (id.1.0 ^ SECOND_ID_MASK).max(1).to_be_bytes();
            one.span.parent_span_id = std::mem::replace(&mut one.span.span_id, own.to_vec());
            servers.insert(id, (one.service.clone(), own));
        }
    }
    for one in spans.iter_mut().filter(|one| !one.is_shared) {
        let server = key(&one.span, &one.span.parent_span_id).and_then(|parent| servers.get(&parent));
        if let Some((_, own)) = server.filter(|(service, _)| *service == one.service) {
            one.span.parent_span_id = own.to_vec();
        }
    }
}

impl ZipkinSpan {
    fn convert(self) -> Converted {
        let mut attributes = self.tags;
        let mut take = |key| model::take_text(&mut attributes, key);
        let scope = InstrumentationScope {
            name: take(fields::SCOPE_NAME)
                .or_else(|| take("otel.library.name"))
                .unwrap_or_default(),
            version: take(fields::SCOPE_VERSION).unwrap_or_default(),
            ..InstrumentationScope::default()
        };
        // The tag `error` marks a failure even if it is empty.
        let (code, message) = match (take("error"), take(fields::STATUS_CODE).as_deref()) {
            (Some(message), _) => (StatusCode::Error, message),
            (None, Some("ERROR")) => (StatusCode::Error, String::new()),
            (None, Some("OK")) => (StatusCode::Ok, String::new()),
            (None, _) => (StatusCode::Unset, String::new()),
        };
        let kind = parse_kind(&self.kind.to_ascii_lowercase());
        let local = self.local.unwrap_or_default();
        let remote = self.remote.unwrap_or_default();
        let is_message = matches!(kind, SpanKind::Producer | SpanKind::Consumer);
        let port = if remote.port == 0 { String::new() } else { remote.port.to_string() };
        for (key, text) in [
            // The remote endpoint of a message is its broker.
            (
                if is_message { fields::MESSAGING_SYSTEM } else { fields::PEER_SERVICE },
                remote.service,
            ),
            ("network.peer.address", remote.address),
            ("network.peer.port", port),
            ("network.local.address", local.address),
        ] {
            if !text.is_empty() && find_text(&attributes, key).is_none() {
                attributes.push(text_attribute(key, text));
            }
        }
        let event = |annotation: Annotation| Event {
            time_unix_nano: annotation.at_us.saturating_mul(1_000),
            name: annotation.text,
            ..Event::default()
        };
        let start = self.start_us.saturating_mul(1_000);
        let span = Span {
            trace_id: parse_id(&self.trace, 32),
            span_id: parse_id(&self.id, 16),
            parent_span_id: parse_id(&self.parent, 16),
            name: self.name,
            kind: kind as i32,
            start_time_unix_nano: start,
            end_time_unix_nano: start.saturating_add(self.duration_us.saturating_mul(1_000)),
            attributes,
            events: self.annotations.into_iter().map(event).collect(),
            status: Some(Status {
                message,
                code: code as i32,
            }),
            ..Span::default()
        };
        Converted {
            service: local.service,
            scope,
            span,
            is_shared: self.is_shared,
        }
    }
}
