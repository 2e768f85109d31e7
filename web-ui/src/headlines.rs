//! Headlines and summaries: the main finding of a page as a sentence.

use std::collections::BTreeSet;

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::handlers::{Handler, HandlerState};
use cleave_protocol::api::nodes::{Node, NodeState};
use cleave_protocol::api::placement::{HandlerPlace, Mode, PlacementStatus};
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
    let there = ready_handlers(status);
    let starting = nodes
        .iter()
        .filter(|node| node.state == NodeState::Starting)
        .count();
    let all = format::plural(status.handlers.len() as u64, "handler", "handlers");
    let mut text = format!("{there} of {all} ready");
    if is_switching(status) {
        text = format!("Switching to “{}”: {text}", status.desired.mode.as_str());
    }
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
    if is_switching(status) {
        format!("{count}, switching to “{}”", status.desired.mode.as_str())
    } else if !status.settled && ready_handlers(status) < status.handlers.len() {
        format!("{count}, waiting for nodes")
    } else if status.actual.mode == Mode::Groups {
        format!("{count} in custom groups")
    } else {
        format!("{count} {}", status.actual.mode.as_str())
    }
}

/// Returns the number of handlers that are in their new places. Without a switch, any that answers counts, even while one
/// of its replicas is replaced.
pub fn ready_handlers(status: &PlacementStatus) -> usize {
    let answers = |place: &HandlerPlace| matches!(place.state.as_str(), "serving" | "moving" | "degraded");
    let is_ready = |place: &&HandlerPlace| place.is_converged() || (!is_switching(status) && answers(place));
    status.handlers.values().filter(is_ready).count()
}

/// Returns false if the placement is applied, although its nodes may restart or be replaced.
fn is_switching(status: &PlacementStatus) -> bool {
    !status.settled && status.actual_generation != status.generation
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
pub(crate) mod tests;
