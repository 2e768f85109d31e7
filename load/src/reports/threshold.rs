//! Thresholds of a run for scripts and CI: `p99<50ms`, `apart.errors<0.1%`, `together.capacity>500`.
//!
//! A name before the metric is that of a placement, or else of an operation; `apart.pay.p95<1s` has both. A threshold
//! without a placement applies to every placement. A metric that was not measured misses its threshold.
//! Shed requests count as slower than all others.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use cleave_protocol::api::placement::Mode;
use cleave_protocol::{InvalidInput, invalid, suggest};
use cleave_report::format;
use serde::{Deserialize, Serialize};

use crate::reports::report::{Latency, OperationStats, PlacementResult, ThresholdResult};
use crate::statistics::knee::Slo;

/// A parsed threshold.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Threshold {
    text: String,
    /// The names before the metric.
    scope: Option<String>,
    metric: Metric,
    /// Side of the limit on which a value must be.
    side: Ordering,
    /// True if the limit itself is allowed too.
    is_inclusive: bool,
    limit: f64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Metric {
    /// The response time at a quantile.
    Time(f64),
    Errors,
    ErrorShare,
    Capacity,
    Rate,
    Cpu,
    Bytes,
    Memory,
}

const NAMES: [(&str, Metric); 12] = [
    ("p50", Metric::Time(0.5)),
    ("p90", Metric::Time(0.9)),
    ("p95", Metric::Time(0.95)),
    ("p99", Metric::Time(0.99)),
    ("p99.9", Metric::Time(0.999)),
    ("max", Metric::Time(1.0)),
    ("errors", Metric::Errors),
    ("capacity", Metric::Capacity),
    ("rate", Metric::Rate),
    ("cpu", Metric::Cpu),
    ("bytes", Metric::Bytes),
    ("memory", Metric::Memory),
];

const METRICS: &str = "p50, p90, p95, p99, p99.9, max (as `50ms`), cpu (CPU time per request, as `2ms`), \
                       errors (a count, or a share as `1%`), capacity, rate (requests per second), bytes, memory (bytes)";

impl FromStr for Threshold {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (left, right) = text
            .split_once(['<', '>'])
            .ok_or_else(|| format!("`{text}` has no `<` or `>`; write as `p99<50ms`"))?;
        let side = if text[left.len()..].starts_with('<') {
            Ordering::Less
        } else {
            Ordering::Greater
        };
        let is_inclusive = right.starts_with('=');
        let left = left.trim();
        let right = right.strip_prefix('=').unwrap_or(right).trim();
        // `p99.9` contains a dot that does not separate a name.
        let at = left.strip_suffix("p99.9").unwrap_or(left).rfind('.');
        let (scope, name) = match at {
            Some(at) => (Some(left[..at].to_owned()), &left[at + 1..]),
            None => (None, left),
        };
        let metric = match NAMES.iter().find(|(known, _)| *known == name) {
            Some((_, Metric::Errors)) if right.ends_with('%') => Metric::ErrorShare,
            Some((_, metric)) => *metric,
            None => {
                let meant = suggest(name, NAMES.map(|(known, _)| known));
                let hint = meant.map(|meant| format!("did you mean `{meant}`? "));
                return Err(invalid!(
                    "unknown metric `{name}` in `{text}`; {}use one of {METRICS}",
                    hint.unwrap_or_default()
                ));
            }
        };
        let limit = metric
            .limit(right)
            .ok_or_else(|| format!("invalid value `{right}` in `{text}`; the metrics are {METRICS}"))?;
        Ok(Self {
            text: text.trim().to_owned(),
            scope,
            metric,
            side,
            is_inclusive,
            limit,
        })
    }
}

impl FromStr for Slo {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let threshold: Threshold = text.parse()?;
        let (quantile, limit_ns) = threshold.latency_limit().ok_or_else(|| {
            format!(
                "`{text}` is not a latency limit; use p50, p90, p95, p99 or p99.9 with `<`, e.g. `p99<50ms`"
            )
        })?;
        Ok(Self {
            text: threshold.to_string(),
            quantile,
            limit_ns,
        })
    }
}

impl TryFrom<String> for Threshold {
    type Error = InvalidInput;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Threshold> for String {
    fn from(threshold: Threshold) -> Self {
        threshold.text
    }
}

impl TryFrom<String> for Slo {
    type Error = InvalidInput;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Slo> for String {
    fn from(slo: Slo) -> Self {
        slo.text
    }
}

impl Metric {
    fn limit(self, text: &str) -> Option<f64> {
        let duration = humantime::parse_duration(text).ok();
        match self {
            Self::Time(_) => duration.map(|duration| duration.as_nanos() as f64),
            Self::Cpu => duration.map(|duration| duration.as_secs_f64()),
            Self::ErrorShare => format::parse_percent(text),
            Self::Errors | Self::Capacity | Self::Rate | Self::Bytes | Self::Memory => text.parse().ok(),
        }
        .filter(|limit| limit.is_finite() && *limit >= 0.0)
    }

    fn value(self, of: &PlacementResult) -> Option<f64> {
        match self {
            Self::Time(quantile) if of.shed > 0 => of.latency_with_shed_ns(quantile).map(|ns| ns as f64),
            Self::Time(quantile) => {
                let point = of.latency_ns?.points().find(|(at, _)| *at >= quantile);
                point.map(|(_, ns)| ns as f64)
            }
            Self::Errors => Some(of.errors as f64),
            Self::ErrorShare => (of.requests > 0).then(|| of.errors as f64 / of.requests as f64),
            Self::Capacity => of.capacity_per_s,
            Self::Rate => Some(of.answered_per_s),
            Self::Cpu => of.own_cpu_seconds(),
            Self::Bytes => of.bytes_per_request,
            Self::Memory => of.memory_bytes.map(|bytes| bytes as f64),
        }
    }

    fn show(self, value: f64) -> String {
        match self {
            Self::Time(_) => format::duration_f64(value),
            Self::Cpu => format::duration_f64(value * 1e9),
            Self::ErrorShare => format::percent(value),
            Self::Errors => format::count(value as u64),
            Self::Capacity | Self::Rate => format!("{}/s", format::significant(value)),
            Self::Bytes | Self::Memory => format::size_f64(value),
        }
    }

    /// Returns true if the metric is meaningful even if no request succeeded.
    fn counts_failures(self) -> bool {
        matches!(self, Self::Errors | Self::ErrorShare | Self::Rate)
    }
}

impl Threshold {
    /// Fails if the threshold names none of these placements and operations, or a metric that no operation has.
    pub fn check_names(&self, placements: &[String], operations: &[String]) -> Result<(), InvalidInput> {
        let as_written = self.check_exact_names(placements, operations);
        match self.with_name_of_mode() {
            Some(renamed) if renamed.check_exact_names(placements, operations).is_ok() => Ok(()),
            _ => as_written,
        }
    }

    /// Returns `apart.p99<1s` for `split.p99<1s`. It applies unless a placement or an operation has the written name.
    fn with_name_of_mode(&self) -> Option<Self> {
        let word = self.scope.as_ref()?.split(['.', '+', ' ', ',']).next()?;
        let name = Some(Mode::name_of(word)).filter(|name| *name != word)?;
        self.text.replacen(word, name, 1).parse().ok()
    }

    fn check_exact_names(&self, placements: &[String], operations: &[String]) -> Result<(), InvalidInput> {
        let Some(scope) = self.scope.as_ref().filter(|scope| !placements.contains(scope)) else {
            return Ok(());
        };
        let mut names = placements.iter().filter_map(|name| self.operation_in(name));
        let name = names.clone().min_by_key(|name| name.len()).unwrap_or(scope);
        if !names.any(|name| operations.iter().any(|known| known == name)) {
            let known = placements.iter().chain(operations).map(String::as_str);
            let hint = suggest(name, known).map_or_else(
                || {
                    let [placements, operations] = [placements, operations].map(|names| names.join(", "));
                    format!("the placements are {placements}, and the operations {operations}")
                },
                |meant| format!("did you mean `{meant}`?"),
            );
            return Err(invalid!(
                "--threshold refers to `{name}`, which is no operation and no placement of this run; {hint}"
            ));
        }
        match self.metric {
            Metric::Time(_) | Metric::Errors | Metric::ErrorShare => Ok(()),
            _ => Err(invalid!(
                "an operation has only response times and errors; remove `{name}` from --threshold '{self}'"
            )),
        }
    }

    /// Returns the operation that is meant in a placement, unless the whole placement is.
    fn operation_in(&self, placement: &str) -> Option<&str> {
        let scope = self.scope.as_deref().filter(|scope| *scope != placement)?;
        let within = scope
            .strip_prefix(placement)
            .and_then(|rest| rest.strip_prefix('.'));
        within.or(Some(scope))
    }

    /// Returns true if this is about the capacity, which only a comparison measures.
    pub fn is_of_capacity(&self) -> bool {
        self.metric == Metric::Capacity
    }

    /// Returns true if this is about all failed requests of a placement.
    pub fn is_of_errors_in(&self, placement: &str) -> bool {
        matches!(self.metric, Metric::Errors | Metric::ErrorShare) && self.operation_in(placement).is_none()
    }

    /// Returns quantile and ns if this is an upper limit of a percentile, for every placement.
    pub fn latency_limit(&self) -> Option<(f64, f64)> {
        let Metric::Time(quantile @ ..1.0) = self.metric else {
            return None;
        };
        let is_limit = self.scope.is_none() && self.side.is_lt() && !self.is_inclusive && self.limit > 0.0;
        is_limit.then_some((quantile, self.limit))
    }

    /// Checks the threshold for every placement that it applies to.
    pub fn check(&self, placements: &[PlacementResult]) -> Vec<ThresholdResult> {
        let mut named = placements.iter();
        if let Some(named) = named.find(|of| self.scope.as_ref() == Some(&of.name)) {
            return vec![self.check_one(named)];
        }
        let check = |of: &PlacementResult| match self.operation_in(&of.name) {
            Some(name) => Some(self.check_one(&part(of, of.operation(name)?))),
            None => Some(self.check_one(of)),
        };
        let results: Vec<_> = placements.iter().filter_map(check).collect();

        match self.with_name_of_mode() {
            Some(renamed) if results.is_empty() => renamed.check(placements),
            _ => results,
        }
    }

    /// Returns the result for a placement that did not run.
    pub fn not_evaluated(&self) -> ThresholdResult {
        ThresholdResult {
            threshold: self.text.clone(),
            placement: self.scope.clone().unwrap_or_default(),
            value: None,
            held: false,
            found: "this placement did not run".to_owned(),
        }
    }

    fn check_one(&self, of: &PlacementResult) -> ThresholdResult {
        // If no request succeeded, the percentiles are those of timeouts.
        let value = self
            .metric
            .value(of)
            .filter(|_| of.requests > of.errors || self.metric.counts_failures());
        let side = value.and_then(|value| value.partial_cmp(&self.limit));
        let held = side.is_some_and(|side| side == self.side || (self.is_inclusive && side.is_eq()));
        let has_shed = of.shed > 0 && matches!(self.metric, Metric::Time(_));
        let found = match (value, has_shed) {
            (Some(value), false) => self.metric.show(value),
            (Some(value), true) => format!("at most {}, counting shed requests", self.metric.show(value)),
            (None, false) => "not measured".to_owned(),
            (None, true) => format!("{} of the requests were shed", format::percent(of.shed_share())),
        };
        ThresholdResult {
            threshold: self.text.clone(),
            placement: of.name.clone(),
            value,
            held,
            found,
        }
    }
}

/// Returns the results of an operation as those of a placement. Its times are those of all its steps together.
fn part(placement: &PlacementResult, operation: &OperationStats) -> PlacementResult {
    PlacementResult {
        name: placement.name.clone(),
        requests: operation.requests,
        errors: operation.errors,
        // An operation does not count its shed requests. With this upper bound, no threshold holds wrongly.
        shed: operation.errors.min(placement.shed),
        latency_ns: operation.duration_ns,
        curve: operation
            .duration_ns
            .into_iter()
            .flat_map(Latency::points)
            .collect(),
        ..PlacementResult::default()
    }
}

impl fmt::Display for Threshold {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report::tests::placement;

    fn evaluate(text: &str) -> Vec<bool> {
        let placements = [placement("together"), placement("apart")];
        text.parse::<Threshold>()
            .unwrap()
            .check(&placements)
            .iter()
            .map(|checked| checked.held)
            .collect()
    }

    #[test]
    fn evaluates_thresholds() {
        // The placements have a p99 of 2 ms, 1 error in 1000 requests, 1 ms of CPU time and a capacity of 800/s.
        assert_eq!(evaluate("p99<50ms"), [true, true]);
        assert_eq!(evaluate("p99 < 1ms"), [false, false]);
        assert_eq!(evaluate("apart.p99.9<=4ms"), [true]);
        assert_eq!(evaluate("p99.9>4ms"), [false, false]);
        assert_eq!(evaluate("errors<1%"), [true, true]);
        assert_eq!(evaluate("together.errors<1"), [false]);
        assert_eq!(evaluate("cpu<=1ms"), [true, true]);
        assert_eq!(evaluate("capacity>=800"), [true, true]);
    }

    /// Returns a placement whose operation `pay` takes 30 ms at p95, and has 2 errors in 10 requests.
    fn with_payment(name: &str) -> PlacementResult {
        let mut result = placement(name);
        result.operations = vec![OperationStats {
            name: "pay".to_owned(),
            requests: 10,
            errors: 2,
            duration_ns: Some(Latency {
                p95: Some(30_000_000),
                ..Latency::default()
            }),
            ..OperationStats::default()
        }];
        result
    }

    #[test]
    fn name_is_a_placement_or_else_an_operation() {
        let held = |text: &str, names: [&str; 2]| {
            let checked = text.parse::<Threshold>().unwrap().check(&names.map(with_payment));
            Vec::from_iter(checked.iter().map(|checked| checked.held))
        };
        let usual = ["together", "apart"];
        assert_eq!(held("p95<20ms", usual), [true, true]);
        assert_eq!(held("pay.p95<20ms", usual), [false, false]);
        assert_eq!(held("apart.pay.p95<=30ms", usual), [true]);
        assert_eq!(held("pay.errors<10%", usual), [false, false]);
        assert_eq!(held("pay.p95<20ms", ["pay", "apart"]), [true]);
        assert_eq!(held("split.pay.p95<=30ms", usual), [true]);
        assert_eq!(
            held("monolith+codec.p95<20ms", ["together+codec", "apart"]),
            [true]
        );
        let of_a_file: Threshold = "split.p95<1s".parse().unwrap();
        assert_eq!(
            of_a_file.check(&["apart", "split"].map(with_payment))[0].placement,
            "split"
        );
        let errors: Threshold = "pay.errors<50%".parse().unwrap();
        assert!(errors.is_of_errors_in("pay") && !errors.is_of_errors_in("apart"));

        let mut shedding = with_payment("apart");
        shedding.shed = 2;
        assert!(!"pay.p95<1h".parse::<Threshold>().unwrap().check(&[shedding])[0].held);
    }

    #[test]
    fn unknown_names_are_refused_with_a_suggestion() {
        let check = |text: &str| {
            let threshold: Threshold = text.parse()?;
            threshold.check_names(
                &["apart".to_owned()],
                &["check out".to_owned(), "v1.0".to_owned()],
            )
        };
        for text in [
            "p95<1s",
            "apart.cpu<1s",
            "split.cpu<1s",
            "check out.p99.9<1s",
            "apart.v1.0.errors<1",
        ] {
            assert_eq!(check(text), Ok(()));
        }
        for (text, part) in [
            ("checkout.p95<1s", "did you mean `check out`?"),
            ("apart.checkout.p95<1s", "did you mean `check out`?"),
            ("aprat.p95<1s", "did you mean `apart`?"),
            (
                "x.p95<1s",
                "the placements are apart, and the operations check out, v1.0",
            ),
            ("check out.cpu<1s", "only response times and errors"),
            ("p(95)<1s", "did you mean `p95`?"),
        ] {
            let error = check(text).unwrap_err().reason;
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn unmeasured_metrics_fail() {
        let mut unmeasured = placement("together");
        unmeasured.cpu_seconds_per_request = None;
        unmeasured.errors = unmeasured.requests;
        for text in ["cpu<1s", "p99<1s"] {
            let checked = text
                .parse::<Threshold>()
                .unwrap()
                .check(std::slice::from_ref(&unmeasured));
            assert_eq!(
                (checked[0].held, checked[0].found.as_str()),
                (false, "not measured")
            );
        }
    }

    #[test]
    fn errors_list_known_metrics() {
        for text in ["p99", "p98<1ms", "p99<fast", "errors<-1", "capacity>1ms"] {
            let error = text.parse::<Threshold>().unwrap_err().reason;
            assert!(error.contains('`') && error.contains("p99"), "{error}");
        }
    }
}
