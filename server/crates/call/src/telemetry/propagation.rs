//! `Propagated`: what a request carries for other tracing systems, by W3C Trace Context and W3C Baggage.
//!
//! Every call of a request has it, and gives it to the services that it calls. No span or log line has its baggage. Each
//! field is valid and within its limit, whether it came from a client, a guest, a message or another node.

use std::sync::Arc;

use bytes::BufMut;
use cleave_protocol::value::{Reader, put_str};
use cleave_protocol::{SpanId, TraceContext};
use http::{HeaderMap, HeaderValue};

pub const TRACEPARENT: &str = "traceparent";
pub const TRACESTATE: &str = "tracestate";
pub const BAGGAGE: &str = "baggage";

/// A `tracestate` with more members is invalid.
const STATE_MEMBERS_MAX: usize = 32;
/// Four times as much as the standard asks for.
const STATE_BYTES_MAX: usize = 2_048;
/// If a `tracestate` is too long, the standard drops the members above this length first.
const LONG_MEMBER_BYTES: usize = 128;
const BAGGAGE_MEMBERS_MAX: usize = 180;
const BAGGAGE_BYTES_MAX: usize = 8_192;
/// The flags "sampled" and "random trace id". Unknown ones must not be passed on.
const KNOWN_FLAGS: u8 = 0b11;
const SAMPLED_FLAG: u8 = 0b01;

/// The fields of a request. Most requests have none, which costs nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Propagated(Option<Arc<Fields>>);

#[derive(Debug, Default, PartialEq, Eq)]
struct Fields {
    caller: Option<Caller>,
    tracestate: String,
    baggage: String,
}

/// The span and the flags in the `traceparent` of the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Caller {
    span_id: SpanId,
    flags: u8,
}

/// Returns the trace context of a request, or `None` if its header is missing, invalid or repeated.
pub fn extract(headers: &HeaderMap) -> Option<TraceContext> {
    parent(headers).map(|(context, _)| context)
}

fn parent(headers: &HeaderMap) -> Option<(TraceContext, u8)> {
    let mut values = headers.get_all(TRACEPARENT).iter();
    let only = values.next().filter(|_| values.next().is_none())?;
    TraceContext::with_flags_from_header(only.to_str().ok()?)
}

impl Propagated {
    /// Creates the fields of a trace that has no caller outside.
    pub fn new(tracestate: &str, baggage: &str) -> Self {
        Self::with_caller(None, tracestate, baggage)
    }

    fn with_caller(caller: Option<Caller>, tracestate: &str, baggage: &str) -> Self {
        let fields = Fields {
            caller,
            tracestate: valid_tracestate(tracestate),
            baggage: valid_baggage(baggage),
        };
        Self((fields != Fields::default()).then(|| Arc::new(fields)))
    }

    /// Reads the headers of a request. `is_continued` is false if Cleave starts a new trace, which has no state.
    pub fn of_request(headers: &HeaderMap, is_continued: bool) -> Self {
        if !is_continued && !headers.contains_key(BAGGAGE) {
            return Self::default();
        }

        let caller = parent(headers)
            .filter(|_| is_continued)
            .map(|(context, flags)| Caller {
                span_id: context.span_id,
                flags: flags & KNOWN_FLAGS,
            });
        let tracestate = caller.map(|_| joined(headers, TRACESTATE)).unwrap_or_default();
        Self::with_caller(caller, &tracestate, &joined(headers, BAGGAGE))
    }

    /// Returns the fields for a request of a guest to another handler, after [`Self::inject`]. The guest may have
    /// written its own.
    #[must_use]
    pub fn of_inner_request(&self, headers: &HeaderMap) -> Self {
        Self::with_caller(
            self.caller(),
            &joined(headers, TRACESTATE),
            &joined(headers, BAGGAGE),
        )
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    fn caller(&self) -> Option<Caller> {
        self.0.as_ref()?.caller
    }

    /// Returns the `tracestate`, which can be empty.
    pub fn tracestate(&self) -> &str {
        self.0.as_ref().map_or("", |fields| &fields.tracestate)
    }

    /// Returns the `baggage`, which can be empty.
    pub fn baggage(&self) -> &str {
        self.0.as_ref().map_or("", |fields| &fields.baggage)
    }

    /// Returns the `traceparent` for the next service. If the caller records the trace and Cleave does not, that is the one
    /// of the caller. So its decision holds, and the spans of the next service have a parent.
    pub fn traceparent(&self, trace: TraceContext) -> String {
        match self.caller() {
            None => trace.to_header(),
            Some(Caller { flags, .. }) if trace.sampled || flags & SAMPLED_FLAG == 0 => {
                trace.to_header_with_flags(flags)
            }
            Some(Caller { span_id, flags }) => TraceContext { span_id, ..trace }.to_header_with_flags(flags),
        }
    }

    /// Adds the three headers to an outgoing request. A guest keeps a trace, a state or a baggage of its own; one that
    /// only forwards the `traceparent` of its caller does not.
    pub fn inject(&self, trace: TraceContext, headers: &mut HeaderMap) {
        let has_own_trace = extract(headers).is_some_and(|sent| sent.trace_id != trace.trace_id);
        if !has_own_trace {
            // Each request needs a parent of its own, also without a span.
            let span_id = if trace.sampled { trace.span_id } else { super::new_span_id() };
            let parent = HeaderValue::try_from(self.traceparent(TraceContext { span_id, ..trace }));
            headers.insert(TRACEPARENT, parent.expect("the header has digits and hyphens"));
            add_if_missing(headers, TRACESTATE, self.tracestate());
        }
        add_if_missing(headers, BAGGAGE, self.baggage());
    }

    /// Returns the form in which another node gets it. It is empty if there are no fields.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if let Some(fields) = &self.0 {
            out.put_u64(fields.caller.map_or(0, |caller| caller.span_id.0));
            out.put_u8(fields.caller.map_or(0, |caller| caller.flags));
            put_str(&mut out, &fields.tracestate);
            put_str(&mut out, &fields.baggage);
        }
        out
    }

    /// Reads what [`Self::encode`] has written. Anything else has no fields, because they must not fail a call.
    pub fn decode(bytes: &[u8]) -> Self {
        let mut reader = Reader::new(bytes);
        let mut read = || {
            let span_id = SpanId(u64::from_be_bytes(reader.array().ok()?));
            let flags = reader.byte().ok()? & KNOWN_FLAGS;
            let caller = (span_id.0 != 0).then_some(Caller { span_id, flags });
            Some(Self::with_caller(caller, reader.str().ok()?, reader.str().ok()?))
        };
        read().unwrap_or_default()
    }
}

fn add_if_missing(headers: &mut HeaderMap, name: &'static str, text: &str) {
    if !text.is_empty() && !headers.contains_key(name) {
        headers.insert(
            name,
            HeaderValue::try_from(text).expect("valid members are printable"),
        );
    }
}

/// Returns all values of a header as one list.
fn joined(headers: &HeaderMap, name: &str) -> String {
    let values = headers.get_all(name).iter();
    Vec::from_iter(values.map(|value| String::from_utf8_lossy(value.as_bytes()))).join(",")
}

fn members(list: &str) -> impl Iterator<Item = &str> {
    let trimmed = list.split(',').map(|member| member.trim_matches([' ', '\t']));
    trimmed.filter(|member| !member.is_empty())
}

fn is_printable(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b' '..=b'~'))
}

/// Returns the state without empty members. It is empty if any member is invalid.
fn valid_tracestate(list: &str) -> String {
    let mut kept = Vec::from_iter(members(list).take(STATE_MEMBERS_MAX + 1));
    if kept.len() > STATE_MEMBERS_MAX || !kept.iter().all(|member| is_state_member(member)) {
        return String::new();
    }

    while kept.iter().map(|member| member.len() + 1).sum::<usize>() > STATE_BYTES_MAX + 1 {
        let long = kept.iter().rposition(|member| member.len() > LONG_MEMBER_BYTES);
        kept.remove(long.unwrap_or(kept.len() - 1));
    }
    kept.join(",")
}

fn is_state_member(member: &str) -> bool {
    let is_first = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    let is_key = |key: &str| {
        key.starts_with(is_first)
            && key
                .chars()
                .all(|letter| is_first(letter) || "_-*/@".contains(letter))
    };
    let is_value = |value: &str| is_printable(value) && !value.contains('=');
    member.split_once('=').is_some_and(|(key, value)| {
        key.len() <= 256 && (1..=256).contains(&value.len()) && is_key(key) && is_value(value)
    })
}

/// Returns the valid members that fit. The standard forbids a part of a member.
fn valid_baggage(list: &str) -> String {
    let is_valid = |member: &&str| is_printable(member) && member.find('=').is_some_and(|at| at > 0);
    let mut kept = String::new();
    for member in members(list).filter(is_valid).take(BAGGAGE_MEMBERS_MAX) {
        let separator = if kept.is_empty() { "" } else { "," };
        if kept.len() + separator.len() + member.len() <= BAGGAGE_BYTES_MAX {
            kept.extend([separator, member]);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use cleave_protocol::frame::PROPAGATED_BYTES_MAX;
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-03";

    fn headers(lines: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, value.parse().unwrap());
        }
        headers
    }

    fn own_span(sampled: bool) -> TraceContext {
        TraceContext {
            span_id: SpanId(7),
            sampled,
            ..TraceContext::from_header(PARENT).unwrap()
        }
    }

    #[test]
    fn only_one_valid_traceparent_continues_a_trace() {
        assert_eq!(
            extract(&headers(&[(TRACEPARENT, PARENT)])),
            TraceContext::from_header(PARENT)
        );
        assert_eq!(
            extract(&headers(&[(TRACEPARENT, PARENT), (TRACEPARENT, PARENT)])),
            None
        );
        assert_eq!(extract(&headers(&[(TRACEPARENT, "00")])), None);
        assert_eq!(extract(&HeaderMap::new()), None);
    }

    #[test]
    fn next_service_gets_the_decision_of_the_caller() {
        let propagated = Propagated::of_request(&headers(&[(TRACEPARENT, PARENT)]), true);
        assert_eq!(propagated.traceparent(own_span(false)), PARENT);
        assert!(
            propagated
                .traceparent(own_span(true))
                .ends_with("-0000000000000007-03")
        );
    }

    #[test]
    fn unsampled_requests_have_different_parents() {
        let mut sent = [HeaderMap::new(), HeaderMap::new()];
        for headers in &mut sent {
            Propagated::default().inject(own_span(false), headers);
        }
        assert_ne!(sent[0][TRACEPARENT], sent[1][TRACEPARENT]);
    }

    #[test]
    fn new_trace_keeps_only_the_baggage() {
        let sent = headers(&[(TRACESTATE, "a=1"), (BAGGAGE, "user=ada"), (BAGGAGE, "plan=pro")]);
        let propagated = Propagated::of_request(&sent, false);
        assert_eq!(
            (propagated.tracestate(), propagated.baggage()),
            ("", "user=ada,plan=pro")
        );
    }

    #[test]
    fn guest_keeps_what_is_its_own() {
        let propagated = Propagated::new("a=1", "user=ada");
        let mut forwarded = headers(&[(TRACEPARENT, PARENT), (BAGGAGE, "user=bob")]);
        propagated.inject(own_span(true), &mut forwarded);
        let parent = own_span(true).to_header();
        assert_eq!(
            forwarded,
            headers(&[(TRACEPARENT, &parent), (TRACESTATE, "a=1"), (BAGGAGE, "user=bob")])
        );

        let other = PARENT.replace("4bf9", "1111");
        let mut own_trace = headers(&[(TRACEPARENT, &other)]);
        propagated.inject(own_span(true), &mut own_trace);
        assert_eq!(
            own_trace,
            headers(&[(TRACEPARENT, &other), (BAGGAGE, "user=ada")])
        );
    }

    #[test]
    fn one_invalid_member_discards_a_state() {
        assert_eq!(valid_tracestate(" a=1 ,\t,7@b/c=x y"), "a=1,7@b/c=x y");
        for member in [
            "A=1",
            "a",
            "a=",
            "a=b=c",
            "a b=1",
            "@a=1",
            "a=ü",
            &format!("{}=1", "a".repeat(257)),
        ] {
            assert_eq!(valid_tracestate(&format!("good=1,{member}")), "", "{member}");
        }

        let many = |count| Vec::from_iter((0..count).map(|number| format!("k{number}=1"))).join(",");
        assert_eq!(valid_tracestate(&many(32)), many(32));
        assert_eq!(valid_tracestate(&many(33)), "");
    }

    #[test]
    fn long_lists_lose_whole_members() {
        let long = Vec::from_iter((0..9).map(|number| format!("k{number}={}", "v".repeat(250))));
        let state = valid_tracestate(&format!("{},last=1", long.join(",")));
        assert_eq!(state, format!("{},last=1", long[..8].join(",")));

        let full = format!("a={}", "v".repeat(BAGGAGE_BYTES_MAX - 2));
        assert_eq!(valid_baggage(&format!("{full},b=1")), full);
        assert_eq!(valid_baggage(&format!("{full}v,=1,c,b=1;p")), "b=1;p");
    }

    #[test]
    fn any_fields_fit_a_call_and_survive_the_wire() {
        let pieces = [
            "a",
            "k@v",
            "=",
            ",",
            " ",
            "\t",
            "\n",
            "ü",
            "a=1,",
            &"v".repeat(250),
            &"w".repeat(4_000),
        ];
        for seed in cleave_common::test_seed::seeds(200) {
            let mut random = StdRng::seed_from_u64(seed);
            let mut text = || {
                let count = random.random_range(0..30);
                String::from_iter((0..count).map(|_| *pieces.choose(&mut random).unwrap()))
            };
            let propagated = Propagated::new(&text(), &text());

            propagated.inject(own_span(true), &mut HeaderMap::new());
            let bytes = propagated.encode();
            assert!(bytes.len() <= PROPAGATED_BYTES_MAX);
            assert_eq!(Propagated::decode(&bytes), propagated);
            assert!(Propagated::decode(&bytes[..bytes.len() / 2]).is_empty());
        }
    }
}
