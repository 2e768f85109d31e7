//! Requests of the first steps on the map: traffic for any application, and the placements whose difference is a split.

use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::load_tests::{LoadTest, LoadTestRequest, LoadTestState};
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::api::traces::TraceSummary;

use crate::headlines::is_static_file;

/// Requests per second of the traffic. Any laptop stands it in every placement.
pub const RATE_PER_S: f64 = 20.0;
/// Time after which the traffic ends by itself.
pub const MINUTES: u32 = 2;
/// Age from which a trace gives way to one with fewer nodes, so that the offered one has not expired.
const TRACE_AGE_MAX_NS: u64 = 30_000_000_000;

/// Returns the load test that only keeps the application busy.
pub fn traffic(scenario: Option<String>) -> LoadTestRequest {
    // A warm-up is not analysed, so the test ends at once when it is stopped.
    let warmup = format!("{}s", MINUTES * 60);
    let options = [("no-save", ""), ("warmup", warmup.as_str())];
    LoadTestRequest {
        scenario,
        rate_per_s: Some(RATE_PER_S),
        duration_s: Some(1),
        more_options: options
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..LoadTestRequest::default()
    }
}

/// Returns true while [`traffic`] runs, whichever page has started it. It may be stopped, and changes no placement.
pub fn is_traffic(test: &LoadTest) -> bool {
    test.state == LoadTestState::Running && !is_measurement(test)
}

/// Returns false for [`traffic`]. The placement can change while it runs, so its report describes none.
pub fn is_measurement(test: &LoadTest) -> bool {
    !test.command.contains(&traffic(None).options("").join(" "))
}

/// Returns true for the demo shop, whose scenario `cleave load` knows.
pub fn is_shop(handlers: &[Handler]) -> bool {
    let serving = handlers.iter().filter(|handler| handler.http);
    let mut imports = serving.flat_map(|handler| &handler.imports);
    imports.any(|import| import.interface.unversioned() == "shop:checkout/checkout")
}

/// Returns the path of a page that the ingress has served.
pub fn served_path(trace: &TraceSummary) -> Option<&str> {
    let is_page = trace.http_status == Some(200) && !is_static_file(&trace.name);
    let is_own = trace.handler == cleave_protocol::HandlerName::ingress();
    trace.name.strip_prefix("GET ").filter(|_| is_page && is_own)
}

/// Returns true if `trace` shows a call between processes of Cleave at least as well as `known`.
pub fn is_better_crossing(trace: &TraceSummary, known: Option<&TraceSummary>) -> bool {
    let replaces = |known: &TraceSummary| {
        trace.nodes >= known.nodes || trace.start_unix_ns > known.start_unix_ns + TRACE_AGE_MAX_NS
    };
    // Traces of other programs have no placement.
    trace.nodes > 1 && !trace.placement.is_empty() && known.is_none_or(replaces)
}

/// Returns both sides of the change that has led to the current split. Without one, returns one process and a split:
/// the current one, or else a process for each handler.
pub fn compared(current: &Placement, last_change: Option<(Placement, Placement)>) -> (Placement, Placement) {
    if let Some(change) = last_change.filter(|(_, after)| after == current && after.mode != Mode::Together) {
        return change;
    }

    let with = |mode| {
        let plain = Placement {
            mode,
            ..Placement::default()
        };
        plain.with_transport_options(current.transport_options())
    };
    match current.mode {
        Mode::Together => (current.clone(), with(Mode::Apart)),
        Mode::Apart | Mode::Groups => (with(Mode::Together), current.clone()),
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::load_tests::scenario_for_path;

    use super::*;

    #[test]
    fn cost_is_that_of_the_last_change_or_else_of_the_whole_split() {
        use Mode::{Apart, Groups, Together};
        let with = |mode| Placement {
            mode,
            ..Placement::default()
        };
        let pair = |(before, after)| (with(before), with(after));

        for (current, change, expected) in [
            (Together, None, (Together, Apart)),
            (Together, Some((Groups, Together)), (Together, Apart)),
            (Groups, None, (Together, Groups)),
            (Groups, Some((Apart, Groups)), (Apart, Groups)),
            (Apart, Some((Together, Groups)), (Together, Apart)),
        ] {
            assert_eq!(compared(&with(current), change.map(pair)), pair(expected));
        }
    }

    #[test]
    fn only_the_traffic_of_the_map_is_recognized() {
        let running = |request: LoadTestRequest| LoadTest {
            command: request.command("127.0.0.1:1", "127.0.0.1:2"),
            ..LoadTest::default()
        };
        assert!(is_traffic(&running(traffic(Some(scenario_for_path("/"))))));
        assert!(!is_traffic(&running(LoadTestRequest::default())));
    }
}
