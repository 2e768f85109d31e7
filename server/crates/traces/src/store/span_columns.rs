//! `SpanColumns`: the data of all spans of a trace that views need, in columns. Pure.
//!
//! Spans are in order of arrival. New spans are appended, so the index of a span never changes. `block/columns.rs`
//! declares the columns.

use std::ops::Deref;
use std::sync::Arc;

use cleave_protocol::{SpanKind, TraceId, Transport};
use rustc_hash::FxHashMap;

use super::block::{Columns, Head, flag};

/// Index of a missing string, span or row.
pub(crate) const NONE: u32 = u32::MAX;

/// Returns true for the only span of a call whose trace is not sampled.
pub(crate) fn is_unsampled_call(columns: &Columns, at: usize) -> bool {
    columns.kind(at) == SpanKind::Client
        && columns.edge[at] != NONE
        && (columns.flags[at] & flag::UNSAMPLED != 0 || columns.placement[at] == NONE)
        && columns.transport(at) != Some(Transport::External)
}

/// Returns true if a span is a call or a delivery to the handler that is its peer. Only the calls of this system have an
/// edge.
pub(super) fn is_addressed_to_peer(kind: SpanKind, transport: Option<Transport>, has_edge: bool) -> bool {
    match kind {
        SpanKind::Client | SpanKind::Producer => has_edge && transport != Some(Transport::External),
        SpanKind::Consumer => transport == Some(Transport::Queue),
        SpanKind::Server | SpanKind::Internal => false,
    }
}

/// Returns true if the callee may have no span of its own: the call or delivery has failed, or is not sampled.
pub(crate) fn counts_for_callee(columns: &Columns, at: usize) -> bool {
    let is_addressed =
        is_addressed_to_peer(columns.kind(at), columns.transport(at), columns.edge[at] != NONE);
    (is_addressed && columns.has_failed(at)) || is_unsampled_call(columns, at)
}

/// Columns of a trace. Names and other strings are indices in `strings`, or [`NONE`].
#[derive(Debug, Clone)]
pub struct SpanColumns {
    pub(crate) trace_id: TraceId,
    pub(crate) strings: Vec<Arc<str>>,
    columns: Columns,
    /// Number of the block with the details of the span, and the index in the block.
    pub(crate) location: Vec<(u32, u32)>,
}

impl Deref for SpanColumns {
    type Target = Columns;

    fn deref(&self) -> &Columns {
        &self.columns
    }
}

impl SpanColumns {
    /// Size of a span, without its strings.
    pub(crate) const SPAN_BYTES: usize = Columns::SPAN_BYTES + size_of::<(u32, u32)>();

    pub(crate) fn new(trace_id: TraceId) -> Self {
        Self {
            trace_id,
            strings: Vec::new(),
            columns: Columns::default(),
            location: Vec::new(),
        }
    }

    /// Returns the string with this index.
    pub fn string(&self, index: u32) -> Option<&Arc<str>> {
        self.strings.get(index as usize)
    }

    /// Returns the string with this index, or an empty one for [`NONE`].
    pub fn text(&self, index: u32) -> &str {
        self.string(index).map_or("", AsRef::as_ref)
    }

    /// Returns the approximate memory size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let strings = self.strings.iter().map(|string| string.len() + 32);
        self.len() * Self::SPAN_BYTES + strings.sum::<usize>()
    }

    /// Updates the locations of the spans after blocks were merged.
    pub(crate) fn update_locations(&mut self, blocks: &[(u32, u32)]) {
        let places = blocks
            .iter()
            .flat_map(|(number, spans)| (0..*spans).map(|at| (*number, at)));
        self.location.clear();
        self.location.extend(places.take(self.columns.len()));
    }
}

/// Appends blocks to span columns.
pub(crate) struct SpanColumnsBuilder<'a> {
    columns: SpanColumns,
    strings: StringIndices<'a>,
}

/// Indices of the strings of a trace.
struct StringIndices<'a> {
    resolve: &'a (dyn Fn(u32) -> Option<Arc<str>> + Sync),
    by_text: FxHashMap<Arc<str>, u32>,
    /// Indices of the string ids that are already known.
    by_string_id: FxHashMap<u32, u32>,
}

impl<'a> SpanColumnsBuilder<'a> {
    /// Continues with existing columns. `resolve` returns the string for an id.
    pub(crate) fn extend(
        columns: SpanColumns,
        resolve: &'a (dyn Fn(u32) -> Option<Arc<str>> + Sync),
    ) -> Self {
        let strings = StringIndices {
            resolve,
            by_text: columns.strings.iter().cloned().zip(0..).collect(),
            by_string_id: FxHashMap::default(),
        };
        Self { columns, strings }
    }

    /// Appends the spans of a block, starting at an index.
    pub(crate) fn add_block(&mut self, number: u32, head: &Head<'_>, from: usize) {
        if from >= head.len() {
            return;
        }
        let indices = &mut self.strings;
        let SpanColumns {
            strings,
            columns,
            location,
            ..
        } = &mut self.columns;
        let first = columns.len();
        columns.extend_from(head, from);
        location.extend((from..head.len()).map(|at| (number, at as u32)));
        // The values still refer to the block and to the string table. They are replaced by indices in `strings`.
        let names: Vec<u32> = head
            .names
            .iter()
            .map(|name| indices.intern(strings, (*name).into()))
            .collect();
        for name in &mut columns.name[first..] {
            *name = names.get(*name as usize).copied().unwrap_or(NONE);
        }
        for column in columns.strings_mut() {
            let mut last = (0, NONE);
            for value in &mut column[first..] {
                if *value != last.0 {
                    last = (*value, indices.intern_id(strings, *value));
                }
                *value = last.1;
            }
        }
    }

    pub(crate) fn finish(self) -> SpanColumns {
        self.columns
    }
}

impl StringIndices<'_> {
    fn intern_id(&mut self, strings: &mut Vec<Arc<str>>, string_id: u32) -> u32 {
        if string_id == 0 {
            return NONE;
        }
        if let Some(known) = self.by_string_id.get(&string_id) {
            return *known;
        }
        // A missing string id is corruption, but a view can still work without the name.
        let index = match (self.resolve)(string_id) {
            Some(text) => self.intern(strings, text),
            None => NONE,
        };
        self.by_string_id.insert(string_id, index);
        index
    }

    fn intern(&mut self, strings: &mut Vec<Arc<str>>, text: Arc<str>) -> u32 {
        if let Some(known) = self.by_text.get(&text) {
            return *known;
        }
        let index = u32::try_from(strings.len()).unwrap_or(NONE);
        strings.push(Arc::clone(&text));
        self.by_text.insert(text, index);
        index
    }
}
