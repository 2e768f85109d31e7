//! `Columns`: the data of spans that trees, windows and searches need. Pure.
//!
//! The table in this file declares each column once. Blocks, the columns of whole traces and their size estimate are
//! derived from it. A new column needs a new version of the table, because stored blocks lack it.

use cleave_call::telemetry::fields;
use cleave_protocol::span::Stages;
use cleave_protocol::{Outcome, Span, SpanKind, SpanStatus, Transport};

use super::bytes::{CorruptBlock, Dictionary, Reader};
use super::details::is_interned;
use super::encoding::{Byte, Difference, Encoding, Fixed, Number, Reference, span_columns};
use crate::store::outcome;

span_columns! {
    |span, names|
    version 1 {
        values {
            id: u64, Fixed = span.span_id.0;
            parent: u64, Reference = span.parent_id.map_or(0, |id| id.0);
            /// Nanoseconds since the Unix epoch.
            start_ns: u64, Difference = span.start_unix_ns;
            duration_ns: u64, Number = span.duration_ns;
            /// Kind, transport and status in one byte, which functions of [`Columns`] decode.
            kind_byte: u8, Byte = kind_byte(span);
            /// Available details of the span, as bits of [`flag`].
            flags: u8, Byte = flags(span);
            /// Index in the names of the block.
            name: u32, Number = names.intern(&span.name);
        }
        strings {
            handler = Some(span.handler.as_str());
            node = Some(span.node.as_str());
            peer = span.peer.as_ref().map(|peer| peer.as_str());
            edge = span.text_attribute(fields::EDGE).map(AsRef::as_ref);
            placement = span.text_attribute(fields::PLACEMENT).map(AsRef::as_ref);
        }
    }
    version 2 {
        values {
            /// The outcome, which [`Columns::outcome`] decodes.
            outcome_number: u8, Byte = outcome::to_number(span.outcome());
        }
        strings {}
    }
}

/// Flags for the details that a span has.
pub(crate) mod flag {
    /// The span has a link.
    pub(crate) const LINK: u8 = 1;
    /// The span has log lines.
    pub(crate) const LOGS: u8 = 1 << 1;
    /// The span has attributes that are not in the string table.
    pub(crate) const ATTRIBUTES: u8 = 1 << 2;
    /// The span has the stages of a callee.
    pub(crate) const CALLEE: u8 = 1 << 3;
    /// The span has the stages of a caller.
    pub(crate) const CALLER: u8 = 1 << 4;
    /// The value of [`COLD`] is known.
    pub(crate) const HAS_COLD: u8 = 1 << 5;
    /// The call created its instance.
    pub(crate) const COLD: u8 = 1 << 6;
    /// Its trace was not sampled. In earlier releases, such a call has no placement instead.
    pub(crate) const UNSAMPLED: u8 = 1 << 7;
}

/// Number of a failed call in [`Columns::status`].
const FAILED: u8 = 2;
/// Status of a span whose callee returned an `err`.
const ERR: u8 = 1;
// Each value of the three bits of a transport is in use. Another transport needs a new version of the table.
const _: () = assert!(Transport::ALL.len() == 7);

impl Columns {
    /// Returns the number of spans.
    pub fn len(&self) -> usize {
        self.id.len()
    }

    /// Returns the kind of a span.
    pub(crate) fn kind(&self, at: usize) -> SpanKind {
        match self.kind_byte[at] & 7 {
            0 => SpanKind::Internal,
            1 => SpanKind::Server,
            2 => SpanKind::Client,
            3 => SpanKind::Producer,
            _ => SpanKind::Consumer,
        }
    }

    /// Returns the transport of a call.
    pub(crate) fn transport(&self, at: usize) -> Option<Transport> {
        let number = usize::from(self.kind_byte[at] >> 3 & 7).checked_sub(1)?;
        Transport::ALL.get(number).copied()
    }

    /// Returns the status of a span. 0: ok, 1: the callee returned an `err`, 2: failed.
    pub(crate) fn status(&self, at: usize) -> u8 {
        self.kind_byte[at] >> 6
    }

    /// Returns true if the operation failed.
    pub fn has_failed(&self, at: usize) -> bool {
        self.status(at) == FAILED
    }

    /// Returns true if the callee returned an `err`.
    pub(crate) fn has_returned_error(&self, at: usize) -> bool {
        self.status(at) == ERR
    }

    /// Returns how the operation has ended.
    pub(crate) fn outcome(&self, at: usize) -> Outcome {
        let number = Some(self.outcome_number[at]);
        outcome::from_stored(number, self.has_failed(at), self.has_returned_error(at))
    }

    /// Returns the fault of the first invalid kind or status.
    pub(super) fn find_fault(&self) -> Option<&'static str> {
        self.kind_byte.iter().find_map(|byte| {
            if byte & 7 > SpanKind::Consumer as u8 {
                Some("has an unknown kind of span")
            } else if byte >> 6 > FAILED {
                Some("has an unknown status")
            } else {
                None
            }
        })
    }
}

fn kind_byte(span: &Span) -> u8 {
    let status = match span.status {
        SpanStatus::Ok => 0,
        SpanStatus::Err => ERR,
        SpanStatus::Failed { .. } => FAILED,
    };
    let transport = span.transport.map_or(0, |transport| transport as u8 + 1);
    span.kind as u8 | transport << 3 | status << 6
}

fn flags(span: &Span) -> u8 {
    let mut flags = match &span.stages {
        None => 0,
        Some(Stages::Callee(_)) => flag::CALLEE,
        Some(Stages::Caller(_)) => flag::CALLER,
    };
    flags |= match span.cold {
        None => 0,
        Some(false) => flag::HAS_COLD,
        Some(true) => flag::HAS_COLD | flag::COLD,
    };
    let has_attributes = span.attributes.iter().any(|attribute| !is_interned(attribute));
    for (is_there, its) in [
        (span.link.is_some(), flag::LINK),
        (!span.logs.is_empty(), flag::LOGS),
        (has_attributes, flag::ATTRIBUTES),
        (span.is_unsampled(), flag::UNSAMPLED),
    ] {
        if is_there {
            flags |= its;
        }
    }
    flags
}
