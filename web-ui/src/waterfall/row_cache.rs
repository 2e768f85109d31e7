//! `RowCache`: loaded rows of a trace, in blocks.
//!
//! The cache holds at most [`BLOCKS_MAX`] blocks. Each block is requested once. Responses to outdated requests, for
//! example from before a row was folded, are recognized by their generation.

use std::collections::BTreeMap;

use cleave_protocol::api::rows::{CriticalSegment, Rows, TraceRow};
use cleave_protocol::readable::readable;
use cleave_protocol::{Outcome, SpanId};

use super::titles::mark;

/// Number of rows per block.
pub const BLOCK_ROWS: u64 = 100;
/// Maximum number of cached blocks. Two blocks cover the visible rows.
const BLOCKS_MAX: usize = 12;

/// Row with access to the names of its response.
#[derive(Debug, Clone, Copy)]
pub struct RowRef<'a> {
    pub row: &'a TraceRow,
    response: &'a Response,
}

/// A response with its number.
#[derive(Debug)]
struct Response {
    number: u64,
    rows: Rows,
}

impl<'a> RowRef<'a> {
    fn string(self, at: u32) -> &'a str {
        let words = &self.response.rows.words;
        words.get(at as usize).map_or("", String::as_str)
    }

    /// Returns the number of the response with this row. The rows of a response never change.
    pub fn response_number(self) -> u64 {
        self.response.number
    }

    pub fn handler(self) -> &'a str {
        self.string(self.row.handler)
    }

    /// Returns the node that ran the call.
    pub fn node(self) -> &'a str {
        self.string(self.row.node)
    }

    pub fn label(self) -> &'a str {
        self.string(self.row.label)
    }

    /// Returns the duration of the whole call, in ns.
    pub fn duration(self) -> u64 {
        self.row.outer.1.saturating_sub(self.row.outer.0)
    }

    /// Returns true if the span is the caller's or the callee's side of this row.
    pub fn is(self, span: SpanId) -> bool {
        !self.row.key.repeats && (self.row.key.span == span || self.row.server == Some(span))
    }

    /// Returns the outcome of the call or, if it has stored a message, that of the last attempt to deliver it.
    pub fn outcome(self) -> Outcome {
        match self.row.later {
            Some(later) if self.row.outcome.is_success() => later.outcome,
            _ => self.row.outcome,
        }
    }

    /// Returns the outcome with its reason, unless it is a success.
    pub fn outcome_text(self) -> Option<String> {
        let outcome = mark(self.outcome())?;
        Some(match &self.row.reason {
            // The reason says which handler is stopped.
            Some(reason) if self.outcome() == Outcome::Stopped && reason.contains("is stopped") => {
                readable(reason)
            }
            Some(reason) => format!("{outcome}: {}", readable(reason)),
            None => outcome.to_owned(),
        })
    }

    /// Returns the text of the tooltip.
    pub fn description(self) -> String {
        use crate::format::{count, duration, plural, queue_delay};
        let row = self.row;
        let mut parts = Vec::new();
        match &row.repeats {
            Some(repeats) => {
                parts.push(format!("{} in a row", plural(repeats.count, "call", "calls")));
                parts.push(format!("{} in total", duration(repeats.total_ns)));
                if repeats.failed > 0 {
                    parts.push(format!("{} failed", count(repeats.failed)));
                }
            }
            None => {
                parts.push(duration(self.duration()));
                if let Some((start, end)) = row.inner {
                    let within = end.saturating_sub(start);
                    let outside = self.duration().saturating_sub(within);
                    if outside > 0 {
                        parts.push(format!("{} outside the callee", duration(outside)));
                    }
                }
                parts.extend(self.outcome_text());
            }
        }
        parts.push(format!("starts at {}", duration(row.outer.0)));
        if let Some(later) = row.later {
            let what = if later.outcome.is_success() { "handled" } else { "last attempt" };
            parts.push(format!("{what} {}", queue_delay(later.wait_ns)));
        }
        if let Some(ns) = row.moved_ns {
            parts.push(format!("moved by {} for clock skew", crate::format::signed(ns)));
        }
        if row.orphan {
            parts.push("caller not recorded".to_owned());
        }
        if row.below > 0 {
            parts.push(plural(u64::from(row.below), "row below", "rows below"));
        }
        parts.join(" · ")
    }
}

#[derive(Debug, Default)]
pub struct RowCache {
    blocks: BTreeMap<u64, Response>,
    /// Number of responses so far.
    responses: u64,
    /// Requested blocks with the generation of the request.
    pending: BTreeMap<u64, u32>,
    /// Number of visible rows.
    pub total: u64,
    /// Critical path, sorted by time.
    pub path: Vec<CriticalSegment>,
    /// Incremented when the loaded rows become outdated.
    pub generation: u32,
    /// True if the blocks are outdated. They stay visible until the first new one arrives.
    is_stale: bool,
}

impl RowCache {
    /// Returns a row if it is loaded.
    pub fn get(&self, place: u64) -> Option<RowRef<'_>> {
        let (at, response) = self.blocks.range(..=place).next_back()?;
        let row = response.rows.rows.get(usize::try_from(place - at).ok()?)?;
        Some(RowRef { row, response })
    }

    /// Returns the index of a span's row if it is loaded.
    pub fn find(&self, span: SpanId) -> Option<u64> {
        self.all()
            .find(|(_, row_ref)| row_ref.is(span))
            .map(|(place, _)| place)
    }

    /// Returns all loaded rows.
    pub fn all(&self) -> impl Iterator<Item = (u64, RowRef<'_>)> {
        self.blocks.iter().flat_map(|(at, response)| {
            (*at..)
                .zip(&response.rows.rows)
                .map(move |(place, row)| (place, RowRef { row, response }))
        })
    }

    /// Returns the next rows to request for a visible range, as start and count. Requested rows are not returned again.
    pub fn missing(&mut self, first: u64, end: u64) -> Option<(u64, u64)> {
        let end = if self.is_stale { end } else { end.min(self.total) };
        let mut place = first;
        while place < end {
            let block = place / BLOCK_ROWS * BLOCK_ROWS;
            if self.is_stale || self.get(place).is_none() {
                // A response can have fewer rows than requested. The rest then starts within a block.
                let is_begun = !self.is_stale && self.get(block).is_some();
                let at = if is_begun { place } else { block };
                if self.pending.insert(at, self.generation) != Some(self.generation) {
                    return Some((at, block + BLOCK_ROWS - at));
                }
                place = block + BLOCK_ROWS;
            } else {
                place += 1;
            }
        }
        None
    }

    /// Marks all rows as outdated, for example after a fold or zoom.
    pub fn invalidate(&mut self) {
        self.generation = self.generation.wrapping_add(1);
        self.is_stale = true;
        self.pending.clear();
    }

    /// Stores a response. Ignores it and returns false if it is outdated.
    pub fn insert(&mut self, generation: u32, rows: Rows) -> bool {
        if generation != self.generation {
            return false;
        }
        if std::mem::take(&mut self.is_stale) {
            self.blocks.clear();
        }
        self.total = rows.total;
        self.path.clone_from(&rows.path);
        let at = rows.at;
        self.pending.remove(&at);
        self.responses += 1;
        let number = self.responses;
        self.blocks.insert(at, Response { number, rows });
        while self.blocks.len() > BLOCKS_MAX {
            let first = self.blocks.first_key_value().map_or(0, |(key, _)| *key);
            let last = self.blocks.last_key_value().map_or(0, |(key, _)| *key);
            let far = if at - first > last - at { first } else { last };
            self.blocks.remove(&far);
        }
        true
    }

    /// Allows rows to be requested again after an error.
    pub fn fetch_failed(&mut self, at: u64) {
        self.pending.remove(&at);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use cleave_protocol::api::rows::{RowBar, RowKey};

    use super::*;

    /// Returns a row without descendants. Its strings are the first one of the response.
    pub fn row(span: u64, outer: (u64, u64)) -> TraceRow {
        TraceRow {
            key: RowKey {
                span: SpanId(span),
                repeats: false,
            },
            server: None,
            handler: 0,
            node: 0,
            label: 0,
            depth: 0,
            below: 0,
            folded: false,
            outer,
            inner: None,
            moved_ns: None,
            bar: RowBar::Solid,
            outcome: Outcome::Succeeded,
            reason: None,
            failed: false,
            orphan: false,
            repeats: None,
            later: None,
        }
    }

    fn answer(at: u64, count: u64, total: u64) -> Rows {
        let unnamed = |id: u64| TraceRow {
            label: 9,
            ..row(id + 1, (id, id + 10))
        };
        Rows {
            total,
            at,
            words: vec!["cart".to_owned()],
            rows: (at..at + count).map(unnamed).collect(),
            path: Vec::new(),
            revealed: None,
            head: None,
        }
    }

    #[test]
    fn requests_visible_rows_once() {
        let mut cache = RowCache::default();
        cache.insert(0, answer(0, 100, 950));
        assert_eq!(cache.missing(0, 30), None);
        assert_eq!(cache.missing(90, 130), Some((100, 100)));
        assert_eq!(cache.missing(90, 130), None, "it was asked for");
        cache.fetch_failed(100);
        assert_eq!(cache.missing(90, 130), Some((100, 100)));
        cache.insert(0, answer(100, 100, 950));
        let row_ref = cache.get(120).unwrap();
        assert_eq!(
            (row_ref.handler(), row_ref.label(), row_ref.row.key.span),
            ("cart", "", SpanId(121))
        );
        assert_eq!(cache.find(SpanId(151)), Some(150));
        let response_of = |place| cache.get(place).map(RowRef::response_number);
        assert_eq!((response_of(99), response_of(100)), (Some(1), Some(2)));
        assert!(cache.get(200).is_none());
        assert_eq!(cache.missing(940, 990), Some((900, 100)));
    }

    #[test]
    fn shows_stale_rows_and_drops_stale_responses() {
        let mut cache = RowCache::default();
        cache.insert(0, answer(0, 100, 950));
        cache.invalidate();
        assert!(cache.get(5).is_some());
        assert_eq!(cache.missing(0, 30), Some((0, 100)));
        assert!(!cache.insert(0, answer(100, 100, 950)), "an answer from before");
        assert!(cache.insert(1, answer(0, 100, 120)));
        assert_eq!((cache.total, cache.get(119).is_none()), (120, true));
    }

    #[test]
    fn requests_rows_missing_from_short_response() {
        let mut cache = RowCache::default();
        cache.insert(0, answer(0, 40, 950));
        assert_eq!(cache.missing(30, 60), Some((40, 60)));
    }

    #[test]
    fn keeps_blocks_nearest_to_last_request() {
        let mut cache = RowCache::default();
        for block in 0..40 {
            cache.insert(0, answer(block * BLOCK_ROWS, 100, 10_000));
        }
        assert_eq!(cache.blocks.len(), BLOCKS_MAX);
        assert!(cache.get(3_950).is_some() && cache.get(0).is_none());
    }
}
