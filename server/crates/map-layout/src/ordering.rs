//! Search for a vertical order of the parts in which few lines cross each other or the box of an unrelated node.
//!
//! Leaves move towards the mean of their neighbours, as in Sugiyama's method. The result depends on the start, so there
//! are several attempts from seeded random positions. Fixed leaves move only together with their node. Promises: the same
//! graph gives the same order, and large graphs get fewer attempts.

use cleave_common::splitmix64;

use super::parts::{Kind, Part};

/// Work after which no further attempt starts, in compared pairs of segments and moved leaves.
const WORK_MAX: usize = 2_000_000;
const ATTEMPTS_MAX: usize = 24;
/// Rounds of one attempt, and of the final straightening of lines.
const ROUNDS: usize = 16;
/// Costs, compared with that of two lines that cross.
const CROSSED_NODE_COST: f64 = 20.0;
const SWAP_COST: f64 = 3.0;
const SLOPE_COST_PER_PX: f64 = 0.002;
const HEIGHT_COST_PER_PX: f64 = 0.01;

/// The part of a line in the gap between two columns.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    /// Leaves at its left and right end. They are the same where a line only passes the gap.
    pub(super) leaves: (usize, usize),
    /// Nodes of the line's caller and callee.
    pub(super) nodes: [Kind; 2],
}

/// Lines between the leaves.
pub(super) struct Graph {
    /// Segments in the gap to the right of each column.
    pub(super) gaps: Vec<Vec<Segment>>,
    /// Node and position of each leaf that keeps its place among the fixed leaves of that node.
    pub(super) fixed: Vec<Option<(usize, f64)>>,
    /// Pairs of leaves of which the first should stay above the second.
    pub(super) stacked: Vec<(usize, usize)>,
}

/// Orders and places the parts of the map. The first attempt begins with the leaves at `centers`, if it has them.
pub(super) fn arrange(mut map: Part, graph: &Graph, centers: &[f64]) -> Part {
    let count = graph.fixed.len();
    let mut neighbours = vec![Vec::new(); count];
    let mut work = count + graph.stacked.len();
    for segments in &graph.gaps {
        for &Segment { leaves: (a, b), .. } in segments.iter().filter(|segment| segment.is_curve()) {
            neighbours[a].push(b);
            neighbours[b].push(a);
            work += segments.len();
        }
    }
    let pull = |centers: &[f64], leaf: usize| match neighbours[leaf].len() {
        0 => centers[leaf],
        count => neighbours[leaf].iter().map(|other| centers[*other]).sum::<f64>() / count as f64,
    };
    let mut state = 0u64;
    let mut random = move || {
        state = state.wrapping_add(splitmix64::INCREMENT);
        splitmix64::to_unit_f64(splitmix64::mix(state))
    };
    let mut best = (f64::INFINITY, map.clone());
    for attempt in 0..(WORK_MAX / (work * ROUNDS).max(1)).clamp(1, ATTEMPTS_MAX) {
        let offsets: Vec<f64> = (0..count).map(|_| random() * 1_000.0).collect();
        // Each attempt may move the nodes further from their places.
        let freedom = attempt as f64 / ATTEMPTS_MAX as f64;
        let start = (0..count).map(|leaf| match (graph.fixed[leaf], centers.get(leaf)) {
            (Some((node, y)), _) => y + freedom * offsets[node],
            (None, Some(y)) if attempt == 0 => *y,
            (None, _) => offsets[leaf],
        });
        map.arrange(&start.collect::<Vec<_>>(), true);
        for _ in 0..ROUNDS {
            let centers = map.centers(count);
            let cost = graph.cost(&map, &centers);
            if cost < best.0 {
                best = (cost, map.clone());
            }
            // If all leaves moved at once, neighbours would only trade places.
            let wanted = (0..count).map(|leaf| {
                if graph.fixed[leaf].is_none() && random() < 0.6 {
                    pull(&centers, leaf)
                } else {
                    centers[leaf]
                }
            });
            map.arrange(&wanted.collect::<Vec<_>>(), true);
        }
    }
    let (_, mut map) = best;
    for _ in 0..ROUNDS {
        let centers = map.centers(count);
        let wanted = (0..count).map(|leaf| (centers[leaf] + 3.0 * pull(&centers, leaf)) / 4.0);
        map.arrange(&wanted.collect::<Vec<_>>(), false);
    }
    map
}

impl Segment {
    fn is_curve(&self) -> bool {
        self.leaves.0 != self.leaves.1
    }
}

impl Graph {
    /// Rates how hard the map is to read.
    fn cost(&self, map: &Part, centers: &[f64]) -> f64 {
        let ends = |segment: &Segment| (centers[segment.leaves.0], centers[segment.leaves.1]);
        let swapped = self.stacked.iter().filter(|(a, b)| centers[*a] > centers[*b]);
        let mut cost = map.height * HEIGHT_COST_PER_PX + swapped.count() as f64 * SWAP_COST;
        for segments in &self.gaps {
            for (left, right) in segments.iter().filter(|segment| segment.is_curve()).map(ends) {
                cost += (left - right).abs() * SLOPE_COST_PER_PX;
                for other in segments {
                    let (other_left, other_right) = ends(other);
                    if (left - other_left) * (right - other_right) < 0.0 {
                        // Two curves find each other.
                        cost += if other.is_curve() { 0.5 } else { 1.0 };
                    }
                }
            }
        }
        map.visit(0.0, &mut |part, top| {
            let Kind::Node(_) = part.kind else { return };
            let segments = self.gaps[*part.columns.start()..*part.columns.end()]
                .iter()
                .flatten();
            let crossing = segments.filter(|segment| {
                let (left, right) = ends(segment);
                let is_over = left.max(right) > top && left.min(right) < top + part.height;
                is_over && !segment.nodes.contains(&part.kind)
            });
            cost += crossing.count() as f64 * CROSSED_NODE_COST;
        });
        cost
    }
}
