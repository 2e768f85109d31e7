//! Converts OTLP spans for the store. Cleave's own spans are restored exactly; external ones keep data
//! that has no field here as attributes.
//!
//! Promises: an invalid span is rejected alone, with a reason. All fields are limited in number and length. The store
//! keeps names forever, so their number is limited too, and no sender can fill it with them.

use std::borrow::Cow;
use std::collections::HashSet;

use cleave_call::telemetry::fields;
use cleave_common::characters::is_unsafe;
use cleave_common::clock::Clock;
use cleave_protocol::name::traced::TRACED_NAME_BYTES_MAX;
use cleave_protocol::readable::decode_letters;
use cleave_protocol::span::{Attribute, Link, STACKTRACE, Stages, Value};
use cleave_protocol::stack_text::shorten;
use cleave_protocol::{
    EdgeName, ErrorCode, HandlerName, NodeName, Span, SpanId, SpanKind, SpanStatus, TraceId, Transport,
};
use parking_lot::Mutex;

use super::conventions::SCOPE;
use super::model::{self, InstrumentationScope, KeyValue, Resource, TracesData, find_text};
use crate::span_limits::{ATTRIBUTES_MAX, NAME_BYTES_MAX, truncate};
use crate::stages::{self, CALLEE_KEYS, CALLER_KEYS};

mod logs;
mod shared_ids;
pub(super) mod slug;
mod values;

use shared_ids::SharedIds;
use slug::{service_slug, slug};
use values::{BoundedAttributes, own_attribute, text_value};

/// Maximum number of links per span.
const LINKS_MAX: usize = 32;
/// Maximum number of new names (services, hosts, edges and placements) that senders can add until the next restart.
const NAMES_MAX: usize = 4_096;
/// Maximum time that a sender's clock may be ahead. The store deletes in order of time, so a span from the next century
/// would block the deletion of everything behind it.
const CLOCK_SKEW_NS_MAX: u64 = 24 * 60 * 60 * 1_000_000_000;
/// Maximum number of reasons in one response.
const REASONS_MAX: usize = 3;

/// Result of converting a body.
#[derive(Debug, Default)]
pub struct Ingested {
    /// Accepted spans.
    pub spans: Vec<Span>,
    /// Number of rejected spans.
    pub rejected: u64,
    /// Reasons for the first rejections.
    pub reasons: Vec<String>,
}

/// Converts received spans. It remembers names and ids across bodies.
#[derive(Debug)]
pub struct SpanConverter {
    clock: Clock,
    names: Mutex<HashSet<Box<str>>>,
    shared_ids: Mutex<SharedIds>,
}

impl SpanConverter {
    /// Creates a converter that has seen no spans.
    pub fn new(clock: Clock) -> Self {
        Self {
            clock,
            names: Mutex::default(),
            shared_ids: Mutex::default(),
        }
    }

    /// Converts the spans of a body.
    pub fn convert(&self, data: &TracesData) -> Ingested {
        let latest_ns = self.clock.unix_ns().saturating_add(CLOCK_SKEW_NS_MAX);
        let mut ingested = Ingested::default();
        for (resource, scope, span) in model::spans(data) {
            match self.convert_span(resource, scope, span, latest_ns) {
                Ok(span) => ingested.spans.push(span),
                Err(reason) => {
                    ingested.rejected += 1;
                    if ingested.reasons.len() < REASONS_MAX
                        && !ingested.reasons.iter().any(|known| known == reason)
                    {
                        ingested.reasons.push(reason.to_owned());
                    }
                }
            }
        }
        ingested
    }

    fn convert_span(
        &self,
        resource: &Resource,
        scope: &InstrumentationScope,
        span: &model::Span,
        latest_ns: u64,
    ) -> Result<Span, &'static str> {
        let trace_id = model::trace_id(&span.trace_id)
            .ok_or("a span has no trace id of 16 bytes that are not all zero")?;
        let span_id =
            model::span_id(&span.span_id).ok_or("a span has no id of 8 bytes that are not all zero")?;
        let start_unix_ns = span.start_time_unix_nano;
        if start_unix_ns == 0 {
            return Err("a span has no start time");
        }
        if start_unix_ns > latest_ns || span.end_time_unix_nano > i64::MAX as u64 {
            return Err("a span starts more than a day ahead of this machine's clock");
        }
        // The span of a guest is exported in the scope of its library.
        let of_guest = find_text(&span.attributes, fields::GUEST_SCOPE_NAME);
        let is_ours = scope.name == SCOPE || of_guest == Some(scope.name.as_str());
        let service = find_text(&resource.attributes, fields::SERVICE_NAME).unwrap_or_default();
        let handler = self.handler(service, is_ours);
        let node = self.node(resource, &handler);
        let mut out = Span {
            trace_id,
            span_id,
            parent_id: model::span_id(&span.parent_span_id).filter(|parent| *parent != span_id),
            kind: kind(span.kind),
            handler,
            node,
            name: truncate(&span.name, NAME_BYTES_MAX).into(),
            start_unix_ns,
            duration_ns: span.end_time_unix_nano.saturating_sub(start_unix_ns),
            status: SpanStatus::Ok,
            peer: None,
            transport: None,
            cold: None,
            stages: None,
            link: None,
            attributes: Vec::new(),
            logs: Vec::new(),
        };
        if is_ours {
            self.fill_own_span(&mut out, span);
        } else {
            self.fill_external_span(&mut out, (resource, scope, service), span);
            self.separate_shared_id(&mut out, (trace_id, span_id));
        }
        Ok(out)
    }

    /// Replaces the span id if the other side of the call has used the same one before.
    fn separate_shared_id(&self, span: &mut Span, id: (TraceId, SpanId)) {
        let is_server = match span.kind {
            SpanKind::Client => false,
            SpanKind::Server => true,
            _ => return,
        };
        let mut shared_ids = self.shared_ids.lock();
        let new_id = shared_ids.id_for_side(id, is_server);
        if new_id != span.span_id && is_server {
            span.parent_id = Some(span.span_id);
        }
        span.span_id = new_id;
    }

    /// Returns true if the name is known or could be added.
    fn intern_name(&self, name: &str) -> bool {
        let mut names = self.names.lock();
        if names.contains(name) {
            return true;
        }
        let is_below_limit = names.len() < NAMES_MAX;
        if is_below_limit {
            names.insert(name.into());
        }
        is_below_limit
    }

    fn handler(&self, service: &str, is_ours: bool) -> HandlerName {
        let name = handler_name_for_service(service);
        let name = if is_ours || !name.is_reserved() { name } else { slug_as_handler(service) };
        if self.intern_name(name.as_str()) {
            name
        } else {
            HandlerName::parse("other").expect("`other` is a valid name")
        }
    }

    /// Returns the node of a span. For an external one it is named after the host or, without a host, after the service.
    fn node(&self, resource: &Resource, handler: &HandlerName) -> NodeName {
        let own = find_text(&resource.attributes, fields::NODE).and_then(|node| NodeName::parse(node).ok());
        let node = own
            .or_else(|| {
                let host = find_text(&resource.attributes, fields::HOST_NAME)?;
                let node = NodeName::parse(&slug(host, "host")).expect("a slug is a valid node name");
                Some(if node == NodeName::home() { NodeName::parse("host-home").ok()? } else { node })
            })
            .filter(|node| self.intern_name(node.as_str()));
        node.unwrap_or_else(|| {
            let name =
                HandlerName::parse(handler.as_str()).unwrap_or_else(|_| slug_as_handler(handler.as_str()));
            NodeName::parse(name.as_str()).expect("a handler name is a valid node name")
        })
    }

    /// Restores the fields of a span that Cleave recorded from its attributes.
    fn fill_own_span(&self, out: &mut Span, span: &model::Span) {
        let text = |key| find_text(&span.attributes, key);
        out.status = match status(span) {
            (2, message) => {
                // The type of an application's failure is its HTTP status.
                let code = text(fields::ERROR_TYPE).and_then(ErrorCode::parse);
                failed(code.unwrap_or(ErrorCode::Application), message)
            }
            _ if text(fields::RESULT) == Some("err") => SpanStatus::Err,
            _ => SpanStatus::Ok,
        };
        if let Some(name) = text(fields::NAME) {
            out.name = truncate(name, NAME_BYTES_MAX).into();
        }
        let peer = text(fields::SERVICE_PEER_NAME).and_then(|peer| HandlerName::parse(peer).ok());
        out.peer = peer.filter(|peer| self.intern_name(peer.as_str()));
        let transport_name = text(fields::TRANSPORT);
        out.transport = Transport::ALL
            .into_iter()
            .find(|transport| transport_name == Some(transport.as_str()));
        out.cold = span
            .attributes
            .iter()
            .find_map(|pair| match model::attribute_value(pair) {
                Some(model::Value::BoolValue(cold)) if pair.key == fields::COLD => Some(*cold),
                _ => None,
            });
        out.stages = stages(&span.attributes);
        out.link = first_link(span);
        // The call of a gRPC service has these attributes itself.
        let is_own = |key: &str| out.is_external_call() && key.starts_with("rpc.");
        let pairs = span
            .attributes
            .iter()
            .filter(|pair| !DERIVED_KEYS.contains(&pair.key.as_str()) || is_own(&pair.key))
            .filter(|pair| self.is_storable_name(pair));
        let mut attributes = BoundedAttributes::new(ATTRIBUTES_MAX);
        pairs.for_each(|pair| attributes.add("", pair));

        // The status has the rest of the exception, which is the last event.
        let mut events = span.events.as_slice();
        if let Some((last, others)) = events.split_last()
            && let Some(stack) = last.attributes.iter().find(|pair| pair.key == STACKTRACE)
        {
            attributes.add("", stack);
            events = others;
        }
        out.attributes = attributes.all;
        keep_further_links(&mut out.attributes, span);
        out.logs = logs::events_to_logs(&logs::kept_events(events), out.start_unix_ns);
    }

    /// Returns false for an edge or placement that cannot be added to the names of the store.
    fn is_storable_name(&self, pair: &KeyValue) -> bool {
        match (pair.key.as_str(), model::attribute_value(pair)) {
            (fields::EDGE, Some(model::Value::StringValue(edge))) => {
                edge.parse::<EdgeName>().is_ok() && self.intern_name(edge)
            }
            (fields::PLACEMENT, Some(model::Value::StringValue(placement))) => {
                placement.len() < 256 && self.intern_name(placement)
            }
            _ => true,
        }
    }

    /// Fills in an external span. Data without a field of its own is kept as attributes.
    fn fill_external_span(
        &self,
        out: &mut Span,
        origin: (&Resource, &InstrumentationScope, &str),
        span: &model::Span,
    ) {
        let (resource, scope, service) = origin;
        let mut preserved = vec![own_attribute(fields::SCOPE_NAME, text_value(&scope.name))];
        if !scope.version.is_empty() {
            preserved.push(own_attribute(fields::SCOPE_VERSION, text_value(&scope.version)));
        }
        if service != out.handler.as_str() {
            preserved.push(own_attribute(fields::SERVICE_NAME, text_value(service)));
        }
        if let Cow::Owned(name) = decode_letters(&span.name) {
            out.name = truncate(&name, NAME_BYTES_MAX).into();
            preserved.push(own_attribute(fields::ENCODED_NAME, text_value(&span.name)));
        }
        out.status = match status(span) {
            (2, message) => failed(ErrorCode::Application, message),
            (1, _) => {
                preserved.push(own_attribute(fields::STATUS_CODE, text_value("OK")));
                SpanStatus::Ok
            }
            _ => SpanStatus::Ok,
        };
        let peers = [fields::SERVICE_PEER_NAME, fields::PEER_SERVICE];
        let peer = peers.iter().find_map(|key| find_text(&span.attributes, key));
        out.peer = peer.map(|peer| self.handler(peer, false));
        out.link = first_link(span);
        if !span.trace_state.is_empty() {
            preserved.push(own_attribute(fields::TRACE_STATE, text_value(&span.trace_state)));
        }
        let early_ns = out.start_unix_ns.saturating_sub(span.end_time_unix_nano);
        if early_ns > 0 && span.end_time_unix_nano > 0 {
            preserved.push(own_attribute(
                fields::ENDED_EARLY_NS,
                Value::Int(early_ns.cast_signed()),
            ));
        }
        let events = logs::kept_events(&span.events);
        out.logs = logs::events_to_logs(&events, out.start_unix_ns);
        let excess_events = (span.events.len() - out.logs.len()) as u64;
        keep_dropped_count(
            &mut preserved,
            fields::LOGS_DROPPED,
            excess_events + u64::from(span.dropped_events_count),
        );
        keep_further_links(&mut preserved, span);
        preserved.extend(logs::event_lines_attribute(&events));

        // One attribute is reserved for the number of dropped ones.
        let mut attributes = BoundedAttributes::new(ATTRIBUTES_MAX.saturating_sub(preserved.len() + 1));
        attributes.reserve(logs::exception_attributes(&events));
        let span_attributes = span.attributes.iter().filter(|pair| !is_reserved_key(&pair.key));
        span_attributes.for_each(|pair| attributes.add(span_prefix(&pair.key), pair));
        let is_field = |pair: &&KeyValue| [fields::SERVICE_NAME, fields::NODE].contains(&pair.key.as_str());
        let resource_attributes = resource.attributes.iter().filter(|pair| !is_field(pair));
        resource_attributes.for_each(|pair| attributes.add(fields::RESOURCE, pair));
        let received = resource
            .attributes
            .iter()
            .chain(&span.attributes)
            .filter(|pair| !is_field(pair))
            .count();
        let dropped = received.saturating_sub(attributes.all.len()) as u64;
        logs::keep_event_details(&events, &mut attributes);
        let (attributes, displaced) = attributes.finish();
        let dropped = dropped + displaced + u64::from(span.dropped_attributes_count);
        keep_dropped_count(&mut preserved, fields::DROPPED_ATTRIBUTES, dropped);
        preserved.extend(attributes);
        out.attributes = preserved;
    }
}

/// Returns the code and message of the status.
fn status(span: &model::Span) -> (i32, &str) {
    span.status
        .as_ref()
        .map_or((0, ""), |status| (status.code, status.message.as_str()))
}

/// Adds an attribute with the number of dropped items, unless it is zero.
fn keep_dropped_count(attributes: &mut Vec<Attribute>, key: &'static str, dropped: u64) {
    if dropped > 0 {
        attributes.push(own_attribute(
            key,
            Value::Int(dropped.min(u32::MAX.into()).cast_signed()),
        ));
    }
}

/// Keeps all links except the first, which has its own field.
fn keep_further_links(attributes: &mut Vec<Attribute>, span: &model::Span) {
    let links: Vec<Link> = span.links.iter().filter_map(link).skip(1).collect();
    let dropped = links.len().saturating_sub(LINKS_MAX - 1) as u64;
    keep_dropped_count(
        attributes,
        fields::DROPPED_LINKS,
        dropped + u64::from(span.dropped_links_count),
    );
    for (at, link) in links.iter().take(LINKS_MAX - 1).enumerate() {
        let key = format!("{}{}", fields::LINK, at + 1);
        let ids = format!("{}-{}", link.trace_id, link.span_id);
        attributes.push((key.into(), text_value(&ids)));
    }
}

/// Converts the value of an attribute to plain JSON for display.
pub fn attribute_to_json(pair: &KeyValue) -> serde_json::Value {
    values::value_to_json(pair.value.as_ref())
}

/// Returns the name of a service in traces. It is a slug if the name is empty or looks like an external callee.
pub fn handler_name_for_service(service: &str) -> HandlerName {
    let own = HandlerName::parse_traced(&printable_name(service)).ok();
    own.filter(|name| !name.is_external())
        .unwrap_or_else(|| slug_as_handler(service))
}

fn slug_as_handler(service: &str) -> HandlerName {
    HandlerName::parse(&service_slug(service)).expect("a slug is a valid handler name")
}

/// Returns a name of limited length in which U+FFFD replaces the characters that can control a terminal.
pub fn printable_name(text: &str) -> String {
    let mut name = text[..text.floor_char_boundary(2 * TRACED_NAME_BYTES_MAX)]
        .trim()
        .replace(is_unsafe, "\u{fffd}");
    name.truncate(name.floor_char_boundary(TRACED_NAME_BYTES_MAX));
    name
}

/// Returns the prefix that keeps an attribute of a span apart from those of its resource.
fn span_prefix(key: &str) -> &'static str {
    if key.starts_with(fields::RESOURCE) { fields::SPAN_ATTRIBUTE } else { "" }
}

/// Returns true for names with a special meaning in Cleave. Attributes of external spans with these names are dropped.
fn is_reserved_key(key: &str) -> bool {
    let exact = [
        fields::EDGE,
        fields::PLACEMENT,
        fields::SERVICE_NAME,
        fields::NODE,
        fields::SCOPE_NAME,
        fields::SCOPE_VERSION,
        fields::STATUS_CODE,
        fields::DROPPED_ATTRIBUTES,
        fields::DROPPED_LINKS,
        fields::LOGS_DROPPED,
        fields::TRACE_STATE,
        fields::ENDED_EARLY_NS,
        fields::EVENT,
        fields::EVENT_LINES,
        fields::VALUE_KINDS,
        fields::ENCODED_NAME,
    ];
    let within = [fields::LINK, fields::SPAN_ATTRIBUTE, fields::EVENT_ATTRIBUTE];
    exact.contains(&key) || within.iter().any(|prefix| key.starts_with(prefix))
}

/// Attributes that `outgoing` derives from fields. They are removed when a span of Cleave is read again.
const DERIVED_KEYS: [&str; 21] = [
    fields::NAME,
    fields::MESSAGING_OPERATION_NAME,
    fields::RPC_SYSTEM_NAME,
    fields::RPC_METHOD,
    fields::MESSAGING_SYSTEM,
    fields::MESSAGING_OPERATION_TYPE,
    fields::SERVICE_PEER_NAME,
    fields::TRANSPORT,
    fields::COLD,
    fields::RESULT,
    fields::ERROR_TYPE,
    fields::STAGE_LIFT,
    fields::STAGE_SEND,
    fields::STAGE_TRAVEL,
    fields::STAGE_LOWER,
    fields::STAGE_TOTAL,
    fields::STAGE_DECODE,
    fields::STAGE_WAIT,
    fields::STAGE_RUN,
    fields::STAGE_OUTGOING,
    fields::STAGE_ENCODE,
];

fn kind(number: i32) -> SpanKind {
    match number {
        2 => SpanKind::Server,
        3 => SpanKind::Client,
        4 => SpanKind::Producer,
        5 => SpanKind::Consumer,
        _ => SpanKind::Internal,
    }
}

fn failed(code: ErrorCode, message: &str) -> SpanStatus {
    SpanStatus::Failed {
        code,
        message: shorten(message).into_owned(),
    }
}

fn first_link(span: &model::Span) -> Option<Link> {
    span.links.iter().find_map(link)
}

fn link(link: &model::Link) -> Option<Link> {
    Some(Link {
        trace_id: model::trace_id(&link.trace_id)?,
        span_id: model::span_id(&link.span_id)?,
    })
}

fn stages(attributes: &[KeyValue]) -> Option<Stages> {
    let callee = durations(attributes, CALLEE_KEYS)?;
    Some(stages::from_lists(durations(attributes, CALLER_KEYS), callee))
}

/// Returns the values of these attributes, if all of them exist.
fn durations<const N: usize>(attributes: &[KeyValue], keys: [&str; N]) -> Option<[u64; N]> {
    let mut durations = [0; N];
    for (duration, key) in durations.iter_mut().zip(keys) {
        *duration = attributes
            .iter()
            .find_map(|pair| match model::attribute_value(pair) {
                Some(model::Value::IntValue(ns)) if pair.key == key => u64::try_from(*ns).ok(),
                _ => None,
            })?;
    }
    Some(durations)
}
