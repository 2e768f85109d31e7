//! `Folding`: the repeated calls of a trace that one line stands for. The node decides that, as for the waterfall.

use std::collections::{HashMap, HashSet};

use cleave_protocol::api::endpoints;
use cleave_protocol::api::rows::{ROWS_MAX, RowRepeats, TraceRow};
use cleave_protocol::api::traces::{SPANS_MAX, SpanRow};
use cleave_protocol::{SpanId, TraceId};

use crate::cli::client::Client;
use crate::cli::error::Error;

/// A line in the tree of a trace.
pub(super) struct Line<'t> {
    pub(super) row: &'t SpanRow,
    /// If the line stands for several calls, their sum. Then `row` is the first one.
    pub(super) repeats: Option<&'t RowRepeats>,
}

/// The default folds nothing.
#[derive(Debug, Default)]
pub(super) struct Folding {
    /// The sum of each group of calls, by the span of its first call.
    groups: HashMap<SpanId, RowRepeats>,
    /// The spans that no group hides.
    visible: HashSet<SpanId>,
}

impl Folding {
    /// Folds nothing in a trace that would still have more rows than are ever printed.
    pub(super) async fn fetch(client: &Client, id: TraceId) -> Result<Self, Error> {
        let endpoint = endpoints::TRACE_ROWS.at(id).with("count", ROWS_MAX);
        let mut rows = Vec::new();
        loop {
            let window = client.fetch(&endpoint.with("at", rows.len())).await?;
            if window.total > SPANS_MAX as u64 {
                return Ok(Self::default());
            }

            let is_empty = window.rows.is_empty();
            rows.extend(window.rows);
            if is_empty || rows.len() as u64 >= window.total {
                return Ok(Self::of_rows(rows));
            }
        }
    }

    fn of_rows(rows: Vec<TraceRow>) -> Self {
        let mut folding = Self::default();
        for row in rows {
            if let Some(repeats) = row.repeats {
                folding.groups.insert(row.key.span, repeats);
            } else {
                folding.visible.insert(row.key.span);
                folding.visible.extend(row.server);
            }
        }
        folding
    }

    pub(super) fn has_groups(&self) -> bool {
        !self.groups.is_empty()
    }

    pub(super) fn lines<'t>(&'t self, rows: &'t [SpanRow]) -> Vec<Line<'t>> {
        let mut lines = Vec::new();
        for row in rows {
            let repeats = self.groups.get(&row.span.span_id);
            if repeats.is_some() {
                lines.push(Line { row, repeats });
            }
            if !self.has_groups() || self.visible.contains(&row.span.span_id) {
                lines.push(Line { row, repeats: None });
            }
        }
        lines
    }
}
