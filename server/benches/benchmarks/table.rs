//! Table of benchmark results, with ratios of paired measurements.
//!
//! [`measure_paired`] alternates between two measurements, so other activity of the machine affects both. A ratio is
//! the median over the pairs, printed with the quartiles. A missed limit is only reported.

use std::fmt::Write as _;
use std::path::Path;

/// Limit of a value.
#[derive(Debug, Clone, Copy)]
pub enum Bound {
    /// Upper limit.
    AtMost(f64),
    /// Lower limit.
    AtLeast(f64),
    /// No limit.
    Informational,
}

impl Bound {
    fn is_met(self, value: f64) -> bool {
        match self {
            Self::AtMost(bound) => value <= bound,
            Self::AtLeast(bound) => value >= bound,
            Self::Informational => true,
        }
    }

    fn describe(self) -> String {
        match self {
            Self::AtMost(bound) => format!("≤ {bound}"),
            Self::AtLeast(bound) => format!("≥ {bound}"),
            Self::Informational => "-".to_owned(),
        }
    }
}

/// One result.
#[derive(Debug)]
pub struct Row {
    /// Name of the result, used by scripts.
    pub name: &'static str,
    /// Measured value.
    pub value: f64,
    /// Required value.
    pub limit: Bound,
    /// Target value.
    pub target: f64,
    /// Absolute values that were compared, on this machine.
    pub detail: String,
}

impl Row {
    /// Creates a row with an upper limit and a target value.
    pub fn at_most(name: &'static str, value: f64, (limit, target): (f64, f64), detail: &str) -> Self {
        Self {
            name,
            value,
            limit: Bound::AtMost(limit),
            target,
            detail: detail.to_owned(),
        }
    }

    /// Creates a row for a comparison that was not possible.
    pub fn not_compared(name: &'static str, reason: &str) -> Self {
        Self {
            name,
            value: f64::NAN,
            limit: Bound::Informational,
            target: f64::NAN,
            detail: format!("not compared: {reason}"),
        }
    }
}

/// Result of a paired measurement.
#[derive(Debug)]
pub struct PairedResult {
    /// Median of the first measurement, in its own unit.
    pub first: f64,
    /// Median of the second measurement.
    pub second: f64,
    /// Median of first ÷ second over the pairs.
    pub ratio: f64,
    /// Quartiles of the ratio.
    pub quartiles: (f64, f64),
}

impl PairedResult {
    /// Compares two series of measurements that were taken in turns.
    pub fn new(firsts: &[f64], seconds: &[f64]) -> Self {
        let ratios: Vec<f64> = firsts
            .iter()
            .zip(seconds)
            .map(|(first, second)| first / second)
            .collect();
        Self {
            first: quantile(firsts, 0.5),
            second: quantile(seconds, 0.5),
            ratio: quantile(&ratios, 0.5),
            quartiles: (quantile(&ratios, 0.25), quantile(&ratios, 0.75)),
        }
    }

    /// Creates a row with the ratio. Its detail shows both medians in a unit.
    pub fn row(
        &self,
        name: &'static str,
        must: Bound,
        aim: f64,
        (first, second, unit): (&str, &str, &str),
    ) -> Row {
        let (low, high) = self.quartiles;
        Row {
            name,
            value: self.ratio,
            limit: must,
            target: aim,
            detail: format!(
                "{first} {} {unit}, {second} {} {unit}; quartiles {low:.2} to {high:.2}",
                format_rounded(self.first),
                format_rounded(self.second)
            ),
        }
    }
}

/// Alternates between both measurements, `turns` times, after one warm-up of each.
pub fn measure_paired(
    turns: usize,
    mut first: impl FnMut() -> f64,
    mut second: impl FnMut() -> f64,
) -> PairedResult {
    let mut sides: [&mut dyn FnMut() -> f64; 2] = [&mut first, &mut second];
    let values = measure_alternating(turns, &mut sides);
    PairedResult::new(&values[0], &values[1])
}

/// Alternates between several measurements, `turns` times, after one warm-up of each. Returns the values of each.
pub fn measure_alternating<T: Clone, F: FnMut() -> T>(turns: usize, sides: &mut [F]) -> Vec<Vec<T>> {
    for side in &mut *sides {
        side();
    }
    let mut values = vec![Vec::new(); sides.len()];
    for turn in 0..turns {
        for position in 0..sides.len() {
            // The order alternates, so that none always follows the same one.
            let index = match turn % 2 {
                0 => position,
                _ => sides.len() - 1 - position,
            };
            values[index].push(sides[index]());
        }
    }
    values
}

/// Returns the quantile `q` of the values, or 0 if there are none.
pub fn quantile(values: &[f64], q: f64) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().saturating_sub(1) as f64;
    sorted
        .get((q * last).round() as usize)
        .copied()
        .unwrap_or_default()
}

/// Formats a number with three significant digits.
pub fn format_rounded(value: f64) -> String {
    match value.abs() {
        size if size >= 100.0 => format!("{value:.0}"),
        size if size >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Formats the table as text with one line per row.
pub fn text(rows: &[Row]) -> String {
    let mut out = String::new();
    let _ = writeln!(
        out,
        "{:<23} {:>9} {:>9} {:>7}  ",
        "figure", "measured", "must", "aim"
    );
    for row in rows {
        let verdict = match row.limit {
            Bound::Informational => "      ",
            bound if bound.is_met(row.value) => "met   ",
            _ => "MISSED",
        };
        let aim = match row.limit {
            Bound::Informational => "-".to_owned(),
            _ => row.target.to_string(),
        };
        let _ = writeln!(
            out,
            "{:<23} {:>9} {:>9} {:>7}  {verdict}  {}",
            row.name,
            format_rounded(row.value),
            row.limit.describe(),
            aim,
            row.detail
        );
    }
    out
}

/// Writes `<directory>/<name>.json`: `{"ratios": {row: number}, "runs": …, "machine": …, "commit": …}`. `runs` has
/// the single results behind the rows, or is `null`.
pub fn write(
    directory: &Path,
    name: &str,
    rows: &[Row],
    runs: &serde_json::Value,
    (machine, commit): (&str, &str),
) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let ratios: serde_json::Map<String, serde_json::Value> = rows
        .iter()
        .map(|row| (row.name.to_owned(), serde_json::json!(row.value)))
        .collect();
    let file = serde_json::json!({ "ratios": ratios, "runs": runs, "machine": machine, "commit": commit });
    std::fs::write(directory.join(format!("{name}.json")), format!("{file:#}\n"))
}
