//! Spans and traces for tests.

use std::sync::Arc;

use cleave_call::telemetry::fields;
use cleave_protocol::span::{Link, Value};
use cleave_protocol::{ErrorCode, Span, SpanId, SpanKind, SpanStatus, TraceId};

use crate::store::block::{self, BLOCK_SPANS_MAX, Head, StringIds};
use crate::store::span_columns::{SpanColumns, SpanColumnsBuilder};
use crate::store::summary::{SpanFacts, Summary};
pub(super) use crate::test_spans::{any_trace, span};

/// Strings of test spans. The id of a string is its index plus 1.
const STRINGS: [&str; 15] = [
    "ingress",
    "cart",
    "catalog",
    "checkout",
    "queue",
    "home",
    "state",
    "frontend",
    "email",
    "cart -> state:store",
    "checkout -> shop:cart/cart",
    "checkout -> shop:email/email",
    "together",
    "apart",
    "groups",
];

/// Returns the string with this id.
pub(super) fn string(number: u32) -> Option<Arc<str>> {
    STRINGS
        .get((number as usize).wrapping_sub(1))
        .map(|word| (*word).into())
}

/// Returns the string ids of a span.
pub(super) fn string_ids(span: &Span) -> StringIds {
    StringIds::new(span, |text| {
        let index = STRINGS.iter().position(|word| *word == text);
        index.unwrap_or_else(|| panic!("`{text}` is not a test string")) as u32 + 1
    })
}

/// Returns the columns of a trace, as they are read from its blocks. The spans can have any names.
pub(super) fn span_columns(spans: &[Span]) -> Arc<SpanColumns> {
    let mut strings: Vec<Arc<str>> = Vec::new();
    let mut id_of = |text: &str| {
        let index = strings
            .iter()
            .position(|known| **known == *text)
            .unwrap_or_else(|| {
                strings.push(text.into());
                strings.len() - 1
            });
        index as u32 + 1
    };
    let rows: Vec<_> = spans
        .iter()
        .map(|span| (span, StringIds::new(span, &mut id_of)))
        .collect();
    let resolve = |id: u32| strings.get(id as usize - 1).cloned();
    let mut builder = SpanColumnsBuilder::extend(SpanColumns::new(spans[0].trace_id), &resolve);
    for (rows, number) in rows.chunks(BLOCK_SPANS_MAX).zip(0..) {
        let (head, _) = block::pack(rows);
        builder.add_block(number, &Head::read(&head).unwrap(), 0);
    }
    Arc::new(builder.finish())
}

/// Returns the summary of spans.
pub(super) fn summary(spans: &[Span]) -> Summary {
    let facts = |span| SpanFacts::from_span(span, string_ids(span));
    let mut summary = Summary::new(&facts(&spans[0]));
    spans[1..].iter().for_each(|span| summary.add(&facts(span)));
    summary
}

/// Turns a span into an attempt that continues another span.
pub(super) fn continuing(span: Span, trace: u128, id: u64) -> Span {
    Span {
        kind: SpanKind::Consumer,
        link: Some(Link {
            trace_id: TraceId(trace),
            span_id: SpanId(id),
        }),
        ..span
    }
}

/// Turns a span into a call along an edge.
pub(super) fn with_edge(mut span: Span, edge: &str) -> Span {
    span.kind = SpanKind::Client;
    span.attributes
        .push((fields::EDGE.into(), Value::Text(edge.into())));
    span
}

/// Turns a span into a failed call.
pub(super) fn failed(span: Span) -> Span {
    Span {
        status: SpanStatus::Failed {
            code: ErrorCode::Trapped,
            message: "it divided by zero".into(),
        },
        ..span
    }
}
