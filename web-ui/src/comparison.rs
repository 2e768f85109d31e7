//! Texts of a comparison: its headline, verdicts, and differences with their intervals.

use cleave_protocol::api::diff::{Diff, DiffPath, DiffSide, Shift, Verdict};

use crate::format::{self, signed};

/// Sort order of the rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Order {
    /// Order of the call tree.
    #[default]
    Tree,
    /// Largest difference first.
    Difference,
    /// Longest call of side A first.
    A,
    /// Longest call of side B first.
    B,
}

impl Order {
    /// Returns the name in addresses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Tree => "tree",
            Self::Difference => "difference",
            Self::A => "a",
            Self::B => "b",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        let all = [Self::Tree, Self::Difference, Self::A, Self::B];
        all.into_iter().find(|order| order.as_str() == text)
    }

    /// Returns the initial order. The tree of mixed requests says little, so their largest differences come first.
    pub fn initial(diff: &Diff) -> Self {
        if diff.a.name.is_empty() || diff.b.name.is_empty() {
            Self::Difference
        } else {
            Self::Tree
        }
    }
}

/// Returns the verdict of a path, as a label and a CSS class.
pub fn verdict(path: &DiffPath) -> (String, &'static str) {
    match (&path.a, &path.b, &path.length) {
        (Some(_), None, _) => ("only in A".to_owned(), "only-a"),
        (None, Some(_), _) => ("only in B".to_owned(), "only-b"),
        (_, _, Some(shift)) => verdict_label(shift),
        _ => (String::new(), "none"),
    }
}

/// Returns the label and the CSS class of a verdict.
pub fn verdict_label(shift: &Shift) -> (String, &'static str) {
    let label = shift.verdict.describe(shift.resolution);
    match shift.verdict {
        Verdict::Longer => (format!("B {label}"), "a-better"),
        Verdict::Shorter => (format!("B {label}"), "b-better"),
        Verdict::Same => (label, "equivalent"),
        Verdict::Undecided => (label, "inconclusive"),
    }
}

/// Formats the confidence interval: `+1.10 ms to +1.30 ms`. Returns an empty text if there is none.
pub fn interval(shift: &Shift) -> String {
    shift.interval_ns.map_or_else(String::new, |(low, high)| {
        format!("{} to {}", signed(low), signed(high))
    })
}

/// Returns the headline: the faster side, the difference and its main cause.
pub fn sentence(diff: &Diff) -> String {
    let whole = diff.whole;
    let [a, b] = side_names(diff);
    let by = format::duration(whole.by_ns.unsigned_abs());
    let mut text = match whole.verdict {
        Verdict::Longer => format!("{a} is faster by {by}"),
        Verdict::Shorter => format!("{b} is faster by {by}"),
        Verdict::Same => format!("{a} and {b} are {}", whole.verdict.describe(whole.resolution)),
        Verdict::Undecided if diff.a.traces == 1 && diff.b.traces == 1 => match whole.by_ns {
            0 => format!("{a} and {b} took the same time"),
            ns => format!(
                "{} took {by} longer; one trace each is not significant",
                if ns > 0 { b } else { a }
            ),
        },
        Verdict::Undecided => format!(
            "Not decided with {} and {}",
            diff.a.traces,
            format::plural(diff.b.traces.into(), "trace", "traces")
        ),
    };
    let gained = diff.paths.iter().filter(|path| path.a.is_none()).count() as u64;
    let lost = diff.paths.iter().filter(|path| path.b.is_none()).count() as u64;
    if gained + lost > 0 {
        text.push_str(&format!(
            "; {} only in A, {} only in B",
            format::plural(lost, "call is", "calls are"),
            format::plural(gained, "is", "are")
        ));
    }
    text.push('.');
    text
}

/// Describes the path whose difference in self time adds most to a trace.
pub fn main_contributor(diff: &Diff) -> Option<String> {
    let (path, a, b, own) = diff
        .paths
        .iter()
        .filter_map(|path| Some((path, path.a.as_ref()?, path.b.as_ref()?, path.own?)))
        .max_by_key(|(_, _, b, own)| (own.by_ns.unsigned_abs() as f64 * b.calls_per_trace) as u64)?;
    if own.by_ns == 0 {
        return None;
    }
    let mut text = format!(
        "Biggest contributor: {} {}, {} per call (excluding nested calls)",
        path.handler,
        path.label,
        signed(own.by_ns)
    );
    let a = a.between_median_ns;
    let b = b.between_median_ns;
    if a.abs_diff(b) * 2 > own.by_ns.unsigned_abs() {
        text.push_str(&format!(
            "; encoding and transport take {} instead of {}",
            format::duration(b),
            format::duration(a)
        ));
    }
    text.push('.');
    Some(text)
}

/// Returns the names of the sides, with their placement if that tells them apart: `A (together)`.
fn side_names(diff: &Diff) -> [String; 2] {
    match (diff.a.placements.as_slice(), diff.b.placements.as_slice()) {
        ([a], [b]) if a != b => [format!("A ({a})"), format!("B ({b})")],
        _ => ["A", "B"].map(str::to_owned),
    }
}

/// Describes a side: `POST /cart/checkout, apart: 30 traces, 1,470 spans`.
pub fn describe_side(side: &DiffSide) -> String {
    let name = if side.name.is_empty() { "several requests" } else { &side.name };
    let mut text = format!(
        "{}: {}, {}",
        [name, &side.placements.join(", ")]
            .join(", ")
            .trim_end_matches(", "),
        format::plural(u64::from(side.traces), "trace", "traces"),
        format::plural(side.spans, "span", "spans")
    );
    if side.is_cut {
        text.push_str(" (most recent)");
    }
    if side.failed > 0 {
        text.push_str(&format!(", {} failed", side.failed));
    }
    if side.left_out > 0 {
        text.push_str(&format!(
            "; {} more left out as unsampled, incomplete or too large, of which {} failed",
            side.left_out, side.left_out_failed
        ));
    }
    text
}

/// Returns the rows in the given order.
pub fn ordered(diff: &Diff, order: Order) -> Vec<&DiffPath> {
    let mut rows: Vec<&DiffPath> = diff.paths.iter().collect();
    let median =
        |side: &Option<cleave_protocol::api::diff::PathSide>| side.as_ref().map_or(0, |side| side.median_ns);
    match order {
        Order::Tree => {}
        Order::Difference => rows.sort_by_key(|path| {
            let by = path.length.map_or(0, |shift| shift.by_ns.unsigned_abs());
            // A path that only one side calls differs by its full duration.
            let only = if path.length.is_none() { median(&path.a).max(median(&path.b)) } else { 0 };
            std::cmp::Reverse(by.max(only))
        }),
        Order::A => rows.sort_by_key(|path| std::cmp::Reverse(median(&path.a))),
        Order::B => rows.sort_by_key(|path| std::cmp::Reverse(median(&path.b))),
    }
    rows
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::diff::PathSide;
    use cleave_protocol::{SpanId, TraceId};

    use super::*;

    fn shift(by_ns: i64, verdict: Verdict) -> Shift {
        Shift {
            by_ns,
            interval_ns: Some((by_ns - 10, by_ns + 10)),
            samples: (30, 30),
            verdict,
            resolution: None,
        }
    }

    fn path(handler: &str, a: u64, b: u64, own: i64) -> DiffPath {
        let side = |ns: u64| {
            (ns > 0).then(|| PathSide {
                traces: 30,
                calls: 30,
                calls_per_trace: 1.0,
                failed: 0,
                median_ns: ns,
                own_median_ns: ns,
                between_median_ns: ns / 2,
                ways: Vec::new(),
                slowest: (TraceId(1), SpanId(1)),
            })
        };
        let both = a > 0 && b > 0;
        DiffPath {
            depth: 0,
            caller: String::new(),
            handler: handler.to_owned(),
            label: "call".to_owned(),
            a: side(a),
            b: side(b),
            length: both.then(|| shift(b as i64 - a as i64, Verdict::Longer)),
            own: both.then(|| shift(own, Verdict::Longer)),
        }
    }

    fn diff(traces: u32, whole: Shift) -> Diff {
        let side = DiffSide {
            name: "GET /cart".to_owned(),
            traces,
            spans: 1_470,
            is_cut: true,
            failed: 0,
            left_out: 0,
            left_out_failed: 0,
            median_ns: 1_000,
            placements: vec!["apart".to_owned()],
        };
        Diff {
            a: side.clone(),
            b: side,
            whole,
            paths: vec![
                path("cart", 100, 900, 40),
                path("payment", 1_000, 1_500, 500),
                path("email", 0, 70, 0),
            ],
            left_out: 0,
        }
    }

    #[test]
    fn sentence_names_the_faster_side_or_none() {
        let text = sentence(&diff(30, shift(1_200_000, Verdict::Longer)));
        assert_eq!(
            text,
            "A is faster by 1.20 ms; 0 calls are only in A, 1 is only in B."
        );
        let mut split = diff(30, shift(1_200_000, Verdict::Longer));
        split.a.placements = vec!["together".to_owned()];
        assert!(sentence(&split).starts_with("A (together) is faster by 1.20 ms"));
        let text = sentence(&diff(30, shift(5, Verdict::Undecided)));
        assert!(text.starts_with("Not decided with 30 and 30 traces"), "{text}");
        let text = sentence(&diff(1, shift(-2_000, Verdict::Undecided)));
        assert!(
            text.starts_with("A took 2.00 µs longer; one trace each is not significant"),
            "{text}"
        );
        let text = main_contributor(&diff(30, shift(5, Verdict::Longer))).unwrap();
        assert_eq!(
            text,
            "Biggest contributor: payment call, +500 ns per call (excluding nested calls)."
        );
        assert_eq!(
            describe_side(&diff(30, shift(5, Verdict::Longer)).a),
            "GET /cart, apart: 30 traces, 1,470 spans (most recent)"
        );
    }

    #[test]
    fn orders_rows() {
        let diff = diff(30, shift(5, Verdict::Longer));
        let names = |order| -> Vec<&str> {
            ordered(&diff, order)
                .iter()
                .map(|path| path.handler.as_str())
                .collect()
        };
        assert_eq!(names(Order::Tree), ["cart", "payment", "email"]);
        assert_eq!(names(Order::Difference), ["cart", "payment", "email"]);
        assert_eq!(names(Order::A), ["payment", "cart", "email"]);
        assert_eq!(verdict(&diff.paths[2]).0, "only in B");
        assert_eq!(Order::initial(&diff), Order::Tree);
        let mixed = DiffSide {
            name: String::new(),
            ..diff.a.clone()
        };
        assert_eq!(Order::initial(&Diff { a: mixed, ..diff }), Order::Difference);
    }

    #[test]
    fn differences_have_their_sign() {
        assert_eq!(
            [1_200_000, -58_000, 0].map(signed),
            ["+1.20 ms", "−58.0 µs", "±0"]
        );
        assert_eq!(interval(&shift(1_000, Verdict::Longer)), "+990 ns to +1.01 µs");
    }
}
