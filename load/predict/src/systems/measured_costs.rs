//! `MeasuredCosts`: what a call costs with the libraries of a recorded program. A recording has them as attributes.

use cleave_common::statistics::percentile;
use cleave_protocol::Span;
use serde::Deserialize;

use super::CALL_COST_NS_MAX;
use super::call_costs::NewCost;
use crate::assumptions::UNSEEN_FACTOR;
use crate::engine::Bounds;

const STACK: &str = "record.call_stack";
const BY_ROWS: &str = "record.call_costs";
const BY_TEXT: &str = "record.text_costs";
const PARALLEL: &str = "record.parallel_costs";

/// The times in ns that the script `measure` of a tracer has taken.
#[derive(Debug, Deserialize)]
pub struct CallTimes {
    /// The HTTP library.
    client: String,
    /// Calls in a loop, without a body and with a small one.
    bare: Vec<u64>,
    warm: Vec<u64>,
    /// Small calls after a pause.
    cold: Vec<u64>,
    /// The time of several small calls at once, divided by their number.
    parallel: Vec<u64>,
    /// Calls with many rows, and with one long string.
    rows: Vec<u64>,
    rows_bytes: u64,
    text: Vec<u64>,
    text_bytes: u64,
}

impl CallTimes {
    /// Returns the attributes of a resource from which [`MeasuredCosts`] are read. Each bound is a quartile.
    pub fn attributes(mut self, server: &str) -> Vec<(&'static str, String)> {
        let quartiles = |times: &mut [u64]| {
            Bounds {
                lower: 250,
                upper: 750,
            }
            .map(|permille| percentile(times, permille))
        };
        let warm = quartiles(&mut self.warm);
        let small = Bounds {
            lower: quartiles(&mut self.bare).lower.min(warm.lower),
            upper: quartiles(&mut self.cold).upper.max(warm.upper),
        };

        let curve = |bytes: u64, large: Bounds<u64>| {
            let lower = small.lower + large.lower.saturating_sub(small.upper);
            let upper = small.upper + large.upper.saturating_sub(warm.lower);
            format!("0:{}:{},{bytes}:{lower}:{upper}", small.lower, small.upper)
        };

        // Calls without a body would be cheaper in parallel by the same share as in a loop.
        let parallel = quartiles(&mut self.parallel);
        let bare_share = small.lower as f64 / warm.lower.max(1) as f64;
        let parallel = format!(
            "0:{:.0}:{}",
            parallel.lower as f64 * bare_share,
            parallel.upper.max(warm.upper)
        );
        vec![
            (STACK, format!("{server} and {}", self.client)),
            (BY_ROWS, curve(self.rows_bytes, quartiles(&mut self.rows))),
            (BY_TEXT, curve(self.text_bytes, quartiles(&mut self.text))),
            (PARALLEL, parallel),
        ]
    }
}

/// The size of the arguments and the result of a call, as JSON.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Payload {
    pub bytes: u32,
    /// Those of the bytes that are in long strings. They are copied, while each number and key is converted.
    pub text_bytes: u32,
}

#[derive(Debug, Clone)]
pub(super) struct MeasuredCosts {
    /// The libraries that served and made the calls.
    pub libraries: String,
    by_rows: Curve,
    by_text: Curve,
    per_parallel_call: Bounds<f64>,
}

impl MeasuredCosts {
    /// Reads them from the resource of a span. Only the cost by rows is required.
    pub(super) fn read(span: &Span) -> Option<Self> {
        let text = |key: &str| span.first_text(&[&format!("resource.{key}")]);
        let curve = |key: &str| Curve::parse(text(key)?);

        let by_rows = curve(BY_ROWS)?;
        let unmeasured = Bounds {
            lower: 0.0,
            ..by_rows.at(0)
        };
        Some(Self {
            libraries: text(STACK).unwrap_or("HTTP and JSON").to_owned(),
            by_text: curve(BY_TEXT).unwrap_or_else(|| by_rows.clone()),
            per_parallel_call: curve(PARALLEL).map_or(unmeasured, |curve| curve.at(0)),
            by_rows,
        })
    }

    pub(super) fn of(&self, payload: Payload) -> NewCost {
        let json = self
            .by_rows
            .increase(payload.bytes.saturating_sub(payload.text_bytes))
            + self.by_text.increase(payload.text_bytes);
        let data = Bounds {
            upper: json.upper * UNSEEN_FACTOR as f64,
            ..json
        };

        // The caller's thread does one of the two halves of that work, and the callee's may do the other at the same time.
        let in_parallel = Bounds {
            lower: data.lower / 2.0,
            ..data
        };
        NewCost {
            alone: self.by_rows.at(0) + data,
            per_parallel_call: self.per_parallel_call + in_parallel,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Point {
    bytes: u64,
    cost_ns: Bounds<f64>,
}

/// The cost of a call by its size. There is at least one point, and the sizes ascend.
#[derive(Debug, Clone)]
struct Curve(Vec<Point>);

impl Curve {
    /// Reads `BYTES:LOWER:UPPER,…`.
    fn parse(text: &str) -> Option<Self> {
        let point = |text: &str| {
            let mut numbers = text.split(':').map_while(|number| number.parse::<u64>().ok());
            let bytes = numbers.next()?;
            let cost_ns = Bounds {
                lower: numbers.next()?,
                upper: numbers.next()?,
            };
            Some(Point {
                bytes,
                cost_ns: cost_ns.map(|ns| ns as f64),
            })
        };

        let mut points: Vec<Point> = text.split(',').map(point).collect::<Option<_>>()?;
        points.sort_by_key(|point| point.bytes);
        points.dedup_by_key(|point| point.bytes);
        Some(Self(points))
    }

    /// Interpolates. Beyond the largest measured size, the cost grows as it does before.
    fn at(&self, bytes: u32) -> Bounds<f64> {
        let bytes = u64::from(bytes);
        let next = self
            .0
            .partition_point(|point| point.bytes < bytes)
            .min(self.0.len() - 1);
        let (from, to) = (self.0[next.saturating_sub(1)], self.0[next]);

        let share = if next == 0 {
            0.0
        } else {
            (bytes - from.bytes) as f64 / (to.bytes - from.bytes) as f64
        };
        (from.cost_ns + excess(to.cost_ns, from.cost_ns) * share).map(|ns| ns.min(CALL_COST_NS_MAX as f64))
    }

    /// Returns what so many bytes add to a call.
    fn increase(&self, bytes: u32) -> Bounds<f64> {
        excess(self.at(bytes), self.at(0))
    }
}

fn excess(large: Bounds<f64>, small: Bounds<f64>) -> Bounds<f64> {
    (large + small * -1.0).map(|ns| ns.max(0.0))
}
