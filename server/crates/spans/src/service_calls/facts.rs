//! `SpanFacts`: what the search for calls needs of a span, in a few bytes. It knows the current and the former attributes
//! of OpenTelemetry's conventions, and those of OpenTracing.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use cleave_call::telemetry::fields;
use cleave_protocol::external::{DB_NAMESPACE, DB_SYSTEM_NAME};
use cleave_protocol::{Span, SpanId, SpanKind, SpanStatus};

/// Maximum length of a name. Longer ones are truncated.
const NAME_BYTES_MAX: usize = 256;

const DATABASE_SYSTEMS: &[&str] = &[DB_SYSTEM_NAME, "db.system", "db.type"];
const DATABASE_NAMES: &[&str] = &[DB_NAMESPACE, "db.name", "db.instance"];
const DESTINATIONS: &[&str] = &[
    fields::MESSAGING_DESTINATION_NAME,
    "messaging.destination",
    "message_bus.destination",
];
const PEERS: &[&str] = &[fields::SERVICE_PEER_NAME, fields::PEER_SERVICE];
const ADDRESSES: &[&str] = &[
    fields::SERVER_ADDRESS,
    "net.peer.name",
    "peer.hostname",
    "http.host",
];
const URLS: &[&str] = &[fields::URL_FULL, "http.url"];
const HOSTS: &[&str] = &["resource.host.name", "resource.hostname"];

/// A text in [`Names`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Name(NonZeroU32);

/// Keeps each text once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    texts: Vec<Arc<str>>,
    names: HashMap<Arc<str>, Name>,
}

impl Names {
    /// Returns the name of a text, which is added if it is new.
    pub fn add(&mut self, text: &str) -> Name {
        let text = &text[..text.floor_char_boundary(NAME_BYTES_MAX)];
        self.find(text).unwrap_or_else(|| {
            let name = Name(NonZeroU32::MIN.saturating_add(self.texts.len() as u32));
            let text: Arc<str> = text.into();
            self.texts.push(Arc::clone(&text));
            self.names.insert(text, name);
            name
        })
    }

    /// Returns the name of a text that was added.
    pub fn find(&self, text: &str) -> Option<Name> {
        self.names.get(text).copied()
    }

    /// Returns the text of a name of this table.
    pub fn text(&self, name: Name) -> &str {
        &self.texts[name.0.get() as usize - 1]
    }

    /// Returns the number of texts.
    pub fn count(&self) -> usize {
        self.texts.len()
    }
}

/// What is at one end of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum PartyKind {
    /// A service or a handler, by its real name.
    Service,
    /// A database, by system and name: `postgresql/shop`, `redis`.
    Database,
    /// A queue or a topic, by system and name: `kafka/orders`.
    Broker,
    /// A callee without spans, by its host, or `unknown`.
    Address,
}

/// One end of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Party {
    pub kind: PartyKind,
    pub name: Name,
}

/// The position of a span in its trace, its times, and whom it calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SpanFacts {
    pub id: SpanId,
    /// The id of its parent, 0 for a root.
    pub parent_id: u64,
    pub start_unix_ns: u64,
    pub duration_ns: u64,
    pub service: Name,
    /// The other end, as far as the attributes of the span tell.
    pub target: Option<Party>,
    /// Differs between processes, if it is known.
    pub origin: Option<Name>,
    /// True if `origin` is one process, and not a whole host.
    pub is_origin_exact: bool,
    pub kind: SpanKind,
    pub is_failed: bool,
    /// True if Cleave did not record the span.
    pub is_external: bool,
}

/// Returns the service of a span as its sender named it.
pub fn service_name(span: &Span) -> &str {
    span.first_text(&[fields::SERVICE_NAME])
        .unwrap_or(span.handler.as_str())
}

impl SpanFacts {
    /// Reads a span.
    pub fn new(span: &Span, names: &mut Names) -> Self {
        let (origin, is_origin_exact) = origin(span, names);
        Self {
            id: span.span_id,
            parent_id: span.parent_id.map_or(0, |parent| parent.0),
            start_unix_ns: span.start_unix_ns,
            duration_ns: span.duration_ns,
            service: names.add(service_name(span)),
            target: target(span, names),
            origin,
            is_origin_exact,
            kind: span.kind,
            is_failed: matches!(span.status, SpanStatus::Failed { .. }),
            is_external: span.text_attribute(fields::SCOPE_NAME).is_some(),
        }
    }

    /// Returns its service as one end of a call.
    pub fn party(&self) -> Party {
        Party {
            kind: PartyKind::Service,
            name: self.service,
        }
    }

    /// Returns true if the span is the callee's side of a call from its parent. Its start may be from another clock.
    pub fn is_entered_from(&self, parent: &Self) -> bool {
        self.service != parent.service
            || (self.kind == SpanKind::Server && parent.kind == SpanKind::Client)
            || self.is_remote_from(parent) == Some(true)
    }

    pub(super) fn is_remote_from(&self, other: &Self) -> Option<bool> {
        let differs = self.origin? != other.origin?;
        (differs || self.is_origin_exact).then_some(differs)
    }

    /// Returns true if the span leaves its process. Tracers without kinds still mark their statements.
    pub(super) fn is_outgoing(&self) -> bool {
        match self.kind {
            SpanKind::Client | SpanKind::Producer => true,
            SpanKind::Internal => self.target.is_some(),
            SpanKind::Server | SpanKind::Consumer => false,
        }
    }

    /// Returns its database or broker.
    pub(super) fn store(&self) -> Option<Party> {
        self.target
            .filter(|target| matches!(target.kind, PartyKind::Database | PartyKind::Broker))
    }

    pub(super) fn broker(&self) -> Option<Party> {
        self.target.filter(|target| target.kind == PartyKind::Broker)
    }
}

fn target(span: &Span, names: &mut Names) -> Option<Party> {
    let text = |keys: &[&str]| span.first_text(keys);
    let mut party = |kind, parts: [Option<&str>; 2]| {
        let name = match parts {
            [Some(system), Some(name)] => names.add(&format!("{system}/{name}")),
            [one, other] => names.add(one.or(other)?),
        };
        Some(Party { kind, name })
    };
    if span.kind == SpanKind::Server {
        return None;
    }
    if let Some(system) = text(DATABASE_SYSTEMS) {
        return party(PartyKind::Database, [Some(system), text(DATABASE_NAMES)]);
    }
    let broker = [text(&[fields::MESSAGING_SYSTEM]), text(DESTINATIONS)];
    match span.kind {
        SpanKind::Producer | SpanKind::Consumer => party(PartyKind::Broker, broker),
        SpanKind::Client if broker[0].is_some() => party(PartyKind::Broker, broker),
        SpanKind::Client => {
            match text(PEERS).or_else(|| span.peer.as_ref().map(cleave_protocol::HandlerName::as_str)) {
                Some(peer) if !span.is_external_call() => party(PartyKind::Service, [Some(peer), None]),
                peer => {
                    let address = peer.or_else(|| text(ADDRESSES)).or_else(|| url_host(span));
                    party(PartyKind::Address, [address.or(Some("unknown")), None])
                }
            }
        }
        SpanKind::Server | SpanKind::Internal => None,
    }
}

/// Returns the host of the URL that a span calls, with its port, and without a user and a password.
pub fn url_host(span: &Span) -> Option<&str> {
    let authority = span
        .first_text(URLS)?
        .split_once("://")?
        .1
        .split(['/', '?', '#'])
        .next()?;
    authority.rsplit('@').next().filter(|host| !host.is_empty())
}

/// Returns where a span was recorded, and true if that is one process.
fn origin(span: &Span, names: &mut Names) -> (Option<Name>, bool) {
    if span.stages.is_some() {
        return (Some(names.add(span.node.as_str())), true);
    }
    let instance = span.first_text(&["resource.service.instance.id"]);
    let name = match (
        span.first_text(HOSTS),
        instance,
        span.int_attribute("resource.process.pid"),
    ) {
        (None, None, _) => return (None, false),
        (Some(host), None, None) => return (Some(names.add(host)), false),
        (host, instance, pid) => format!(
            "{} {} {}",
            host.unwrap_or(""),
            instance.unwrap_or(""),
            pid.unwrap_or(0)
        ),
    };
    (Some(names.add(&name)), true)
}
