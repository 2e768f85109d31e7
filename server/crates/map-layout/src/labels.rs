//! Positions of the labels of lines.
//!
//! Promises: a label lies on its line and overlaps no handler, no name of a node and no other label; otherwise it is
//! omitted. It covers as few other lines as possible, because it could be taken for theirs. Lines within a block
//! have none.

use cleave_protocol::api::map::Rect;

use super::curves::{Curve, Point, STRAIGHT};
use super::{HANDLER_WIDTH, HEADER_HEIGHT, LayoutInput, Scene};

/// Maximum number of lines with labels. More could not be read, and placing them would take the most time.
const LABELLED_MAX: usize = 200;
const HEIGHT: f64 = 18.0;
/// Width of a label between nodes, such as `quic 4.1/s, p99 35 ms`, and of a label within a node.
const WIDTHS: (f64, f64) = (149.0, 117.0);
/// Width of a label with one figure, such as `+2.30 ms`.
const SHORT_WIDTH: f64 = 72.0;
/// Space around a label.
const MARGIN: f64 = 2.0;
/// Distance between the points that stand for a line.
const POINT_SPACING: f64 = 12.0;
/// Number of positions that are tried on each line.
const CANDIDATES_MAX: usize = 32;

/// Returns the center of the label of each edge.
pub(super) fn place(scene: &Scene, input: &LayoutInput, curves: &[Curve]) -> Vec<Option<Point>> {
    let mut labels = vec![None; curves.len()];
    if curves.len() > LABELLED_MAX {
        return labels;
    }
    let lines: Vec<Vec<Point>> = curves.iter().map(|curve| curve.points(POINT_SPACING)).collect();
    // The points of all lines from left to right, each with its line.
    let mut points: Vec<(Point, usize)> = lines
        .iter()
        .enumerate()
        .flat_map(|(at, line)| line.iter().map(move |point| (*point, at)))
        .collect();
    points.sort_by(|a, b| a.0.0.total_cmp(&b.0.0));
    let covered_lines = |rect: &Rect| {
        let first = points.partition_point(|((x, _), _)| *x < rect.x);
        let beside = points[first..]
            .iter()
            .take_while(|((x, _), _)| *x <= rect.x + rect.w);
        let inside = beside.filter(|((_, y), _)| (rect.y..=rect.y + rect.h).contains(y));
        let mut covered: Vec<usize> = inside.map(|(_, line)| *line).collect();
        covered.sort_unstable();
        covered.dedup();
        covered.len()
    };
    let mut occupied = obstacles(scene);
    // Short lines have the fewest positions to choose from.
    let mut order: Vec<usize> = (0..lines.len()).collect();
    order.retain(|at| !input.is_within_block(input.edges[*at]));
    order.sort_by_key(|at| lines[*at].len());
    for at in order {
        let line = &lines[at];
        let w = match (input.has_short_labels, input.is_within_node(input.edges[at])) {
            (true, _) => SHORT_WIDTH,
            (false, true) => WIDTHS.1,
            (false, false) => WIDTHS.0,
        };
        let candidates = line
            .iter()
            .enumerate()
            .step_by(line.len().div_ceil(CANDIDATES_MAX).max(1));
        let best = candidates
            .map(|(step, &(x, y))| {
                let x = x - w / 2.0;
                let y = y - HEIGHT / 2.0;
                let h = HEIGHT;
                (step.abs_diff(line.len() / 2), Rect { x, y, w, h })
            })
            .filter(|(_, rect)| rect.x >= 0.0 && rect.x + rect.w <= scene.width)
            .filter(|(_, rect)| rect.y >= 0.0 && rect.y + rect.h <= scene.height)
            .filter(|(_, rect)| !occupied.iter().any(|other| intersects(rect, other)))
            .min_by_key(|(from_middle, rect)| {
                (covered_lines(rect) + 2 * covered_lines(&core(rect)), *from_middle)
            });
        if let Some((_, rect)) = best {
            labels[at] = Some((rect.x + rect.w / 2.0, rect.y + rect.h / 2.0));
            occupied.push(rect);
        }
    }
    labels
}

/// Returns the middle of a label. A line that passes there looks most like its owner.
fn core(label: &Rect) -> Rect {
    let x = label.x + label.w / 3.0;
    let w = label.w / 3.0;
    Rect { x, w, ..*label }
}

/// Returns the handlers with the arrowheads at their sides, and the texts in both upper corners of nodes.
fn obstacles(scene: &Scene) -> Vec<Rect> {
    let handlers = scene.handlers.iter().map(|rect| Rect {
        x: rect.x - STRAIGHT / 2.0,
        w: rect.w + STRAIGHT,
        ..*rect
    });
    let w = HANDLER_WIDTH;
    let h = HEADER_HEIGHT - 3.0 * MARGIN;
    let nodes = scene.nodes.values();
    let corners = nodes.flat_map(|node| [node.x, node.x + node.w - w].map(|x| Rect { x, y: node.y, w, h }));
    handlers.chain(corners).collect()
}

fn intersects(a: &Rect, b: &Rect) -> bool {
    a.x < b.x + b.w + MARGIN
        && b.x < a.x + a.w + MARGIN
        && a.y < b.y + b.h + MARGIN
        && b.y < a.y + a.h + MARGIN
}
