//! Tests of encoding and decoding blocks, also with corrupt input.

use cleave_protocol::{HandlerName, Span, TraceId, Transport};
use proptest::prelude::*;

use super::bytes::Reader;
use super::*;
use crate::test_harness::{any_trace, continuing, failed, span, string, string_ids, with_edge};

fn pack_spans(spans: &[Span]) -> (Vec<u8>, Vec<u8>) {
    let rows: Vec<_> = spans.iter().map(|span| (span, string_ids(span))).collect();
    pack(&rows)
}

fn unpack_spans(head: &[u8], details: &[u8]) -> Result<Vec<Span>, CorruptBlock> {
    let head = Head::read(head)?;
    let details = Details::read(details, head.len())?;
    let mut naming = NameResolver::new(TraceId(1), &string);
    (0..head.len())
        .map(|at| details.read_span(&head, at, &mut naming))
        .collect()
}

/// Shifts all times to the limits of 64 bits, because clocks can have any value.
fn with_clock_shift(spans: Vec<Span>, shift: u64) -> Vec<Span> {
    let moved = |span: Span| Span {
        start_unix_ns: span
            .start_unix_ns
            .wrapping_add(shift.wrapping_mul(span.span_id.0)),
        duration_ns: span.duration_ns.wrapping_mul(shift),
        ..span
    };
    spans.into_iter().map(moved).collect()
}

proptest! {
    #[test]
    fn decodes_spans_unchanged(spans in any_trace(1), shift in any::<u64>()) {
        let spans = with_clock_shift(spans, shift);
        let (head, details) = pack_spans(&spans);
        prop_assert_eq!(unpack_spans(&head, &details).unwrap(), spans);
    }

    #[test]
    fn corrupt_bytes_cause_error_without_panic(
        spans in any_trace(1),
        cut in any::<prop::sample::Index>(),
        flips in prop::collection::vec((any::<prop::sample::Index>(), 0u8..8), 0..4),
        is_head in any::<bool>(),
    ) {
        let (mut head, mut details) = pack_spans(&spans);
        let bytes = if is_head { &mut head } else { &mut details };
        if flips.is_empty() {
            bytes.truncate(cut.index(bytes.len()));
        }
        for (at, bit) in &flips {
            let at = at.index(bytes.len());
            bytes[at] ^= 1 << bit;
        }
        let outcome = unpack_spans(&head, &details);
        // A flipped bit can result in another valid block. A truncated block is always an error.
        prop_assert!(!flips.is_empty() || outcome.is_err());
    }

    #[test]
    fn arbitrary_bytes_never_panic(head in prop::collection::vec(any::<u8>(), 0..200), details in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = unpack_spans(&head, &details);
        let mut head = head;
        if head.len() > 1 {
            (head[0], head[1]) = (1, head[1] % 16);
        }
        let _ = unpack_spans(&head, &details);
    }
}

/// A newer version of the table only appends columns, so these bytes never change.
#[test]
fn blocks_of_version_1_stay_the_same_and_readable() {
    let call = Span {
        transport: Some(Transport::Quic),
        ..with_edge(span(1, 2, Some(1)), "cart -> state:store")
    };
    let attempt = Span {
        peer: Some(HandlerName::state()),
        cold: None,
        stages: None,
        ..continuing(failed(span(1, 3, Some(99))), 7, 8)
    };
    let spans = [span(1, 1, None), call, attempt];
    let stored_head = from_hex(concat!(
        "0103011273686f703a636172742f636172742e676574010000000000000002000000000000000300000000000000",
        "0002016300000000000000d08f98bf84e1add731d00fd00fc0843dc0843dc0843d09128c28280100000002020206",
        "0606000007000a00000000",
    ));
    let stored_details = from_hex(concat!(
        "011269742064697669646564206279207a65726f06061a0000000000000000000000000400070000000000000000",
        "000000000000000800000000000000",
    ));
    let (head, details) = pack_spans(&spans);
    assert!(head[1..].starts_with(&stored_head[1..]), "{head:02x?}");
    assert_eq!(details, stored_details);
    assert_eq!(unpack_spans(&stored_head, &stored_details).unwrap(), spans);

    let stored = Head::read(&stored_head).unwrap();
    let outcomes = [0, 1, 2].map(|at| stored.outcome(at));
    assert_eq!(outcomes, spans.each_ref().map(Span::outcome));
}

fn from_hex(text: &str) -> Vec<u8> {
    let bytes = text.as_bytes().chunks(2);
    bytes
        .map(|byte| u8::from_str_radix(std::str::from_utf8(byte).unwrap(), 16).unwrap())
        .collect()
}

#[test]
fn old_block_has_defaults_in_new_columns() {
    let columns = Columns::decode(&mut Reader::new(&[], "it"), 0, 3).unwrap();
    assert_eq!(columns.len(), 3);
    assert_eq!(
        (&*columns.duration_ns, &*columns.edge),
        (&[0; 3][..], &[0; 3][..])
    );
}

#[test]
fn false_length_allocates_nothing() {
    // The version, then a claim of 2^42 spans or names.
    for claim in [
        vec![1, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1],
        vec![1, 0, 0xff, 0xff, 0xff, 0xff, 0x7f],
    ] {
        let error = Head::read(&claim).unwrap_err().to_string();
        assert_eq!(error, "its head has a count beyond its length");
    }
}

#[test]
fn span_takes_about_fifty_bytes() {
    let spans: Vec<Span> = (1..=1_000u64)
        .map(|id| Span {
            span_id: cleave_protocol::SpanId(id.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            ..span(1, id, Some(7))
        })
        .collect();
    let (head, details) = pack_spans(&spans);
    assert!((20..40).contains(&(head.len() / 1_000)), "{}", head.len());
    assert!(details.len() / 1_000 < 20, "{}", details.len());
}
