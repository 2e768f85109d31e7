//! Requests of the first steps on the map: traffic for any application, and the placements whose difference is a split.

use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::load_tests::{LoadTest, LoadTestState};
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::api::traces::TraceSummary;

use crate::headlines::is_static_file;

/// Age from which a trace gives way to one with fewer nodes, so that the offered one has not expired.
const TRACE_AGE_MAX_NS: u64 = 30_000_000_000;

/// Returns true while the map's traffic runs, whichever page has started it. It may be stopped, and changes no placement.
pub fn is_traffic(test: &LoadTest) -> bool {
    test.state == LoadTestState::Running && test.is_traffic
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
}
