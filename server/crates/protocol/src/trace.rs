//! `TraceContext`: W3C trace context with its ids, the `traceparent` header and a binary form of 26 bytes.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Length of the binary form: version, trace id, span id, flags.
pub const CONTEXT_BYTES: usize = 26;

/// W3C trace id: 16 bytes, never zero.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct TraceId(pub u128);

/// W3C span id: 8 bytes, never zero.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub struct SpanId(pub u64);

/// Error of parsing an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a {kind}: {digits} lower-case hexadecimal digits, not all zero")]
pub struct IdError {
    kind: &'static str,
    digits: usize,
}

macro_rules! id {
    ($type:ident, $int:ty, $digits:literal, $kind:literal) => {
        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let mut digits = [0; $digits];
                put_hex(&mut digits, &self.0.to_be_bytes());
                f.write_str(str::from_utf8(&digits).expect("digits are ASCII"))
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl FromStr for $type {
            type Err = IdError;
            fn from_str(text: &str) -> Result<Self, IdError> {
                let error = IdError {
                    kind: $kind,
                    digits: $digits,
                };
                let value = parse_hex(text).map(<$int>::from_be_bytes);
                value.filter(|value| *value != 0).map(Self).ok_or(error)
            }
        }

        impl TryFrom<String> for $type {
            type Error = IdError;
            fn try_from(text: String) -> Result<Self, IdError> {
                text.parse()
            }
        }

        impl From<$type> for String {
            fn from(id: $type) -> Self {
                id.to_string()
            }
        }
    };
}

id!(TraceId, u128, 32, "trace id");
id!(SpanId, u64, 16, "span id");

/// Writes two lower-case hexadecimal digits for each byte. Each span, request and message has ids as text, and `format!`
/// takes several times as long.
fn put_hex(digits: &mut [u8], bytes: &[u8]) {
    let digit = |value: u8| value + if value < 10 { b'0' } else { b'a' - 10 };
    for (pair, byte) in digits.as_chunks_mut().0.iter_mut().zip(bytes) {
        *pair = [digit(byte >> 4), digit(byte & 0xf)];
    }
}

/// Reads exactly two lower-case hexadecimal digits for each byte.
fn parse_hex<const BYTES: usize>(text: &str) -> Option<[u8; BYTES]> {
    let value = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    };
    let mut bytes = [0; BYTES];
    for (byte, [high, low]) in bytes.iter_mut().zip(text.as_bytes().as_chunks().0) {
        *byte = value(*high)? << 4 | value(*low)?;
    }
    (text.len() == 2 * BYTES).then_some(bytes)
}

/// Position of a call in its trace. `span_id` is the parent of the next span.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TraceContext {
    pub trace_id: TraceId,
    /// Current span.
    pub span_id: SpanId,
    /// True if spans of this trace are recorded. The decision is made once, at the root.
    pub sampled: bool,
}

impl TraceContext {
    /// Encodes the context in binary: version 0, trace id, span id (big-endian), flags.
    pub fn to_bytes(&self) -> [u8; CONTEXT_BYTES] {
        let mut bytes = [0; CONTEXT_BYTES];
        let (_, rest) = bytes.split_at_mut(1);
        let (trace, rest) = rest.split_at_mut(16);
        let (span, flags) = rest.split_at_mut(8);
        trace.copy_from_slice(&self.trace_id.0.to_be_bytes());
        span.copy_from_slice(&self.span_id.0.to_be_bytes());
        flags.copy_from_slice(&[u8::from(self.sampled)]);
        bytes
    }

    /// Decodes the binary form. Returns `None` for another version or a zero id.
    pub fn from_bytes(bytes: &[u8; CONTEXT_BYTES]) -> Option<Self> {
        let (version, rest) = bytes.split_first()?;
        let (trace, rest) = rest.split_first_chunk::<16>()?;
        let (span, flags) = rest.split_first_chunk::<8>()?;
        let trace_id = TraceId(u128::from_be_bytes(*trace));
        let span_id = SpanId(u64::from_be_bytes(*span));
        let valid = *version == 0 && trace_id.0 != 0 && span_id.0 != 0;
        valid.then(|| Self {
            trace_id,
            span_id,
            sampled: flags.first().is_some_and(|f| f & 1 == 1),
        })
    }

    /// Returns the W3C `traceparent` header.
    pub fn to_header(&self) -> String {
        self.to_header_with_flags(0)
    }

    /// Like [`Self::to_header`], but also sets these flags.
    pub fn to_header_with_flags(&self, flags: u8) -> String {
        let mut header = *b"00-00000000000000000000000000000000-0000000000000000-00";
        put_hex(&mut header[3..35], &self.trace_id.0.to_be_bytes());
        put_hex(&mut header[36..52], &self.span_id.0.to_be_bytes());
        put_hex(&mut header[53..], &[flags | u8::from(self.sampled)]);
        String::from_utf8(header.into()).expect("digits are ASCII")
    }

    /// Parses a W3C `traceparent` header. Returns `None` if it is malformed, as the standard requires.
    pub fn from_header(header: &str) -> Option<Self> {
        Self::with_flags_from_header(header).map(|(context, _)| context)
    }

    /// Like [`Self::from_header`], but also returns all flags.
    pub fn with_flags_from_header(header: &str) -> Option<(Self, u8)> {
        let mut parts = header.trim().split('-');
        let [version] = parse_hex(parts.next()?)?;
        let trace_id = parts.next()?.parse().ok()?;
        let span_id = parts.next()?.parse().ok()?;
        let [flags] = parse_hex(parts.next()?)?;
        if version == 0xff || (version == 0 && parts.next().is_some()) {
            return None;
        }

        let context = Self {
            trace_id,
            span_id,
            sampled: flags & 1 == 1,
        };
        Some((context, flags))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTEXT: TraceContext = TraceContext {
        trace_id: TraceId(0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736),
        span_id: SpanId(0x00f0_67aa_0ba9_02b7),
        sampled: true,
    };

    #[test]
    fn header_and_bytes_round_trip() {
        let header = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        assert_eq!(CONTEXT.to_header(), header);
        assert_eq!(TraceContext::from_header(header), Some(CONTEXT));
        assert_eq!(TraceContext::from_bytes(&CONTEXT.to_bytes()), Some(CONTEXT));
    }

    #[test]
    fn ids_are_written_and_read_as_by_the_standard_library() {
        for shift in 0..128 {
            for value in [
                1 << shift,
                u128::MAX >> shift,
                CONTEXT.trace_id.0.rotate_left(shift),
            ] {
                let text = format!("{value:032x}");
                assert_eq!(TraceId(value).to_string(), text);
                assert_eq!(text.parse(), Ok(TraceId(value)));
            }
        }
        for character in (0..=0x17f).filter_map(char::from_u32) {
            let is_digit = character.is_ascii_hexdigit() && !character.is_ascii_uppercase();
            for text in [
                format!("{character}{:1<15}", ""),
                format!("{:1<15}{character}", ""),
            ] {
                let expected = u64::from_str_radix(&text, 16).ok().filter(|_| is_digit);
                assert_eq!(text.parse().ok(), expected.map(SpanId), "{text:?}");
            }
        }
        for length in [0, 1, 15, 17, 18, 32] {
            assert!("1".repeat(length).parse::<SpanId>().is_err(), "{length}");
        }
    }

    #[test]
    fn malformed_headers_are_ignored() {
        for bad in [
            "",
            "00",
            ".0-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-+1",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-extra",
        ] {
            assert_eq!(TraceContext::from_header(bad), None, "{bad}");
        }
    }
}
