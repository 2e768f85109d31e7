//! The answer for each operation that uses a moved handler: how much longer it takes, or that this is not clear.

use protocol::api::load_tests::{OperationAnswer, OperationChange};

use super::{ComparedMetric, Comparison, Report};
use crate::format;

/// Returns the answers of all comparisons. There are none without a focus.
pub(super) fn all(report: &Report) -> Vec<OperationAnswer> {
    let operations = report.focus().map_or(&[][..], |focus| &focus.operations);
    let comparisons = report.comparisons.iter();
    comparisons
        .flat_map(|comparison| operations.iter().map(move |name| answer(comparison, name)))
        .collect()
}

fn answer(comparison: &Comparison, operation: &str) -> OperationAnswer {
    let mut compared = comparison.operations.iter();
    let metric = compared.find(|compared| compared.name == operation);
    let metric = metric.map(|compared| &compared.metric);
    let interval = metric.and_then(|metric| metric.interval);
    let (change, text) = match metric.filter(|_| interval.is_some()) {
        Some(metric) => describe(comparison, metric),
        None => (
            OperationChange::Unknown,
            "unknown, because too few of them were measured; use a longer --duration".to_owned(),
        ),
    };
    OperationAnswer {
        operation: operation.to_owned(),
        placement: comparison.other.clone(),
        change,
        base_ns: metric.map(|metric| metric.base as u64),
        other_ns: metric.map(|metric| metric.other as u64),
        added_ns: interval.map(|(low, high)| (low as i64, high as i64)),
        text: format!("\"{operation}\": {text}."),
    }
}

fn describe(comparison: &Comparison, metric: &ComparedMetric) -> (OperationChange, String) {
    let difference = format::duration_f64((metric.other - metric.base).abs());
    let (range, more) = range(metric);
    let (change, verdict) = match (metric.has_winner(), metric.other > metric.base) {
        (true, true) => (OperationChange::Longer, format!("{difference} {more}")),
        (true, false) => (OperationChange::Shorter, format!("{difference} {more}")),
        (false, _) => (
            OperationChange::NoClearDifference,
            "no clear difference".to_owned(),
        ),
    };
    let [base, other] = [metric.base, metric.other].map(format::duration_f64);
    let text = format!(
        "{verdict} (95 % interval {range}); median {base} in {}, {other} in {}",
        comparison.base, comparison.other
    );
    (change, text)
}

/// Formats the interval of a difference in time, and returns the word for its direction. Clearly saved time has no sign.
pub(super) fn range(metric: &ComparedMetric) -> (String, &'static str) {
    let (low, high) = metric.interval.unwrap_or_default();
    let (low, high, more) = if metric.has_winner() && metric.other < metric.base {
        (-high, -low, "less")
    } else {
        (low, high, "longer")
    };
    let [low, high] = [low, high].map(format::duration_f64);
    (format::range(&low, &high), more)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report::ComparedOperation;
    use crate::reports::report::tests::compared_metric;

    #[test]
    fn each_verdict_has_its_words() {
        let said = |ratio, verdict, asked| {
            let comparison = Comparison {
                base: "together".to_owned(),
                other: "cart-apart".to_owned(),
                differences: Vec::new(),
                operations: vec![ComparedOperation {
                    name: "pay".to_owned(),
                    metric: compared_metric("p50", 4e6, ratio, verdict),
                }],
            };
            let answer = answer(&comparison, asked);
            (answer.change, answer.text)
        };
        let (change, text) = said(1.5, "together better", "pay");
        assert_eq!(change, OperationChange::Longer);
        assert_eq!(
            text,
            "\"pay\": 2.00 ms longer (95 % interval 1.00 to 3.00 ms); median 4.00 ms in together, 6.00 ms in cart-apart."
        );
        let (change, text) = said(0.5, "cart-apart better", "pay");
        assert_eq!(change, OperationChange::Shorter);
        assert!(
            text.contains("2.00 ms less (95 % interval 1.00 to 3.00 ms)"),
            "{text}"
        );
        let (change, text) = said(1.5, "inconclusive", "pay");
        assert_eq!(change, OperationChange::NoClearDifference);
        assert!(
            text.starts_with("\"pay\": no clear difference (95 % interval 0 ns to 3.00 ms)"),
            "{text}"
        );
        assert_eq!(said(1.5, "together better", "rare").0, OperationChange::Unknown);
    }
}
