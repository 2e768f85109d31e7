//! Lines of the map: from the side of the caller's box, along a route, to the side of the callee's box.
//!
//! Promises: a line is horizontal for [`STRAIGHT`] pixels at both ends, so that its arrowhead lies on it. Lines at the
//! same side of a box have different ends.

use std::collections::BTreeMap;

use cleave_protocol::api::map::Rect;

use super::Scene;

/// Length of the horizontal ends of a line. The arrowhead of the page has this length, with its shaft.
pub(super) const STRAIGHT: f64 = 14.0;
const CORNER_RADIUS: f64 = 8.0;
/// Smallest distance from a box at which a line can turn.
pub(super) const TURN_MIN: f64 = STRAIGHT + CORNER_RADIUS;

pub(super) type Point = (f64, f64);

/// Way of a line between its boxes.
#[derive(Debug, Clone, Copy)]
pub(super) enum Route {
    /// Across the gap between two columns.
    Direct,
    /// Along a horizontal track through the columns between the boxes.
    Track { left: f64, right: f64, y: f64 },
    /// Between two boxes of one column, vertically at this x.
    Turn(f64),
}

/// A line as a sequence of cubic Bézier curves, each with its four points.
#[derive(Debug, Clone, Default)]
pub(super) struct Curve(Vec<[Point; 4]>);

/// The lines at one side of a handler: their order, the edge, and the end of it.
type LinesOfSide = Vec<(f64, usize, usize)>;

/// Draws the edges along the routes of the scene.
pub(super) fn draw(scene: &Scene, edges: &[(usize, usize)]) -> Vec<Curve> {
    let mut sides: BTreeMap<(usize, bool), LinesOfSide> = BTreeMap::new();
    for (at, (&(from, to), route)) in edges.iter().zip(&scene.routes).enumerate() {
        for (end, (own, other)) in [(from, to), (to, from)].into_iter().enumerate() {
            let (is_right, order) = route.direction(scene.handlers[own], scene.handlers[other]);
            sides.entry((own, is_right)).or_default().push((order, at, end));
        }
    }
    let mut ends = vec![[(0.0, 0.0); 2]; edges.len()];
    for ((handler, is_right), mut lines) in sides {
        let rect = scene.handlers[handler];
        let x = if is_right { rect.x + rect.w } else { rect.x };
        let spacing = rect.h / (lines.len() + 1) as f64;
        lines.sort_by(|a, b| a.0.total_cmp(&b.0));
        for (position, (_, at, end)) in lines.into_iter().enumerate() {
            ends[at][end] = (x, rect.y + (position + 1) as f64 * spacing);
        }
    }
    let routes = scene.routes.iter().zip(ends);
    routes
        .map(|(route, [start, end])| route.curve(start, end))
        .collect()
}

impl Route {
    /// Returns true if the line is at the right side of `own`, and a number that orders the lines there so that they do
    /// not cross.
    fn direction(self, own: Rect, other: Rect) -> (bool, f64) {
        match self {
            Self::Direct => (other.x > own.x, other.y - own.y),
            Self::Track { y, .. } => (other.x > own.x, y - own.y - own.h / 2.0),
            // Turns are outside the other lines, and the nearest turn is outermost.
            Self::Turn(x) => (x > own.x, (1e9 - (x - own.x).abs()).copysign(other.y - own.y)),
        }
    }

    fn curve(self, start: Point, end: Point) -> Curve {
        let ahead = STRAIGHT.copysign(end.0 - start.0);
        let first = (start.0 + ahead, start.1);
        let last = (end.0 - ahead, end.1);
        let line = |a: Point, b: Point| [a, a, b, b];
        let bend = |a: Point, b: Point| [a, (a.0.midpoint(b.0), a.1), (a.0.midpoint(b.0), b.1), b];
        Curve(match self {
            Self::Direct => vec![line(start, first), bend(first, last), line(last, end)],
            Self::Track { left, right, y } => {
                let (a, b) = if ahead > 0.0 { (left, right) } else { (right, left) };
                let a = (a, y);
                let b = (b, y);
                vec![
                    line(start, first),
                    bend(first, a),
                    line(a, b),
                    bend(b, last),
                    line(last, end),
                ]
            }
            Self::Turn(x) => {
                let before = x - CORNER_RADIUS.copysign(x - start.0);
                let down = CORNER_RADIUS
                    .min((end.1 - start.1).abs() / 2.0)
                    .copysign(end.1 - start.1);
                let a = (before, start.1);
                let b = (x, start.1 + down);
                let c = (x, end.1 - down);
                let d = (before, end.1);
                let corner = |a: Point, at: Point, b: Point| [a, at, at, b];
                vec![
                    line(start, a),
                    corner(a, (x, start.1), b),
                    line(b, c),
                    corner(c, (x, end.1), d),
                    line(d, end),
                ]
            }
        })
    }
}

impl Curve {
    /// Returns the `d` attribute of an SVG path.
    pub(super) fn svg_path(&self) -> String {
        let point = |(x, y): Point| format!("{x:.1} {y:.1}");
        let start = self.0.first().map(|[start, ..]| format!("M{}", point(*start)));
        let pieces = self.0.iter().map(|&[a, b, c, d]| {
            if a == b {
                format!(" L{}", point(d))
            } else {
                format!(" C{} {} {}", point(b), point(c), point(d))
            }
        });
        start.into_iter().chain(pieces).collect()
    }

    /// Returns points of the line from its start to its end, about `spacing` pixels apart.
    pub(super) fn points(&self, spacing: f64) -> Vec<Point> {
        let points_of = |&[a, b, c, d]: &[Point; 4]| {
            let count = ((d.0 - a.0).hypot(d.1 - a.1) / spacing).ceil();
            (0..count as usize).map(move |step| {
                let t = step as f64 / count;
                let u = 1.0 - step as f64 / count;
                let mix = |a: f64, b: f64, c: f64, d: f64| {
                    u * u * u * a + 3.0 * u * u * t * b + 3.0 * u * t * t * c + t * t * t * d
                };
                (mix(a.0, b.0, c.0, d.0), mix(a.1, b.1, c.1, d.1))
            })
        };
        self.0.iter().flat_map(points_of).collect()
    }
}
