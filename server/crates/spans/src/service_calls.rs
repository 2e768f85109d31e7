//! `TraceCalls`: the calls between services, databases and brokers in the spans of one trace. Pure.
//!
//! The map and the predictions both use it, so they agree. It compares only durations, never the clocks of two
//! processes. Any spans are accepted, in any order: repeated ones, cycles of parents, and trees of any depth. The time
//! is linear in their number.

mod facts;
#[cfg(test)]
mod tests;
mod tree;

use cleave_protocol::SpanKind;

pub use self::facts::{Name, Names, Party, PartyKind, SpanFacts, service_name, url_host};
pub(crate) use self::tree::SECOND_ID_MASK;

/// Resolution of a coarse clock.
pub const COARSE_NS: u64 = 1_000_000;

/// Why the overhead of a call between services is unknown or inexact.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lack {
    /// Neither side has a kind, so the caller's span may contain other work.
    NoKinds,
    /// The caller has no span for the call.
    NoClientSpan,
    /// The callee has no span.
    NoServerSpan,
    /// The caller has one span for several calls.
    SeveralServerSpans,
    /// The callee's span is longer than the caller's. The overhead counts as 0.
    ServerLonger,
    /// Both durations are whole milliseconds. The overhead can be wrong by one.
    CoarseClock,
}

/// One call, or one side of a message. Spans are given by their indexes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ServiceCall {
    /// A service, or the broker that delivered a message.
    pub caller: Party,
    /// It is the caller if a service calls itself over the network.
    pub callee: Party,
    /// The caller's span of the call. Of nested ones, the outermost.
    pub client: Option<usize>,
    /// The callee's first span. At least one of the two spans exists.
    pub server: Option<usize>,
    pub client_ns: Option<u64>,
    pub server_ns: Option<u64>,
    /// Client time minus server time, at least 0.
    pub overhead_ns: Option<u64>,
    /// `None` for an exact overhead, and for databases and messages, which have none.
    pub lack: Option<Lack>,
    /// True if the two spans are from different processes, `None` if they do not tell.
    pub is_remote: Option<bool>,
    /// True for sending or receiving a message.
    pub is_message: bool,
    pub is_failed: bool,
}

/// The tree of a trace, and its calls. Spans are given by their indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TraceCalls {
    /// Each span directly before those below it. Repeated spans are left out.
    pub order: Vec<usize>,
    /// The parent of each span. A span with a parent id has none if that is missing or closes a cycle.
    pub parents: Vec<Option<usize>>,
    /// The calls, in the order of their spans.
    pub calls: Vec<ServiceCall>,
}

/// What is directly below a span.
#[derive(Debug, Clone, Copy, Default)]
struct Below {
    children: usize,
    /// Number of children that are the callee's side of a call.
    servers: usize,
    /// True if a child is the actual call, which this span only wraps.
    has_inner_call: bool,
}

impl TraceCalls {
    /// Finds the calls in the spans of one trace.
    pub fn find(spans: &[SpanFacts]) -> Self {
        let (order, parents) = tree::build(spans);
        let mut below = vec![Below::default(); spans.len()];
        for &index in order.iter().rev() {
            let Some(parent) = parents[index] else { continue };
            let is_entry = spans[index].is_entered_from(&spans[parent]);
            let is_inner =
                spans[index].is_outgoing() && !is_driver(&spans[index], &spans[parent], below[index]);
            let below = &mut below[parent];
            below.children += 1;
            below.servers += usize::from(is_entry);
            below.has_inner_call |= is_inner && !is_entry;
        }
        let finder = Finder {
            spans,
            parents: &parents,
            below: &below,
        };
        let calls = order
            .iter()
            .flat_map(|index| [finder.incoming(*index), finder.outgoing(*index)])
            .flatten()
            .collect();
        Self {
            order,
            parents,
            calls,
        }
    }
}

/// Returns true for a request that the client library of a database or a broker sends for its own span.
fn is_driver(span: &SpanFacts, parent: &SpanFacts, below: Below) -> bool {
    parent.is_outgoing() && parent.store().is_some() && span.store().is_none() && below.servers == 0
}

struct Finder<'f> {
    spans: &'f [SpanFacts],
    parents: &'f [Option<usize>],
    below: &'f [Below],
}

impl Finder<'_> {
    /// Returns the call or the message that a span serves.
    fn incoming(&self, index: usize) -> Option<ServiceCall> {
        let span = &self.spans[index];
        let parent = self.parents[index].map(|parent| (parent, &self.spans[parent]));
        let served = |caller| ServiceCall {
            server: Some(index),
            server_ns: Some(span.duration_ns),
            ..call(caller, span.party(), span)
        };
        let is_sent = parent
            .is_some_and(|(_, parent)| parent.kind == SpanKind::Producer && span.is_entered_from(parent));
        if span.kind == SpanKind::Consumer || is_sent {
            // A consumer often has one span for receiving and one below it for processing.
            if parent.is_some_and(|(_, parent)| {
                parent.kind == SpanKind::Consumer && parent.service == span.service
            }) {
                return None;
            }
            let sender = parent.map(|(_, parent)| parent);
            let broker = sender.and_then(SpanFacts::broker).or_else(|| span.broker());
            let caller = broker.or_else(|| {
                sender
                    .map(SpanFacts::party)
                    .filter(|sender| *sender != span.party())
            })?;
            return Some(ServiceCall {
                is_message: true,
                ..served(caller)
            });
        }
        let (parent, caller) = parent.filter(|(_, parent)| span.is_entered_from(parent))?;
        let mut call = ServiceCall {
            is_remote: span.is_remote_from(caller),
            ..served(caller.party())
        };
        if caller.kind != SpanKind::Client {
            let has_kinds = caller.kind != SpanKind::Internal || span.kind != SpanKind::Internal;
            call.lack = Some(if has_kinds { Lack::NoClientSpan } else { Lack::NoKinds });
        } else if self.below[parent].servers > 1 {
            call.lack = Some(Lack::SeveralServerSpans);
        } else {
            let client = self.outermost(parent);
            let client_ns = self.spans[client].duration_ns;
            let server_ns = span.duration_ns;
            (call.client, call.client_ns) = (Some(client), Some(client_ns));
            call.overhead_ns = Some(client_ns.saturating_sub(server_ns));
            call.is_failed |= self.spans[client].is_failed;
            if client_ns.is_multiple_of(COARSE_NS) && server_ns.is_multiple_of(COARSE_NS) {
                call.lack = Some(Lack::CoarseClock);
            } else if server_ns > client_ns {
                call.lack = Some(Lack::ServerLonger);
            }
        }
        Some(call)
    }

    /// Returns the call of a span whose callee has no span, or the message that it sends.
    fn outgoing(&self, index: usize) -> Option<ServiceCall> {
        let span = &self.spans[index];
        let below = self.below[index];
        let is_driver = |parent: usize| is_driver(span, &self.spans[parent], below);
        let is_served = below.servers > 0 && span.broker().is_none();
        if !span.is_outgoing()
            || below.has_inner_call
            || is_served
            || self.parents[index].is_some_and(is_driver)
        {
            return None;
        }
        let callee = span.target?;
        let client = if span.store().is_some() { index } else { self.outermost(index) };
        Some(ServiceCall {
            client: Some(client),
            client_ns: Some(self.spans[client].duration_ns),
            lack: span.store().is_none().then_some(Lack::NoServerSpan),
            is_message: callee.kind == PartyKind::Broker,
            ..call(span.party(), callee, span)
        })
    }

    /// Returns the outermost of the client spans that wrap nothing but this one.
    fn outermost(&self, mut client: usize) -> usize {
        while let Some(parent) = self.parents[client]
            && self.spans[parent].kind == SpanKind::Client
            && self.below[parent].children == 1
            && self.below[parent].servers == 0
        {
            client = parent;
        }
        client
    }
}

/// Returns a call of which nothing is known yet.
fn call(caller: Party, callee: Party, span: &SpanFacts) -> ServiceCall {
    ServiceCall {
        caller,
        callee,
        client: None,
        server: None,
        client_ns: None,
        server_ns: None,
        overhead_ns: None,
        lack: None,
        is_remote: None,
        is_message: false,
        is_failed: span.is_failed,
    }
}
