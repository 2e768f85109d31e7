//! `TraceLayout`: a trace with its tree, rows and critical path. `LayoutCache` keeps the most recent ones.
//!
//! - The cache has at most [`BYTES_MAX`] bytes, and unused entries are evicted after about a minute.
//! - If a trace has grown, its layout is computed again.
//! - Concurrent requests for one trace compute its layout once.

use std::sync::Arc;

use cleave_common::lru::Lru;
use cleave_protocol::TraceId;
use parking_lot::Mutex;

use super::{FoldState, RowTable};
use crate::store::span_columns::SpanColumns;
use crate::view::critical;
use crate::view::critical::PathSegment;
use crate::view::tree::{SpanIndex, Tree};

/// Maximum size of the cache. A million spans need about 120 MB with their span columns.
const BYTES_MAX: usize = 256 << 20;
/// Maximum number of cached traces.
const TRACES_MAX: usize = 32;
/// Maximum number of cached lists of visible rows per trace. Few views of a trace have different fold states.
const VIEWS_MAX: usize = 4;

/// The layout of a trace.
#[derive(Debug)]
pub(crate) struct TraceLayout {
    pub(crate) columns: Arc<SpanColumns>,
    pub(crate) tree: Tree,
    pub(crate) table: RowTable,
    /// Segments, sorted by time.
    pub(crate) critical_path: Vec<PathSegment>,
    ids: SpanIndex,
    visible_rows_cache: Mutex<Lru<FoldState, Arc<VisibleRows>, VIEWS_MAX>>,
    /// Rows that recent queries have found. Scrolling would otherwise search the whole trace for each window.
    pub(crate) matches_cache: Mutex<Lru<String, Arc<[u32]>, VIEWS_MAX>>,
}

/// The visible rows of a trace.
#[derive(Debug)]
pub(crate) struct VisibleRows {
    /// Visible rows, ascending.
    pub(crate) rows: Vec<u32>,
    /// Rows that are not in their initial fold state, ascending.
    pub(crate) toggled: Vec<u32>,
    /// Position of each row among the visible ones. A hidden row has the position of its nearest visible ancestor, or
    /// `NONE`.
    pub(crate) positions: Vec<u32>,
}

impl TraceLayout {
    /// Computes the layout. A million spans take a fraction of a second on one core.
    pub(crate) fn compute(columns: Arc<SpanColumns>, root: u64) -> Self {
        let tree = Tree::build(&columns, Some(root));
        let table = RowTable::build(&columns, &tree);
        let path = critical::path(&tree);
        Self {
            ids: SpanIndex::new(&columns.id),
            columns,
            tree,
            table,
            critical_path: path,
            visible_rows_cache: Mutex::default(),
            matches_cache: Mutex::default(),
        }
    }

    /// Returns the index of a span.
    pub(crate) fn span_index(&self, span: u64) -> Option<usize> {
        let at = self.ids.find(&self.columns.id, span) as usize;
        (at < self.columns.len()).then_some(at)
    }

    /// Returns the row of a span.
    pub(crate) fn row_of_span(&self, span: u64) -> Option<u32> {
        self.span_index(span).map(|at| self.table.row_of[at])
    }

    /// Returns the duration of the trace in ns.
    pub(crate) fn duration_ns(&self) -> u64 {
        self.tree.length_ns
    }

    /// Returns the visible rows for this fold state.
    pub(crate) fn visible_rows(&self, folds: &FoldState) -> Arc<VisibleRows> {
        let views = || self.visible_rows_cache.lock();
        if let Some(visible) = views().get(folds) {
            return Arc::clone(visible);
        }
        let find = |span| self.ids.find(&self.columns.id, span);
        let toggled = self.table.toggled(folds, find);
        let focus = folds.focus.and_then(|span| self.row_of_span(span));
        let rows = self.table.visible_rows(&self.tree, folds, focus, &toggled);
        let positions = self.table.visible_positions(&rows);
        let visible = Arc::new(VisibleRows {
            rows,
            toggled,
            positions,
        });
        views().insert(folds.clone(), Arc::clone(&visible), 1);
        visible
    }

    /// Returns the approximate size in bytes: span columns, tree, rows and cached lists of visible rows.
    fn bytes(&self) -> usize {
        self.columns.len() * (SpanColumns::SPAN_BYTES + 64)
            + self.table.len() * (24 + 12 * VIEWS_MAX)
            + self.critical_path.len() * 24
    }
}

/// The layouts that were used recently.
#[derive(Debug, Default)]
pub(crate) struct LayoutCache {
    /// With the number of spans when the layout was computed.
    entries: Mutex<Lru<TraceId, (u32, Arc<TraceLayout>), BYTES_MAX>>,
    /// Allows one computation at a time. Several large ones would take all cores from calls.
    pub(crate) compute_lock: tokio::sync::Mutex<()>,
}

impl LayoutCache {
    /// Returns the layout of a trace if it is up to date.
    pub(crate) fn get(&self, trace_id: TraceId, spans: u32) -> Option<Arc<TraceLayout>> {
        let (cached_spans, layout) = self.entries.lock().get(&trace_id)?.clone();
        (cached_spans == spans).then_some(layout)
    }

    /// Adds a layout and evicts the least recently used ones.
    pub(crate) fn insert(&self, trace_id: TraceId, spans: u32, layout: &Arc<TraceLayout>) {
        let bytes = layout.bytes().max(BYTES_MAX / TRACES_MAX);
        self.entries
            .lock()
            .insert(trace_id, (spans, Arc::clone(layout)), bytes);
    }

    /// Evicts entries that were not used since the previous call.
    pub(crate) fn evict_unused(&self) {
        self.entries.lock().evict_unused();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_harness::{span, span_columns};

    fn small_layout(trace: u128, spans: u64) -> Arc<TraceLayout> {
        let spans: Vec<_> = (1..=spans)
            .map(|id| span(trace, id, (id > 1).then_some(1)))
            .collect();
        Arc::new(TraceLayout::compute(span_columns(&spans), 1))
    }

    #[test]
    fn cache_evicts_idle_excess_and_outdated_layouts() {
        let cache = LayoutCache::default();
        cache.insert(TraceId(1), 3, &small_layout(1, 3));
        assert!(cache.get(TraceId(1), 3).is_some());
        assert!(cache.get(TraceId(1), 4).is_none(), "it has grown");
        cache.insert(TraceId(1), 4, &small_layout(1, 4));
        assert!(cache.get(TraceId(1), 3).is_none(), "it was replaced");
        for trace in 2..60 {
            cache.insert(TraceId(trace), 3, &small_layout(trace, 3));
        }
        let cached = (2..60).filter_map(|trace| cache.get(TraceId(trace), 3));
        assert_eq!(cached.count(), TRACES_MAX);
        assert!(cache.get(TraceId(1), 4).is_none() && cache.get(TraceId(59), 3).is_some());
        cache.evict_unused();
        cache.evict_unused();
        assert!(cache.get(TraceId(59), 3).is_none());
    }

    #[test]
    fn caches_visible_rows_of_recent_fold_states() {
        let layout = small_layout(1, 3);
        let one = layout.visible_rows(&FoldState::default());
        assert!(Arc::ptr_eq(&one, &layout.visible_rows(&FoldState::default())));
        for level in 0..VIEWS_MAX as u32 {
            let folds = FoldState {
                level: Some(level),
                ..FoldState::default()
            };
            layout.visible_rows(&folds);
        }
        assert!(!Arc::ptr_eq(&one, &layout.visible_rows(&FoldState::default())));
    }
}
