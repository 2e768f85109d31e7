//! Headlines and summaries: the main finding of a page as a sentence.

use std::collections::BTreeSet;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::api::placement::{Mode, PlacementStatus};
use cleave_protocol::{ErrorCounts, HandlerName, Outcome, Transport};

use crate::format;

/// Title of pages that have no handlers to show.
pub const NO_HANDLERS: &str = "No handlers installed";

/// Describes the requests from outside that have not succeeded, if there are any.
pub fn failing_requests(
    all_per_s: f64,
    errors_per_s: f64,
    errors: ErrorCounts,
    client_errors_per_s: f64,
) -> Option<String> {
    // A healthy site also refuses some requests, such as those before a login.
    const CLIENT_ERROR_SHARE_MIN: f64 = 0.1;

    let mut parts = shares(errors, errors_per_s, all_per_s);
    if client_errors_per_s > 0.0 && client_errors_per_s >= CLIENT_ERROR_SHARE_MIN * all_per_s {
        let share = format::percent(client_errors_per_s, all_per_s.max(client_errors_per_s));
        parts.push(format!(
            "{share} got a status from 400 to 499, such as for an unknown path"
        ));
    }
    (!parts.is_empty()).then(|| format!("In the last 10 s, {}.", parts.join(", and ")))
}

/// Problem of a handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthIssue {
    pub handler: HandlerName,
    /// Title, such as `payment is failing`.
    pub title: String,
    /// Label of one or two words for the map.
    pub label: String,
    /// Effect, cause and remedy.
    pub sentence: String,
    /// True if calls fail. Otherwise, it is a warning.
    pub is_failing: bool,
}

/// Returns the problems of all handlers and external callees, at most one for each, in the order of `sort_issues`.
pub fn health_issues(handlers: &[Handler], nodes: &[Node], edges: &[Edge]) -> Vec<HealthIssue> {
    let mut found: Vec<HealthIssue> = handlers
        .iter()
        .filter_map(|handler| health_issue(handler, nodes, edges))
        .collect();
    let callees = edges.iter().map(|edge| &edge.callee);
    let externals: BTreeSet<&HandlerName> = callees.filter(|callee| callee.is_external()).collect();
    found.extend(
        externals
            .into_iter()
            .filter_map(|name| failing_calls(name, edges)),
    );
    sort_issues(&mut found, edges);
    found
}

/// Puts failing handlers first, and causes before the callers that they affect.
pub(crate) fn sort_issues(issues: &mut [HealthIssue], edges: &[Edge]) {
    let calls_failing = |name: &HandlerName| {
        edges
            .iter()
            .any(|edge| edge.caller == *name && edge.error_rate_per_s > 0.0)
    };
    issues.sort_by_key(|issue| (!issue.is_failing, calls_failing(&issue.handler)));
}

/// Returns the title and the text for a system without problems. What is still starting is none, but does not serve yet.
pub fn without_issues(handlers: &[Handler], nodes: &[Node]) -> (&'static str, &'static str) {
    if handlers.is_empty() {
        ("No handlers yet", "Problems with handlers show up here.")
    } else if handlers
        .iter()
        .any(|handler| handler.state != HandlerState::Serving)
    {
        ("No problems so far", "Some handlers are still loading.")
    } else if nodes.iter().any(|node| node.state != NodeState::Ready) {
        ("No problems so far", "Some nodes are starting or ending.")
    } else {
        (
            "All is well",
            "All handlers are serving, all nodes are ready, and no calls failed in the last 10 s.",
        )
    }
}

/// The pages that show why calls to a handler have not succeeded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FailurePages {
    pub has_traces: bool,
    /// A delivery in which nothing ran usually has no trace. Its queue has the reason.
    pub has_queues: bool,
}

impl FailurePages {
    pub fn of<'e>(callee: &HandlerName, edges: impl IntoIterator<Item = &'e Edge>) -> Self {
        let mut pages = Self::default();
        for edge in edges.into_iter().filter(|edge| edge.callee == *callee) {
            for (outcome, _) in edge.errors_by_outcome.present() {
                let has_not_run = matches!(outcome, Outcome::Refused | Outcome::Stopped);
                if has_not_run && edge.caller == HandlerName::queue() {
                    pages.has_queues = true;
                } else {
                    pages.has_traces = true;
                }
            }
        }
        pages
    }
}

/// Returns the problem of a callee if calls to it fail.
pub(crate) fn failing_calls(name: &HandlerName, edges: &[Edge]) -> Option<HealthIssue> {
    // A stored call counts when it is delivered.
    let own = edges.iter().filter(|edge| {
        edge.callee == *name && (edge.transport != Transport::Queue || edge.error_rate_per_s > 0.0)
    });
    let errors: ErrorCounts = own.clone().map(|edge| edge.recent_errors).sum();
    let errors_per_s: f64 = own.clone().map(|edge| edge.error_rate_per_s).sum();
    let calls_per_s = own.map(|edge| edge.rate_per_s).sum::<f64>().max(errors_per_s);

    let (title, label) = match errors.present().next()?.0 {
        Outcome::Refused => (format!("Calls to {name} are refused"), "refused"),
        // While it is stopped, it has another issue.
        Outcome::Stopped => (format!("{name} was stopped"), "was stopped"),
        Outcome::Retried => (format!("Calls to {name} are retried"), "retried"),
        _ => (format!("{name} is failing"), "failing"),
    };
    let calls = format::rate(calls_per_s).replace("/s", " calls/s");
    let shares = shares(errors, errors_per_s, calls_per_s);
    Some(HealthIssue {
        handler: name.clone(),
        title,
        label: label.to_owned(),
        sentence: format!("Of its {calls}, {}.", shares.join(", and ")),
        is_failing: true,
    })
}

/// Describes the share of each outcome in all calls or requests: `25 % were refused`.
pub(crate) fn shares(errors: ErrorCounts, errors_per_s: f64, all_per_s: f64) -> Vec<String> {
    let describe = |(outcome, per_s): (Outcome, f64)| {
        let ending = match outcome {
            Outcome::Refused => "were refused",
            Outcome::Stopped => "went to a stopped handler",
            Outcome::Retried => "were retried",
            other => other.label(),
        };
        format!("{} {ending}", format::percent(per_s, all_per_s.max(per_s)))
    };
    errors.rates(errors_per_s).map(describe).collect()
}

fn health_issue(handler: &Handler, nodes: &[Node], edges: &[Edge]) -> Option<HealthIssue> {
    let name = &handler.name;
    let make = |title: String, brief: &str, sentence: String, bad| {
        Some(HealthIssue {
            handler: name.clone(),
            title,
            label: brief.to_owned(),
            sentence,
            is_failing: bad,
        })
    };
    let failing = failing_calls(name, edges);
    let and_failing = failing
        .as_ref()
        .map_or_else(String::new, |failing| format!(" {}", failing.sentence));
    match &handler.state {
        HandlerState::Down { .. } if handler.stopped => {
            let text = "It serves no requests and calls, and its messages wait, until it is started.";
            return make(format!("{name} is stopped"), "stopped", text.to_owned(), true);
        }
        HandlerState::Down { reason } => {
            return make(
                format!("{name} is down"),
                "down",
                format!("{}.{and_failing}", sentence_case(reason)),
                true,
            );
        }
        HandlerState::Rejected { reason, remedy } => {
            let text = format!("{}. {}.", sentence_case(reason), sentence_case(remedy));
            return make(format!("{name} was rejected"), "rejected", text, false);
        }
        HandlerState::Serving | HandlerState::Loading => {}
    }
    let down = nodes
        .iter()
        .find(|node| node.state == NodeState::Down && node.handlers.contains(name));
    if let Some(node) = down {
        let why = node.last_error.as_deref().map_or_else(
            || "It will restart automatically.".to_owned(),
            |error| format!("{}. It will restart automatically.", sentence_case(error)),
        );
        return make(
            format!("{name} is down"),
            "node down",
            format!("{why}{and_failing}"),
            true,
        );
    }
    if failing.is_some() {
        return failing;
    }
    let text = missing_imports(handler)?;
    make(
        format!("{name} has a missing import"),
        "import missing",
        text,
        false,
    )
}

/// Describes the imports without a provider and the effect on calls to them. A stopped provider is an issue itself.
fn missing_imports(handler: &Handler) -> Option<String> {
    let imports = handler
        .missing
        .iter()
        .filter(|missing| missing.stopped_provider.is_none());
    let missing: Vec<&str> = imports
        .clone()
        .map(|missing| missing.interface.as_str())
        .collect();
    if missing.is_empty() {
        return None;
    }
    let calls = if imports.clone().all(|missing| missing.queued) {
        "Calls to it wait in a queue"
    } else {
        "Calls to it fail"
    };
    Some(format!(
        "No handler provides {}. {calls} until a component that exports it is deployed.",
        format::list(&missing)
    ))
}

/// Describes the placement or the progress of a change: `10 handlers on 11 nodes`, `Switching to “apart”: 7 of 10
/// handlers ready`.
pub fn placement_status(status: &PlacementStatus, nodes: &[Node]) -> String {
    if status.settled {
        return format!(
            "{} on {}",
            format::plural(status.handlers.len() as u64, "handler", "handlers"),
            format::plural(nodes.len() as u64, "node", "nodes")
        );
    }
    let there = status
        .handlers
        .values()
        .filter(|place| place.is_converged())
        .count();
    let starting = nodes
        .iter()
        .filter(|node| node.state == NodeState::Starting)
        .count();
    let mut text = format!(
        "Switching to “{}”: {there} of {} ready",
        status.desired.mode.as_str(),
        format::plural(status.handlers.len() as u64, "handler", "handlers")
    );
    if starting > 0 {
        text.push_str(&format!(
            ", {} starting",
            format::plural(starting as u64, "node", "nodes")
        ));
    }
    text
}

/// Returns the title of a map without problems.
pub fn map_title(status: &PlacementStatus) -> String {
    if status.handlers.is_empty() {
        return NO_HANDLERS.to_owned();
    }
    let count = format::plural(status.handlers.len() as u64, "handler", "handlers");
    if status.settled && status.actual.mode == Mode::Groups {
        format!("{count} in custom groups")
    } else if status.settled {
        format!("{count} {}", status.actual.mode.as_str())
    } else {
        format!("{count}, switching to “{}”", status.desired.mode.as_str())
    }
}

/// Capitalizes the first word and ends the text with one full stop.
pub fn sentence(text: &str) -> String {
    format!("{}.", sentence_case(text))
}

/// Capitalizes the first word and removes the final full stop.
pub fn sentence_case(text: &str) -> String {
    let text = text.trim_end_matches('.');
    // Names of files and interfaces keep their spelling.
    let first = text.split(' ').next().unwrap_or_default();
    if first.contains(|c: char| !c.is_alphabetic() && c != ',') {
        return text.to_owned();
    }
    let mut chars = text.chars();
    chars
        .next()
        .map_or_else(String::new, |first| first.to_uppercase().chain(chars).collect())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    use cleave_protocol::InterfaceName;
    use cleave_protocol::api::handlers::{HandlerStats, MissingImport};

    pub(crate) fn handler(name: &str, state: HandlerState) -> Handler {
        Handler {
            name: HandlerName::parse(name).unwrap(),
            file: None,
            source_file: None,
            state,
            version: String::new(),
            size_bytes: 0,
            compile_ms: 0,
            compiling: None,
            stopped: false,
            refused: None,
            since_unix_ms: None,
            http: false,
            policy: None,
            engine: None,
            exports: Vec::new(),
            imports: Vec::new(),
            missing: Vec::new(),
            callers: Vec::new(),
            limits: Default::default(),
            grants: Default::default(),
            dependents: Default::default(),
            uses_sqlite: false,
            nodes: Vec::new(),
            stats: HandlerStats::default(),
            warnings: Vec::new(),
            composition: None,
            part_of: None,
            next_steps: Vec::new(),
            applied_migrations: Vec::new(),
            pending_migrations: Vec::new(),
        }
    }

    fn edge(callee: &str, rate: f64, errors: f64) -> Edge {
        Edge {
            caller: HandlerName::parse("checkout").unwrap(),
            callee: HandlerName::parse(callee).unwrap(),
            interface: InterfaceName::parse("shop:payment/payment").unwrap(),
            transport: Transport::Quic,
            configured_transport: None,
            calls: 1,
            errors: 0,
            returned_errors: 0,
            rate_per_s: rate,
            error_rate_per_s: errors,
            errors_by_outcome: ErrorCounts::default(),
            recent_errors: ErrorCounts::from([errors as u64 * 10, 0, 0, 0]),
            bytes_in: 0,
            bytes_out: 0,
            placements: Vec::new(),
            latency_ns: cleave_protocol::api::edges::Latency::default(),
            queue: None,
            policy: None,
            policy_status: None,
            policy_actions: Vec::new(),
        }
    }

    #[test]
    fn health_issues_are_sorted_by_severity() {
        let rejected = HandlerState::Rejected {
            reason: "the file is empty".to_owned(),
            remedy: "copy it again".to_owned(),
        };
        let handlers = [
            handler("cart", HandlerState::Serving),
            handler("tax", rejected),
            handler("payment", HandlerState::Serving),
        ];
        let found = health_issues(
            &handlers,
            &[],
            &[
                edge("payment", 21.0, 9.0),
                edge("cart", 100.0, 0.0),
                edge("db:orders", 8.0, 8.0),
                edge("db:logs", 8.0, 0.0),
            ],
        );
        let titles: Vec<&str> = found.iter().map(|ailment| ailment.title.as_str()).collect();
        assert_eq!(
            titles,
            ["payment is failing", "db:orders is failing", "tax was rejected"]
        );
        assert_eq!(found[0].sentence, "Of its 21 calls/s, 43 % failed.");
        assert_eq!(found[2].sentence, "The file is empty. Copy it again.");
    }

    #[test]
    fn cause_comes_before_its_caller_and_a_queued_call_counts_once() {
        let from = |caller: &str, edge| Edge {
            caller: HandlerName::parse(caller).unwrap(),
            ..edge
        };
        let stored = Edge {
            transport: Transport::Queue,
            ..edge("payment", 4.0, 0.0)
        };
        let edges = [
            from("ingress", edge("checkout", 4.0, 4.0)),
            edge("payment", 4.0, 4.0),
            stored,
        ];
        let handlers = ["checkout", "payment"].map(|name| handler(name, HandlerState::Serving));
        let found = health_issues(&handlers, &[], &edges);
        assert_eq!(found[0].title, "payment is failing");
        assert!(
            found[0].sentence.starts_with("Of its 4") && found[0].sentence.ends_with("100 % failed."),
            "{found:?}"
        );
    }

    #[test]
    fn refused_calls_are_not_called_failing() {
        let refused = Edge {
            recent_errors: ErrorCounts::from([0, 60, 0, 30]),
            ..edge("payment", 30.0, 9.0)
        };

        let found = health_issues(&[handler("payment", HandlerState::Serving)], &[], &[refused]);

        assert_eq!(found[0].title, "Calls to payment are refused");
        assert_eq!(
            found[0].sentence,
            "Of its 30 calls/s, 20 % were refused, and 10 % were retried."
        );
    }

    #[test]
    fn problem_leads_only_to_pages_that_show_its_errors() {
        let pages = |caller: HandlerName, errors: [u64; 4]| {
            let own = Edge {
                caller,
                errors_by_outcome: errors.into(),
                ..edge("email", 1.0, 1.0)
            };
            let other = Edge {
                errors_by_outcome: [1, 1, 1, 1].into(),
                ..edge("cart", 1.0, 1.0)
            };
            let pages = FailurePages::of(&own.callee, [&own, &other]);
            (pages.has_traces, pages.has_queues)
        };

        assert_eq!(pages(HandlerName::ingress(), [0, 0, 0, 0]), (false, false));
        assert_eq!(pages(HandlerName::ingress(), [0, 3, 0, 0]), (true, false));
        assert_eq!(pages(HandlerName::queue(), [0, 3, 2, 0]), (false, true));
        assert_eq!(pages(HandlerName::queue(), [1, 0, 2, 0]), (true, true));
    }

    #[test]
    fn missing_import_is_a_warning() {
        let missing = MissingImport {
            stopped_provider: None,
            interface: InterfaceName::parse("shop:email/email").unwrap(),
            functions: vec!["send".into()],
            queued: true,
            reason: "not available".into(),
        };
        let checkout = Handler {
            missing: vec![missing],
            ..handler("checkout", HandlerState::Serving)
        };
        let found = health_issues(&[checkout], &[], &[]);
        assert_eq!(
            (found[0].title.as_str(), found[0].is_failing),
            ("checkout has a missing import", false)
        );
        assert!(
            found[0]
                .sentence
                .starts_with("No handler provides shop:email/email. Calls to it wait in a queue")
        );
    }

    #[test]
    fn stopped_handler_is_the_only_issue_of_its_callers() {
        let mut payment = handler(
            "payment",
            HandlerState::Down {
                reason: String::new(),
            },
        );
        payment.stopped = true;
        let mut checkout = handler("checkout", HandlerState::Serving);
        checkout.missing.push(MissingImport {
            interface: InterfaceName::parse("shop:payment/payment").unwrap(),
            functions: Vec::new(),
            queued: false,
            reason: String::new(),
            stopped_provider: Some(payment.name.clone()),
        });

        let issues = health_issues(&[checkout, payment], &[], &[]);

        let found = Vec::from_iter(
            issues
                .iter()
                .map(|issue| (issue.title.as_str(), issue.label.as_str())),
        );
        assert_eq!(found, [("payment is stopped", "stopped")]);
    }

    #[test]
    fn failing_requests_are_named_with_their_share() {
        assert_eq!(failing_requests(20.0, 0.0, ErrorCounts::default(), 1.0), None);
        assert_eq!(
            failing_requests(20.0, 0.0, ErrorCounts::default(), 20.0).unwrap(),
            "In the last 10 s, 100 % got a status from 400 to 499, such as for an unknown path."
        );
        assert!(
            failing_requests(20.0, 10.0, [50, 0, 50, 0].into(), 10.0)
                .unwrap()
                .starts_with(
                    "In the last 10 s, 25 % failed, and 25 % went to a stopped handler, and 50 % got"
                )
        );
    }

    #[test]
    fn sentence_case_keeps_names() {
        assert_eq!(sentence_case("node payment is down."), "Node payment is down");
        assert_eq!(
            sentence_case("notes.wasm is no component"),
            "notes.wasm is no component"
        );
        assert_eq!(sentence_case(""), "");
    }

    #[test]
    fn failed_handler_shows_reason() {
        let down = handler(
            "payment",
            HandlerState::Down {
                reason: "node payment was killed by signal 9".to_owned(),
            },
        );
        let found = health_issues(&[down], &[], &[]);
        assert_eq!(found[0].sentence, "Node payment was killed by signal 9.");
        assert!(found[0].is_failing);
    }

    #[test]
    fn all_is_well_only_when_every_handler_serves() {
        let title = |state| without_issues(&[handler("cart", state)], &[]).0;
        assert_eq!(title(HandlerState::Serving), "All is well");
        assert_eq!(title(HandlerState::Loading), "No problems so far");
    }
}
