//! `Part`: nested boxes that occupy a range of columns, and their vertical positions.
//!
//! Promises: parts of one frame that share a column never overlap. A frame is as low as the order of its parts allows.
//! Not here: the choice of that order (`ordering.rs`).

use std::ops::RangeInclusive;

use super::{HEADER_HEIGHT, PADDING, ROW_GAP};

/// What a part stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A handler, or the straight part of a line that passes columns. They are numbered together.
    Leaf(usize),
    /// A node, by the index of one of its handlers.
    Node(usize),
    /// A machine, by its position.
    Machine(usize),
    /// The whole map, which has no border.
    Map,
}

/// A leaf, or a frame around other parts.
#[derive(Debug, Clone)]
pub(super) struct Part {
    pub(super) kind: Kind,
    pub(super) columns: RangeInclusive<usize>,
    /// Parts of a lower section are above those of a higher one.
    pub(super) section: usize,
    /// Height, with a margin of half of [`ROW_GAP`] above and below the box.
    pub(super) height: f64,
    /// Distance from the top of the frame around it.
    top: f64,
    /// Vertical center that the part would like to have in the map.
    wanted: f64,
    /// Content of a frame, from top to bottom.
    parts: Vec<Part>,
}

impl Part {
    pub(super) fn leaf(index: usize, columns: RangeInclusive<usize>, section: usize, height: f64) -> Self {
        Self {
            kind: Kind::Leaf(index),
            columns,
            section,
            height,
            top: 0.0,
            wanted: 0.0,
            parts: Vec::new(),
        }
    }

    pub(super) fn frame(kind: Kind, parts: Vec<Self>) -> Self {
        let first = parts.iter().map(|part| *part.columns.start()).min();
        let last = parts.iter().map(|part| *part.columns.end()).max();
        Self {
            kind,
            columns: first.unwrap_or(0)..=last.unwrap_or(0),
            section: parts.iter().map(|part| part.section).min().unwrap_or(0),
            height: ROW_GAP,
            top: 0.0,
            wanted: 0.0,
            parts,
        }
    }

    /// Moves each leaf as close as possible to its `wanted` center. `may_reorder` lets parts pass each other.
    pub(super) fn arrange(&mut self, wanted: &[f64], may_reorder: bool) {
        let (above, below) = match self.kind {
            Kind::Leaf(index) => {
                self.wanted = wanted[index];
                return;
            }
            Kind::Node(_) | Kind::Machine(_) => (HEADER_HEIGHT, PADDING),
            Kind::Map => (0.0, 0.0),
        };
        for part in &mut self.parts {
            part.arrange(wanted, may_reorder);
        }
        if may_reorder {
            let order = |a: &Self, b: &Self| a.section.cmp(&b.section).then(a.wanted.total_cmp(&b.wanted));
            self.parts.sort_by(order);
        }
        let heights = || self.parts.iter().map(|part| part.height);
        // The space that each part needs above and below itself.
        let highest = self.push_down(vec![0.0; self.parts.len()]);
        let lowest = self.push_up(heights().map(|height| -height).collect());
        let content = lowest.iter().fold(0.0, |content, top| f64::max(content, -top));
        // The frame goes where its parts have to move least.
        let wanted_tops = || self.parts.iter().map(|part| part.wanted - part.height / 2.0);
        let rooms = || {
            highest
                .iter()
                .zip(&lowest)
                .map(|(first, last)| (*first, last + content))
        };
        let offsets = wanted_tops()
            .zip(rooms())
            .map(|(top, (first, last))| top - (first + last) / 2.0);
        let origin = offsets.sum::<f64>() / self.parts.len().max(1) as f64;
        let tops: Vec<f64> = wanted_tops()
            .zip(rooms())
            .map(|(top, (first, last))| (top - origin).min(last).max(first))
            .collect();
        // The mean of two arrangements without overlap has none either.
        let down = self.push_down(tops.clone());
        let up = self.push_up(tops);
        for (part, (down, up)) in self.parts.iter_mut().zip(down.into_iter().zip(up)) {
            part.top = above + (down + up) / 2.0;
        }
        self.height = above + content + below;
        self.wanted = origin - above + self.height / 2.0;
    }

    /// Moves the parts at these tops down until none overlaps those before it.
    fn push_down(&self, mut tops: Vec<f64>) -> Vec<f64> {
        let mut bottoms = vec![f64::NEG_INFINITY; self.columns.end() + 1];
        for (part, top) in self.parts.iter().zip(&mut tops) {
            let bottoms = &mut bottoms[part.columns.clone()];
            *top = bottoms.iter().copied().fold(*top, f64::max);
            bottoms.fill(*top + part.height);
        }
        tops
    }

    /// Moves the parts at these tops up until none overlaps those after it.
    fn push_up(&self, mut tops: Vec<f64>) -> Vec<f64> {
        let mut limits = vec![f64::INFINITY; self.columns.end() + 1];
        for (part, top) in self.parts.iter().zip(&mut tops).rev() {
            let limits = &mut limits[part.columns.clone()];
            *top = limits
                .iter()
                .map(|limit| limit - part.height)
                .fold(*top, f64::min);
            limits.fill(*top);
        }
        tops
    }

    /// Calls `visit` with this part and all parts in it, each with its top in the map.
    pub(super) fn visit(&self, frame_top: f64, visit: &mut impl FnMut(&Self, f64)) {
        let top = frame_top + self.top;
        visit(self, top);
        for part in &self.parts {
            part.visit(top, visit);
        }
    }

    /// Returns the vertical center of each of `count` leaves.
    pub(super) fn centers(&self, count: usize) -> Vec<f64> {
        let mut centers = vec![0.0; count];
        self.visit(0.0, &mut |part, top| {
            if let Kind::Leaf(index) = part.kind {
                centers[index] = top + part.height / 2.0;
            }
        });
        centers
    }
}
