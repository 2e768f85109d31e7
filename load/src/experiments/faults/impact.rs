//! The effect of one fault on the visitors.

use cleave_load_generator::client::Failure;
use cleave_protocol::HandlerName;
use cleave_protocol::api::placement::Mode;
use serde::Serialize;

use super::FaultKind;
use super::traffic::{Attempt, Observation};
use crate::format;
use crate::node::policies::side_name;

/// Most names in a list.
const NAMES_MAX: usize = 3;

/// Effect of one fault.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Impact {
    /// What happened.
    pub fault: FaultKind,
    /// `together` or `apart`.
    pub placement: Mode,
    /// True if the policies were on. Absent unless they were compared.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<bool>,
    /// Handlers that it happened to. Several if they shared a process that was killed.
    pub handlers: Vec<HandlerName>,
    /// Number of failed operations.
    pub failed: u64,
    /// Number of those that the target refused with status 429 or 503.
    pub shed: u64,
    /// Number of failed calls to these handlers that went to a fallback. `None` if it is unknown.
    pub fallbacks: Option<u64>,
    /// The longest outage of an operation. `None` if one still failed when the observation ended.
    pub outage_seconds: Option<f64>,
    /// Effect on each operation of the scenario.
    pub operations: Vec<OperationImpact>,
}

/// Effect on one operation of the scenario.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct OperationImpact {
    pub name: String,
    /// How often it was performed, from the start of the fault until the end of the observation.
    pub performed: u64,
    /// How often it failed.
    pub failed: u64,
    /// Time from the start of its first failure to the start of the first success after its last failure; 0 without a
    /// failure. `None` if it still failed when the observation ended.
    pub outage_seconds: Option<f64>,
}

impl OperationImpact {
    /// Evaluates the completed attempts of an operation, in the order of their start.
    fn new(name: &str, attempts: &[&Attempt]) -> Self {
        let has_failed = |attempt: &&Attempt| attempt.failure().is_some();
        let first = attempts.iter().position(has_failed);
        let last = attempts.iter().rposition(has_failed);
        let outage_seconds = match first.zip(last) {
            None => Some(0.0),
            Some((first, last)) => attempts.get(last + 1).map(|success| {
                let outage = success.began.saturating_duration_since(attempts[first].began);
                outage.as_secs_f64()
            }),
        };
        Self {
            name: name.to_owned(),
            performed: attempts.len() as u64,
            failed: attempts.iter().copied().filter(has_failed).count() as u64,
            outage_seconds,
        }
    }
}

impl Impact {
    /// Evaluates the operations since the start of a fault. `operations` are the names of the scenario's operations.
    pub(super) fn new(
        fault: FaultKind,
        placement: Mode,
        handlers: Vec<HandlerName>,
        operations: &[String],
        observed: &Observation,
    ) -> Self {
        let evaluate = |(index, name): (usize, &String)| {
            let is_own = |attempt: &&Attempt| attempt.operation == index && attempt.outcome.is_some();
            let own: Vec<&Attempt> = observed.attempts.iter().filter(is_own).collect();
            OperationImpact::new(name, &own)
        };
        let operations: Vec<OperationImpact> = operations.iter().enumerate().map(evaluate).collect();
        let outages = operations.iter().map(|operation| operation.outage_seconds);
        let failures = observed.attempts.iter().filter_map(Attempt::failure);
        Self {
            fault,
            placement,
            policies: None,
            shed: failures.filter(Failure::is_shed).count() as u64,
            fallbacks: None,
            handlers,
            failed: operations.iter().map(|operation| operation.failed).sum(),
            outage_seconds: outages.reduce(|a, b| Some(a?.max(b?))).flatten(),
            operations,
        }
    }

    /// Returns the names of the operations that failed at least once.
    pub(super) fn failed_operations(&self) -> Vec<&str> {
        let failed = self.operations.iter().filter(|operation| operation.failed > 0);
        failed.map(|operation| operation.name.as_str()).collect()
    }

    /// Describes which operations failed and for how long: `nothing`, `everything, 920 ms`, `check out, 2.1 s`.
    pub(super) fn effect(&self) -> String {
        let failed = self.failed_operations();
        let names = match (failed.len(), self.operations.len()) {
            (0, _) => return "nothing".to_owned(),
            (failed, all) if failed == all => "everything".to_owned(),
            _ => list(&failed),
        };
        match self.outage_seconds {
            Some(seconds) => format!("{names}, {}", format::duration_f64(seconds * 1e9)),
            None => format!("{names}, until the end"),
        }
    }

    /// Describes the answers that came from fallbacks, as the end of a sentence.
    pub(super) fn fallback_text(&self) -> String {
        match self.fallbacks.unwrap_or_default() {
            0 => String::new(),
            count => format!(" ({})", format::plural(count, "fallback", "fallbacks")),
        }
    }

    /// Describes the fault and its effect in one line.
    pub(super) fn sentence(&self) -> String {
        let handler = match self.handlers.as_slice() {
            [handler] => handler.as_str(),
            _ => "all handlers",
        };
        let placement = side_name(self.placement.as_str(), self.policies);
        let fault = self.fault.as_str();
        format!(
            "{placement}, {handler} {fault}: {} failed{}",
            self.effect(),
            self.fallback_text()
        )
    }
}

/// Joins names: `a`, `a and b`, `a, b and 3 others`.
pub(super) fn list(names: &[&str]) -> String {
    if names.len() <= NAMES_MAX {
        return format::list(names);
    }
    let (first, others) = names.split_at(NAMES_MAX - 1);
    format!("{} and {} others", first.join(", "), others.len())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;

    /// Observes an operation every 100 ms for 3 s, two kinds in turn. Those that `fails` selects by time and kind fail.
    fn impact(fails: impl Fn(u64, usize) -> bool) -> Impact {
        let start = Instant::now();
        let attempts = (0..30).map(|index| {
            let ms = index * 100;
            let operation = (index % 2) as usize;
            let began = start + Duration::from_millis(ms);
            Attempt {
                operation,
                began,
                outcome: Some(if fails(ms, operation) { Err(Failure::Timeout) } else { Ok(()) }),
            }
        });
        let observed = Observation {
            attempts: attempts.collect(),
            complete_until: start + Duration::from_secs(3),
        };
        let names = ["browse".to_owned(), "check out".to_owned()];
        Impact::new(FaultKind::Killed, Mode::Apart, Vec::new(), &names, &observed)
    }

    #[test]
    fn outage_lasts_until_the_next_success() {
        let outage = impact(|ms, _| (500..=900).contains(&ms));
        assert_eq!((outage.failed, outage.outage_seconds), (5, Some(0.6)));
        let operations = &outage.operations;
        assert_eq!(
            (operations[0].outage_seconds, operations[1].outage_seconds),
            (Some(0.4), Some(0.6))
        );
        assert_eq!(outage.effect(), "everything, 600 ms");
    }

    #[test]
    fn names_only_operations_that_failed() {
        let partial = impact(|ms, operation| ms < 1_000 && operation == 1);
        assert_eq!(partial.effect(), "check out, 1.00 s");
        assert_eq!(
            (partial.operations[0].performed, partial.operations[0].failed),
            (15, 0)
        );
        assert_eq!(impact(|_, _| false).effect(), "nothing");
        let endless = impact(|ms, operation| ms > 1_000 && operation == 0);
        assert_eq!(
            (endless.outage_seconds, endless.effect().as_str()),
            (None, "browse, until the end")
        );
    }

    #[test]
    fn lists_stay_short() {
        assert_eq!(list(&["a"]), "a");
        assert_eq!(list(&["a", "b", "c"]), "a, b and c");
        assert_eq!(list(&["a", "b", "c", "d", "e"]), "a, b and 3 others");
    }
}
