//! `TraceView`: view state of a trace, as stored in its address: selected span, view, zoom and folds.

use cleave_protocol::SpanId;
use cleave_protocol::api::rows::{RowKey, TOGGLED_MAX};

use super::{given, parameter};

/// View of a trace.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ViewMode {
    /// Rows over time.
    #[default]
    Waterfall,
    /// Flame graph.
    Flame,
    /// Sequence diagram.
    Sequence,
}

impl ViewMode {
    pub const ALL: [Self; 3] = [Self::Waterfall, Self::Flame, Self::Sequence];

    /// Returns the name in addresses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Waterfall => "waterfall",
            Self::Flame => "flame",
            Self::Sequence => "sequence",
        }
    }

    /// Returns the label of the button.
    pub fn title(self) -> &'static str {
        match self {
            Self::Waterfall => "Waterfall",
            Self::Flame => "Flame",
            Self::Sequence => "Sequence",
        }
    }
}

/// View state of a trace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TraceView {
    pub span: Option<SpanId>,
    pub mode: ViewMode,
    /// Visible time range, in ns after the start of the trace.
    pub zoom: Option<(u64, u64)>,
    /// Rows whose fold state differs from the default.
    pub toggled: Vec<RowKey>,
    /// Depth from which rows are collapsed by default.
    pub level: Option<u32>,
    /// Root of the visible rows. `None` shows the whole trace.
    pub focus: Option<SpanId>,
    /// Search text.
    pub find: String,
    /// Last valid query of the search, while the rows that it does not find are hidden.
    pub matching: Option<String>,
}

impl TraceView {
    /// Parses a query. Returns `None` if it has no view parameters.
    pub(super) fn parse(query: &str) -> Option<Self> {
        let zoom = parameter(query, "zoom").and_then(|zoom| {
            let (from, to) = zoom.split_once('-')?;
            let ends: (u64, u64) = (from.parse().ok()?, to.parse().ok()?);
            (ends.0 < ends.1).then_some(ends)
        });
        let mode_name = parameter(query, "view");
        let collapsed = parameter(query, "collapsed").unwrap_or_default();
        let view = Self {
            span: parameter(query, "span").and_then(|span| span.parse().ok()),
            mode: ViewMode::ALL
                .into_iter()
                .find(|known| mode_name.as_deref() == Some(known.as_str()))
                .unwrap_or_default(),
            zoom,
            toggled: collapsed
                .split(',')
                .filter_map(|key| key.parse().ok())
                .take(TOGGLED_MAX)
                .collect(),
            level: parameter(query, "level").and_then(|level| level.parse().ok()),
            focus: parameter(query, "focus").and_then(|span| span.parse().ok()),
            find: parameter(query, "find").unwrap_or_default(),
            matching: parameter(query, "matching"),
        };
        (view != Self::default()).then_some(view)
    }

    /// Returns the address parameters.
    pub fn parameters(&self) -> Vec<(&'static str, String)> {
        let mut out = Vec::new();
        out.extend(given("span", self.span));
        if self.mode != ViewMode::default() {
            out.push(("view", self.mode.as_str().to_owned()));
        }
        if let Some((from, to)) = self.zoom {
            out.push(("zoom", format!("{from}-{to}")));
        }
        out.extend(self.folds());
        if !self.find.is_empty() {
            out.push(("find", self.find.clone()));
        }
        out
    }

    /// Returns the parameters that select the visible rows. The API uses the same ones.
    pub fn folds(&self) -> Vec<(&'static str, String)> {
        let mut out = Vec::new();
        if !self.toggled.is_empty() {
            let keys: Vec<String> = self.toggled.iter().map(ToString::to_string).collect();
            out.push(("collapsed", keys.join(",")));
        }
        out.extend(given("level", self.level));
        out.extend(given("focus", self.focus));
        out.extend(given("matching", self.matching.as_ref()));
        out
    }

    /// Expands or collapses a row.
    pub fn toggle_fold(&mut self, key: RowKey) {
        match self.toggled.iter().position(|known| *known == key) {
            Some(at) => {
                self.toggled.remove(at);
            }
            None => {
                if self.toggled.len() >= TOGGLED_MAX {
                    self.toggled.remove(0);
                }
                self.toggled.push(key);
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns a view state in which every field is set.
    pub(crate) fn full() -> TraceView {
        TraceView {
            span: Some(SpanId(7)),
            mode: ViewMode::Flame,
            zoom: Some((5, 1_000)),
            toggled: vec![
                "r0000000000000002".parse().unwrap(),
                "00000000000000a1".parse().unwrap(),
            ],
            level: Some(2),
            focus: Some(SpanId(9)),
            find: "{ status = error }".to_owned(),
            matching: Some("{ status = error }".to_owned()),
        }
    }

    #[test]
    fn ignores_invalid_parameters() {
        assert_eq!(TraceView::parse("zoom=9-3&view=odd&collapsed=x,y&span=z"), None);
        assert_eq!(TraceView::parse("zoom=3-9").unwrap().zoom, Some((3, 9)));
    }

    #[test]
    fn toggling_twice_restores_and_is_bounded() {
        let mut view = TraceView::default();
        let key = |id| RowKey {
            span: SpanId(id),
            repeats: true,
        };
        view.toggle_fold(key(1));
        view.toggle_fold(key(2));
        view.toggle_fold(key(1));
        assert_eq!(view.toggled, [key(2)]);
        for id in 3..2_000 {
            view.toggle_fold(key(id));
        }
        assert_eq!(view.toggled.len(), TOGGLED_MAX);
    }
}
