//! `Field`: the fields that a query can use, with their names and value types.

use std::fmt;

use cleave_call::telemetry::fields::EVENT_ATTRIBUTE;

/// A field of a span or of its trace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Field {
    /// A field that every span or trace has.
    Builtin(Column),
    /// An attribute key.
    Attribute(String),
}

/// A built-in field of spans or traces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Column {
    Name,
    Handler,
    Node,
    Peer,
    Edge,
    Duration,
    Status,
    Outcome,
    Kind,
    Transport,
    Cold,
    Message,
    Code,
    Log,
    /// The value of any attribute, as a string.
    AnyAttribute,
    Placement,
    RootName,
    RootHandler,
    RootDuration,
    RootStatus,
    TraceId,
    TraceDuration,
    TraceSpans,
    TraceErrors,
}

/// Type of the values of a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    Text,
    Duration,
    Number,
    Bool,
    /// One of these keywords.
    Keywords(&'static [&'static str]),
    /// Any type, for attributes.
    Any,
}

pub(super) const STATUSES: [&str; 3] = ["ok", "err", "error"];
/// Names in the order of [`cleave_protocol::Outcome`].
pub(super) const OUTCOMES: [&str; cleave_protocol::Outcome::ALL.len()] = [
    "succeeded",
    "retried",
    "returned-error",
    "failed",
    "refused",
    "stopped",
    "dead",
];
/// Names in the order of [`cleave_protocol::SpanKind`].
pub const KINDS: [&str; 5] = ["internal", "server", "client", "producer", "consumer"];
const TRANSPORTS: &[&str] = &["direct", "quic", "queue", "codec", "uds", "tcp", "external"];
/// Placements in their stored form.
pub(crate) const PLACEMENTS: [&str; 3] = ["together", "apart", "groups"];

/// Names of each column. The first one is used for printing; the others are from TraceQL and OpenTelemetry.
const NAMES: [(Column, &[&str]); 24] = [
    (Column::Name, &["name", "span:name", "function"]),
    (Column::Handler, &["handler", "service.name", "service"]),
    (Column::Node, &["node"]),
    (Column::Peer, &["peer"]),
    (Column::Edge, &["edge", "cleave.edge"]),
    (Column::Duration, &["duration", "span:duration"]),
    (Column::Status, &["status", "span:status"]),
    (Column::Outcome, &["outcome"]),
    (Column::Kind, &["kind", "span:kind"]),
    (Column::Transport, &["transport"]),
    (Column::Cold, &["cold"]),
    (
        Column::Message,
        &["message", "statusMessage", "span:statusMessage"],
    ),
    (Column::Code, &["code"]),
    (Column::Log, &["log", "event:name"]),
    (Column::AnyAttribute, &["attribute"]),
    (Column::Placement, &["placement", "cleave.placement"]),
    (Column::RootName, &["root.name", "rootName", "trace:rootName"]),
    (
        Column::RootHandler,
        &["root.handler", "rootServiceName", "trace:rootService"],
    ),
    (Column::RootDuration, &["root.duration"]),
    (Column::RootStatus, &["root.status"]),
    (
        Column::TraceDuration,
        &["trace.duration", "traceDuration", "trace:duration"],
    ),
    (Column::TraceId, &["trace.id", "trace:id"]),
    (Column::TraceSpans, &["trace.spans"]),
    (Column::TraceErrors, &["trace.errors"]),
];

impl Field {
    /// Returns the field with this name. A name after a leading dot or `span.` is an attribute key. A name with
    /// `resource.` is a key as a whole, as the resource attributes of imported spans are stored.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        // Attributes of events are stored among those of the span, after the event.
        if let Some(key) = name.strip_prefix("event.").filter(|key| !key.is_empty()) {
            return Some(Self::Attribute(format!("{EVENT_ATTRIBUTE}{key}")));
        }
        let entry = NAMES.iter().find(|(_, names)| names.contains(&name));
        if let Some((column, _)) = entry {
            return Some(Self::Builtin(*column));
        }
        let key = [".", "span.", "attr."]
            .into_iter()
            .find_map(|scope| name.strip_prefix(scope))
            .or_else(|| name.starts_with("resource.").then_some(name))?;
        // Attributes that have a column of their own.
        match key {
            "" | "resource." => None,
            "service.name" | "resource.service.name" => Some(Self::Builtin(Column::Handler)),
            "cleave.node" | "resource.cleave.node" => Some(Self::Builtin(Column::Node)),
            "cleave.edge" => Some(Self::Builtin(Column::Edge)),
            "cleave.placement" => Some(Self::Builtin(Column::Placement)),
            "cleave.transport" => Some(Self::Builtin(Column::Transport)),
            "cleave.cold" => Some(Self::Builtin(Column::Cold)),
            _ => Some(Self::Attribute(key.to_owned())),
        }
    }

    pub(super) fn value_kind(&self) -> ValueKind {
        let Self::Builtin(column) = self else {
            return ValueKind::Any;
        };
        match column {
            Column::Duration | Column::RootDuration | Column::TraceDuration => ValueKind::Duration,
            Column::Status | Column::RootStatus => ValueKind::Keywords(&STATUSES),
            Column::Outcome => ValueKind::Keywords(&OUTCOMES),
            Column::Kind => ValueKind::Keywords(&KINDS),
            Column::Transport => ValueKind::Keywords(TRANSPORTS),
            Column::Placement => ValueKind::Keywords(&PLACEMENTS),
            Column::Cold => ValueKind::Bool,
            Column::TraceSpans | Column::TraceErrors => ValueKind::Number,
            Column::Name
            | Column::Handler
            | Column::Node
            | Column::Peer
            | Column::Edge
            | Column::Message
            | Column::Code
            | Column::Log
            | Column::AnyAttribute
            | Column::TraceId
            | Column::RootName
            | Column::RootHandler => ValueKind::Text,
        }
    }

    /// Returns a known name that is similar, for the error message.
    pub(super) fn nearest(name: &str) -> Option<&'static str> {
        let names = NAMES.iter().filter_map(|(_, names)| names.first().copied());
        cleave_protocol::suggest(name, names)
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Builtin(column) => {
                let names = NAMES.iter().find(|(known, _)| known == column);
                f.write_str(names.map_or("", |(_, names)| names[0]))
            }
            Self::Attribute(key) => {
                f.write_str("attr.")?;
                super::quoted(f, key)
            }
        }
    }
}
