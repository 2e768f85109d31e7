//! Texts in the boxes and on the lines of the map.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::edges::Edge;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::map::MapLine;
use cleave_protocol::{ErrorCounts, HandlerName, Transport};
use leptos::prelude::*;

use crate::app::live::Live;
use crate::format;
use crate::headlines::HealthIssue;

/// Number of links up to which the server omits no lines.
const COMPLETE_MAX: usize = 100;

/// Returns the text below the name of a handler.
pub fn handler_caption(handler: &Handler, waiting: Option<&HealthIssue>, then: Option<f64>) -> String {
    if let Some(issue) = waiting {
        return issue.label.clone();
    }
    let rate = format::rate(then.unwrap_or(handler.stats.rate_per_s));
    if handler.http { format!("{rate} · http") } else { rate }
}

/// Line between two handlers. It combines all their edges, or shows an import without calls.
#[derive(Debug, Clone, PartialEq)]
pub struct MapLink {
    pub from: HandlerName,
    pub to: HandlerName,
    /// `Queue` only if all edges are queued.
    pub transport: Transport,
    pub rate: f64,
    /// Latencies of the slowest edge, in ns; 0 if unknown.
    pub p50: u64,
    pub p99: u64,
    /// The errors of the shown ten seconds.
    pub errors: ErrorCounts,
    pub depth: Option<u64>,
    pub has_open_breaker: bool,
    /// What policies do to the calls now.
    pub policy_notes: Vec<String>,
    /// True if the caller imports functions of the other handler, and has not called them yet.
    pub is_unused: bool,
}

impl MapLink {
    fn unused(from: &HandlerName, to: &HandlerName, is_queued: bool) -> Self {
        Self {
            from: from.clone(),
            to: to.clone(),
            transport: if is_queued { Transport::Queue } else { Transport::Direct },
            rate: 0.0,
            p50: 0,
            p99: 0,
            errors: ErrorCounts::default(),
            depth: None,
            has_open_breaker: false,
            policy_notes: Vec::new(),
            is_unused: true,
        }
    }

    /// Returns the label as a sentence, for the tooltip and screen readers.
    pub fn title(&self) -> String {
        let Self {
            from,
            to,
            transport,
            rate,
            p50,
            p99,
            ..
        } = self;
        if self.is_unused {
            let by = if *transport == Transport::Queue { " by queue" } else { "" };
            return format!("{from} → {to}{by}: no calls yet");
        }
        let failing = if self.errors.is_empty() {
            String::new()
        } else {
            format!(", some {}", self.errors.labels())
        };
        let waiting = self
            .depth
            .map_or_else(String::new, |depth| format!(", {} waiting", format::count(depth)));
        let latency = match p99 {
            0 => String::new(),
            _ => format!(", p50 {}, p99 {}", format::duration(*p50), format::duration(*p99)),
        };
        let by = match transport {
            Transport::External => String::new(),
            other => format!(" by {}", other.as_str()),
        };
        let rate = format::rate(*rate);
        let notes: String = self.policy_notes.iter().flat_map(|note| [", ", note]).collect();
        format!("{from} → {to}{by}: {rate}{latency}{failing}{waiting}{notes}")
    }

    /// Returns the label that replaces the others while policies act. It has room for one note; the title has all.
    pub fn policy_label(&self) -> Option<String> {
        match self.policy_notes.as_slice() {
            [] => None,
            [only] => Some(only.clone()),
            [first, more @ ..] => Some(format!("{first} +{}", more.len())),
        }
    }

    pub fn label(&self) -> String {
        match self.depth.filter(|_| self.transport == Transport::Queue) {
            _ if self.is_unused && self.transport == Transport::Queue => "queue".to_owned(),
            _ if self.is_unused => "no calls".to_owned(),
            Some(0) => "queue · empty".to_owned(),
            Some(depth) => format!("queue · {} waiting", format::count(depth)),
            None if self.rate <= 0.0 => String::new(),
            // The default transport within a node is not shown.
            None => {
                let label = match self.transport {
                    Transport::Direct | Transport::Queue | Transport::External => "",
                    other => other.as_str(),
                };
                let mut text = format!("{label} {}", format::rate(self.rate));
                if self.p99 > 0 {
                    text.push_str(&format!(", p99 {}", brief_duration(self.p99)));
                }
                text.trim_start().to_owned()
            }
        }
    }
}

/// Formats a duration with two digits.
fn brief_duration(ns: u64) -> String {
    let text = format::duration(ns);
    match text.split_once(' ') {
        Some((number, unit)) if number.len() > 3 && number.contains('.') => {
            let cut = number
                .get(..number.len() - 1)
                .unwrap_or(number)
                .trim_end_matches('.');
            format!("{cut} {unit}")
        }
        _ => text,
    }
}

/// Returns each handler with those whose functions it imports, and with its databases.
pub fn imports(live: Live) -> BTreeSet<(HandlerName, HandlerName)> {
    live.handlers.with(|list| {
        let handlers = list.items().iter();
        let pairs = handlers.flat_map(|handler| {
            let callees = handler.declared_callees();
            callees.map(move |callee| (handler.name.clone(), callee))
        });
        pairs.filter(|(caller, callee)| caller != callee).collect()
    })
}

/// Returns the links between the `known` handlers, sorted by caller and callee. `imports` are pairs of handlers that
/// have a link even without calls.
pub fn links(
    live: Live,
    known: &BTreeSet<HandlerName>,
    edges: &[Edge],
    imports: &BTreeSet<(HandlerName, HandlerName)>,
) -> Vec<MapLink> {
    let mut links: BTreeMap<(&HandlerName, &HandlerName), MapLink> = BTreeMap::new();
    for edge in edges {
        let has_box = known.contains(&edge.callee) || edge.callee.is_external();
        if edge.caller == edge.callee || !known.contains(&edge.caller) || !has_box {
            continue;
        }
        // The first edge that is not queued replaces this transport.
        let link = links
            .entry((&edge.caller, &edge.callee))
            .or_insert_with(|| MapLink::unused(&edge.caller, &edge.callee, true));
        link.is_unused = false;
        link.rate += edge.rate_per_s;
        link.p50 = link.p50.max(edge.latency_ns.p50);
        link.p99 = link.p99.max(edge.latency_ns.p99);
        link.errors += edge.recent_errors;
        link.has_open_breaker |= edge.has_open_breaker();
        for note in edge.policy_notes() {
            if !link.policy_notes.contains(&note) {
                link.policy_notes.push(note);
            }
        }
        if link.transport == Transport::Queue {
            link.transport = edge.transport;
        }
        if let Some(queue) = &edge.queue {
            *link.depth.get_or_insert(0) += queue.depth;
        }
    }
    let is_queued = |from: &HandlerName, to: &HandlerName| {
        live.handlers.with(|list| {
            let callee = list.items().iter().filter(|handler| handler.name == *to);
            let callers = callee.flat_map(|callee| &callee.callers);
            let mut uses = callers.filter(|caller| caller.handler == *from).peekable();
            uses.peek().is_some() && uses.all(|caller| caller.queued)
        })
    };
    for (from, to) in imports {
        links
            .entry((from, to))
            .or_insert_with(|| MapLink::unused(from, to, is_queued(from, to)));
    }
    links.into_values().collect()
}

/// Returns the links that have a line. A short list stays complete: the server omits no lines then, and the line of a
/// new link follows with the next layout. `lines` is sorted by caller and callee.
pub fn drawn_links(links: &[MapLink], lines: &[MapLine]) -> Vec<MapLink> {
    let has_line = |link: &&MapLink| {
        let line = lines.binary_search_by(|line| (&line.caller, &line.callee).cmp(&(&link.from, &link.to)));
        links.len() <= COMPLETE_MAX || line.is_ok()
    };
    links.iter().filter(has_line).cloned().collect()
}
