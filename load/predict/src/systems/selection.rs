//! `Selection`: the traces that a prediction uses. It has the filter and the times of the request, and no health checks.

use cleave_call::telemetry::fields;
use cleave_protocol::api::predictions::PredictionRequest;
use cleave_protocol::{InvalidInput, Span, invalid};

use super::span_set::Record;

/// Maximum number of conditions. Each span has a bit for each.
const CONDITIONS_MAX: usize = u8::BITS as usize;
/// The key that stands for the name of the request.
const OPERATION: &str = "operation";
/// Last segments of the paths that orchestrators and monitors call.
const PROBES: [&str; 11] = [
    "health",
    "healthz",
    "healthcheck",
    "health-check",
    "ready",
    "readyz",
    "readiness",
    "livez",
    "liveness",
    "ping",
    "metrics",
];

/// `KEY=PATTERN` or `KEY!=PATTERN`.
#[derive(Debug)]
struct Condition {
    /// The key, also with the prefix of a resource's attributes.
    keys: [String; 2],
    pattern: String,
    is_negated: bool,
}

#[derive(Debug)]
pub(super) struct Selection {
    conditions: Vec<Condition>,
    times_ms: std::ops::Range<u64>,
}

impl Selection {
    pub(super) fn new(request: &PredictionRequest) -> Result<Self, InvalidInput> {
        if request.filter.len() > CONDITIONS_MAX {
            return Err(invalid!("a filter can have at most {CONDITIONS_MAX} conditions"));
        }
        let parse = |text: &String| {
            let (key, pattern) = text.split_once('=').ok_or_else(|| {
                invalid!(
                    "the filter `{text}` has no `=`; write it as in `operation=GET /cart*` or `KEY!=VALUE`"
                )
            })?;
            let name = key.trim_end_matches('!').trim();
            Ok(Condition {
                keys: [name.to_owned(), format!("{}{name}", fields::RESOURCE)],
                pattern: pattern.trim().to_owned(),
                is_negated: key.ends_with('!'),
            })
        };
        Ok(Self {
            conditions: request
                .filter
                .iter()
                .map(parse)
                .collect::<Result<_, InvalidInput>>()?,
            times_ms: request.since.unwrap_or(0)..request.until.unwrap_or(u64::MAX),
        })
    }

    /// Returns a bit for each condition whose attribute the span has with a matching value.
    pub(super) fn matches(&self, span: &Span) -> u8 {
        let has = |Condition { keys, pattern, .. }: &Condition| {
            let mut attributes = span
                .attributes
                .iter()
                .filter(|(key, _)| keys.iter().any(|wanted| wanted == key));
            (keys[0] == fields::SERVICE_NAME
                && is_match(pattern, cleave_spans::service_calls::service_name(span)))
                || attributes.any(|(_, value)| is_match(pattern, &value.to_string()))
        };
        let bits = self.conditions.iter().enumerate();
        bits.map(|(bit, condition)| u8::from(has(condition)) << bit).sum()
    }

    /// Returns true if the filter and the times select a trace. Its spans are sorted by start.
    pub(super) fn selects(&self, records: &[Record], operation: &str) -> bool {
        let found = records.iter().fold(0, |found, record| found | record.matches);
        let holds = |(bit, condition): (usize, &Condition)| match condition.keys[0].as_str() {
            OPERATION => is_match(&condition.pattern, operation) != condition.is_negated,
            _ => (found & 1 << bit != 0) != condition.is_negated,
        };
        self.times_ms
            .contains(&(records[0].facts.start_unix_ns / 1_000_000))
            && self.conditions.iter().enumerate().all(holds)
    }

    /// Returns true if the user names the operations, so that even a health check is wanted.
    pub(super) fn names_operations(&self) -> bool {
        self.conditions
            .iter()
            .any(|condition| condition.keys[0] == OPERATION && !condition.is_negated)
    }
}

/// Returns true for a request of an orchestrator or a monitor.
pub(super) fn is_probe(span: &Span, operation: &str) -> bool {
    let agent = span
        .first_text(&["user_agent.original", "http.user_agent"])
        .unwrap_or_default();
    // The routes of Django begin without a slash.
    let path = operation.split_once([' ', '/']).map_or("", |(_, path)| path);
    let segments = Vec::from_iter(
        path.trim_matches('/')
            .split('/')
            .map(|part| part.trim_start_matches('_')),
    );
    let is_path = operation.contains('/') || span.first_text(&["http.route"]).is_some();
    // Deeper in an API, most of these words are resources. So is the check of an object with an id.
    let has_id = segments.iter().any(|part| !part.starts_with(char::is_alphabetic));
    let is_check = |last: &str| last.starts_with("health") && last != "health" && !has_id;
    let is_probe_path = is_path
        && segments
            .last()
            .is_some_and(|last| PROBES.contains(last) && (segments.len() <= 2 || is_check(last)));
    is_probe_path
        || ["/actuator/", "/health/", "grpc.health.v1"]
            .iter()
            .any(|part| operation.contains(part))
            && segments.len() <= 3
        || ["kube-probe", "ELB-HealthChecker", "Prometheus"]
            .iter()
            .any(|name| agent.starts_with(name))
}

/// Returns true if the operation of a probe is that of a monitor, which does work, and not a health check.
pub(super) fn is_scrape(operation: &str) -> bool {
    !["health", "Health", "ready", "readi", "live", "ping"]
        .iter()
        .any(|part| operation.contains(part))
}

/// Returns true if a text matches a pattern in which `*` stands for any text.
fn is_match(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(rest) = text.strip_prefix(parts.next().unwrap_or_default()) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    let rest = parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1));
    rest.is_some_and(|rest| rest.ends_with(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_check_deep_in_an_api_is_a_probe_unless_it_is_that_of_an_object() {
        let span = &crate::systems::tests::traces(1..2, &["1 0 server shop 1 5"])[0];
        for (operation, expected) in [
            ("GET /api/v1/utils/health-check/", true),
            ("GET /api/v1/monitors/{id}/health-check", false),
            ("GET /api/v1/pets/health", false),
            ("GET /api/health", true),
        ] {
            assert_eq!(is_probe(span, operation), expected, "{operation}");
        }
    }
}
