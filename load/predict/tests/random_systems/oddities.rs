//! Turns an ordinary trace into an odd one, as each real system has a few.

use cleave_protocol::{Span, SpanId, SpanKind, TraceId};

use crate::random::Random;

const MS: u64 = 1_000_000;

#[derive(Debug, Clone, Copy)]
pub enum Oddity {
    /// The visitor left, so the first server span ends before its calls.
    Abandoned,
    /// Its last spans were lost.
    Cut,
    RoundedStarts,
    /// A span has a child that goes on for a second.
    LateChild,
}

/// Returns a trace with another id.
pub fn copy(trace: &[Span]) -> Vec<Span> {
    Vec::from_iter(trace.iter().map(|span| Span {
        trace_id: TraceId(!span.trace_id.0),
        ..span.clone()
    }))
}

impl Oddity {
    pub const ALL: [Self; 4] = [Self::Abandoned, Self::Cut, Self::RoundedStarts, Self::LateChild];

    /// Returns an odd copy.
    pub fn apply(self, trace: &[Span], random: &mut Random) -> Vec<Span> {
        let mut spans = copy(trace);
        let any = random.within(0..spans.len());

        match self {
            Self::Abandoned => {
                let server = spans
                    .iter_mut()
                    .find(|span| span.kind == SpanKind::Server)
                    .expect("a server span");
                server.duration_ns = (server.duration_ns as f64 * random.between(0.1, 0.9)) as u64;
            }
            Self::Cut => spans.truncate(any + 1),
            Self::RoundedStarts => spans
                .iter_mut()
                .for_each(|span| span.start_unix_ns -= span.start_unix_ns % MS),
            Self::LateChild => spans.push(Span {
                span_id: SpanId(u64::MAX >> 2),
                parent_id: Some(spans[any].span_id),
                kind: SpanKind::Internal,
                start_unix_ns: spans[any].start_unix_ns + spans[any].duration_ns / 2,
                duration_ns: 1_000 * MS + 1,
                ..spans[any].clone()
            }),
        }
        spans
    }
}
