//! Filters of the trace list, converted between address parameters, chips, facets and the query.
//!
//! Removing a filter leaves the others unchanged. A trace that the server would not list never counts as a match. The
//! name of the root and the node have no parameters of their own. They are the last conditions of the query and are
//! separated from the typed text.
//! The module has no UI code.

#[cfg(test)]
mod tests;

use cleave_protocol::HandlerName;
use cleave_protocol::api::facets::Facets;
use cleave_protocol::api::traces::{TraceQuery, TraceSummary};

use crate::format;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Filter {
    Status,
    Name,
    Handler,
    Placement,
    Node,
    Edge,
    Duration,
    Period,
}

/// All filters in the order of the chips.
pub const FILTERS: [Filter; 8] = [
    Filter::Status,
    Filter::Name,
    Filter::Handler,
    Filter::Placement,
    Filter::Node,
    Filter::Edge,
    Filter::Duration,
    Filter::Period,
];

impl Filter {
    /// Returns the label before the value.
    pub fn label(self) -> &'static str {
        match self {
            Self::Status => "status",
            Self::Name => "request",
            Self::Handler => "handler",
            Self::Placement => "placement",
            Self::Node => "node",
            Self::Edge => "edge",
            Self::Duration => "duration",
            Self::Period => "started",
        }
    }
}

/// Current time and time zone of the browser.
#[derive(Debug, Clone, Copy)]
pub struct TimeContext {
    pub now_ms: u64,
    /// Offset of local time from UTC, in minutes.
    pub offset_min: i64,
}

/// Query text, split into the typed part and the conditions that facets added.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ParsedQuery {
    /// Part that the user typed.
    pub typed: String,
    pub name: Option<String>,
    pub node: Option<String>,
}

impl ParsedQuery {
    pub fn parse(query: Option<&str>) -> Self {
        let text = query.unwrap_or_default().trim();
        let mut parsed = Self::default();
        let Some(parts) = split_conjunction(text) else {
            parsed.typed = text.to_owned();
            return parsed;
        };
        let mut typed = Vec::new();
        for part in parts {
            match (equality_value(part, "root.name"), equality_value(part, "node")) {
                (Some(name), _) if parsed.name.is_none() => parsed.name = Some(name),
                (_, Some(node)) if parsed.node.is_none() => parsed.node = Some(node),
                _ => typed.push(part),
            }
        }
        parsed.typed = typed.join(" && ");
        parsed
    }

    /// Returns the whole query, or `None` if it is empty.
    pub fn to_query(&self) -> Option<String> {
        let picked: Vec<String> = [("root.name", &self.name), ("node", &self.node)]
            .into_iter()
            .filter_map(|(field, value)| Some(format!("{{ {field} = {} }}", quoted(value.as_ref()?))))
            .collect();
        let typed = self.typed.trim();
        if picked.is_empty() {
            return (!typed.is_empty()).then(|| typed.to_owned());
        }
        let typed = match (typed.is_empty(), typed.contains('{')) {
            (true, _) => None,
            (_, false) => Some(format!("{{ {typed} }}")),
            // Only `
            // ` has a lower precedence than the `&&` that is added here.
            (_, true) if split_conjunction(typed).is_none() => Some(format!("({typed})")),
            (_, true) => Some(typed.to_owned()),
        };
        Some(typed.into_iter().chain(picked).collect::<Vec<_>>().join(" && "))
    }
}

/// Quotes a text for a query.
pub fn quoted(text: &str) -> String {
    let escaped = text.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", escaped.replace('\n', "\\n").replace('\t', "\\t"))
}

/// Splits a query at each `&&` outside of brackets. Returns `None` if there are other operators or no span sets.
fn split_conjunction(text: &str) -> Option<Vec<&str>> {
    let bytes = text.as_bytes();
    let mut depth = 0_i32;
    let mut at = 0;
    let mut from = 0;
    let mut quote = None;
    let mut parts = Vec::new();
    while let Some(&byte) = bytes.get(at) {
        match (quote, byte) {
            (Some(b'"'), b'\\') => at += 1,
            (Some(open), byte) if open == byte => quote = None,
            (Some(_), _) => {}
            (None, b'"' | b'`') => quote = Some(byte),
            (None, b'{' | b'(') => depth += 1,
            (None, b'}' | b')') => depth -= 1,
            (None, b'|') if depth == 0 => return None,
            (None, b'&') if depth == 0 && bytes.get(at + 1) == Some(&b'&') => {
                parts.push(text.get(from..at)?.trim());
                at += 1;
                from = at + 1;
            }
            _ => {}
        }
        at += 1;
    }
    parts.push(text.get(from..)?.trim());
    let has_sets = depth == 0 && quote.is_none() && parts.iter().all(|part| part.ends_with(['}', ')']));
    has_sets.then_some(parts)
}

/// Returns the value in `{ field = "value" }`.
fn equality_value(set: &str, field: &str) -> Option<String> {
    let inner = set.strip_prefix('{')?.strip_suffix('}')?.trim();
    let value = inner.strip_prefix(field)?.trim_start().strip_prefix('=')?.trim();
    let inner = value.strip_prefix('"')?.strip_suffix('"')?;
    let mut out = String::with_capacity(inner.len());
    let mut chars = inner.chars();
    while let Some(char) = chars.next() {
        match char {
            '"' => return None,
            '\\' => out.push(match chars.next()? {
                'n' => '\n',
                't' => '\t',
                other => other,
            }),
            char => out.push(char),
        }
    }
    Some(out)
}

/// Returns the value of a filter, in the form that facets use.
pub fn value(query: &TraceQuery, part: Filter) -> Option<String> {
    match part {
        Filter::Status => query.status.clone(),
        Filter::Handler => query.handler.as_ref().map(|name| name.as_str().to_owned()),
        Filter::Placement => query.placement.clone(),
        Filter::Edge => query.edge.clone(),
        Filter::Name => ParsedQuery::parse(query.q.as_deref()).name,
        Filter::Node => ParsedQuery::parse(query.q.as_deref()).node,
        Filter::Duration | Filter::Period => None,
    }
}

/// Returns the query with a new value for a filter. `None` removes the filter.
pub fn with_filter(query: &TraceQuery, part: Filter, value: Option<&str>) -> TraceQuery {
    let mut query = query.clone();
    let text = value.map(str::to_owned);
    match part {
        Filter::Status => query.status = text,
        Filter::Handler => query.handler = value.and_then(|name| HandlerName::parse_traced(name).ok()),
        Filter::Placement => query.placement = text,
        Filter::Edge => query.edge = text,
        Filter::Name | Filter::Node => {
            let mut parsed = ParsedQuery::parse(query.q.as_deref());
            match part {
                Filter::Name => parsed.name = text,
                _ => parsed.node = text,
            }
            query.q = parsed.to_query();
        }
        Filter::Duration => {
            (query.min_ms, query.max_ms) = (None, None);
            (query.min_us, query.max_us) = (None, None);
        }
        Filter::Period => (query.from, query.to) = (None, None),
    }
    query
}

/// Returns the active filters with readable values.
pub fn chips(query: &TraceQuery, here: TimeContext) -> Vec<(Filter, String)> {
    FILTERS
        .into_iter()
        .filter_map(|part| {
            let text = match part {
                Filter::Duration => between(
                    min_duration_ns(query),
                    max_duration_ns(query),
                    ("at least", "at most"),
                    format::duration,
                ),
                Filter::Period => between(query.from, query.to, ("from", "before"), |ms| {
                    format::moment(ms, here.now_ms, here.offset_min)
                }),
                Filter::Status => value(query, part).map(|status| {
                    if status == "error" { "with a failed span".to_owned() } else { status }
                }),
                _ => value(query, part),
            };
            Some((part, text?))
        })
        .collect()
}

fn between(
    from: Option<u64>,
    to: Option<u64>,
    (least, most): (&str, &str),
    describe: impl Fn(u64) -> String,
) -> Option<String> {
    match (from, to) {
        (None, None) => None,
        (Some(from), None) => Some(format!("{least} {}", describe(from))),
        (None, Some(to)) => Some(format!("{most} {}", describe(to))),
        (Some(from), Some(to)) => Some(format!("{} to {}", describe(from), describe(to))),
    }
}

/// Returns the minimum duration, in ns.
pub fn min_duration_ns(query: &TraceQuery) -> Option<u64> {
    let ms = query.min_ms.map(|ms| ms.saturating_mul(1_000_000));
    ms.max(query.min_us.map(|us| us.saturating_mul(1_000)))
}

/// Returns the maximum duration, in ns.
pub fn max_duration_ns(query: &TraceQuery) -> Option<u64> {
    let ms = query.max_ms.map(|ms| ms.saturating_mul(1_000_000));
    ms.into_iter()
        .chain(query.max_us.map(|us| us.saturating_mul(1_000)))
        .min()
}

/// Sorts the facet values as in the previous response, so that a value does not move while the user clicks it.
pub fn keep_order(before: &Facets, now: &mut Facets) {
    let pairs = [
        (&before.status, &mut now.status),
        (&before.placements, &mut now.placements),
        (&before.handlers, &mut now.handlers),
        (&before.names, &mut now.names),
        (&before.nodes, &mut now.nodes),
        (&before.edges, &mut now.edges),
    ];
    for (before, now) in pairs {
        let place = |value: &str| before.values.iter().position(|known| known.value == value);
        now.values
            .sort_by_key(|value| place(&value.value).unwrap_or(usize::MAX));
    }
}

/// Result of matching a trace by its summary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Match {
    No,
    Yes,
    /// Only the server can decide.
    Unknown,
}

/// Matches a trace against a query.
pub fn matches(query: &TraceQuery, trace: &TraceSummary) -> Match {
    let failed = trace.errors > 0;
    let begun = trace.start_unix_ns / 1_000_000;
    let is_within = query
        .handler
        .as_ref()
        .is_none_or(|name| trace.handlers.contains(name))
        && min_duration_ns(query).is_none_or(|ns| trace.duration_ns >= ns)
        && max_duration_ns(query).is_none_or(|ns| trace.duration_ns <= ns)
        && query.from.is_none_or(|ms| begun >= ms)
        && query.to.is_none_or(|ms| begun < ms)
        && query
            .placement
            .as_ref()
            .is_none_or(|placement| *placement == trace.placement)
        && match query.status.as_deref() {
            Some("ok") => !failed,
            Some("error") => failed,
            _ => true,
        };
    match (is_within, query.edge.is_some() || query.q.is_some()) {
        (false, _) => Match::No,
        (true, false) => Match::Yes,
        // The summary does not contain the edges and the spans.
        (true, true) => Match::Unknown,
    }
}
