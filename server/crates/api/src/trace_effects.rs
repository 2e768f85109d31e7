//! Reads from the trace of a request whether sending it again can change anything. Pure.
//!
//! A span counts as an effect unless it is known to have none, so a new host capability is safe without a change here.

use std::collections::{BTreeSet, HashSet};

use cleave_protocol::api::load_requests::Effects;
use cleave_protocol::builtin::{settings, state};
use cleave_protocol::external::{DB_QUERY_TEXT, DB_SYSTEM_NAME};
use cleave_protocol::{HandlerName, Span, SpanKind, Transport};
use cleave_sql_text::{System, only_reads};

/// The functions of the host's services that only read, by their interfaces.
const READING: [(&str, &[&str]); 2] = [
    (state::INTERFACE, &["get", "exists", "list-keys"]),
    (
        "cleave:state/blobs",
        &["get-container", "list-objects", "get-object", "read"],
    ),
];

/// Judges the spans of a trace. Files have no spans, so a handler in `with_data_folder` may always have written one.
pub(crate) fn of_spans(spans: &[Span], with_data_folder: &BTreeSet<HandlerName>) -> Effects {
    let may_write = |span: &Span| with_data_folder.contains(&span.handler) || has_effect(span);
    if spans.iter().any(may_write) {
        Effects::Possible
    } else if is_complete(spans) {
        Effects::None
    } else {
        Effects::Unknown
    }
}

fn has_effect(span: &Span) -> bool {
    match span.kind {
        SpanKind::Internal | SpanKind::Server => false,
        SpanKind::Producer | SpanKind::Consumer => true,
        SpanKind::Client => match &span.peer {
            Some(peer) if peer.as_database().is_some() => !is_reading_statement(span),
            Some(peer) if *peer == HandlerName::state() => !is_reading_function(&span.name),
            _ => !calls_handler(span),
        },
    }
}

/// Returns true for a call whose callee has spans in the same trace.
fn calls_handler(span: &Span) -> bool {
    let is_service = |peer: &HandlerName| *peer == HandlerName::state() || *peer == HandlerName::queue();
    span.kind == SpanKind::Client
        && !matches!(
            span.transport,
            None | Some(Transport::Queue | Transport::External)
        )
        && span.peer.as_ref().is_some_and(|peer| !is_service(peer))
}

fn is_reading_statement(span: &Span) -> bool {
    let is_sqlite = span
        .text_attribute(DB_SYSTEM_NAME)
        .is_some_and(|name| **name == *System::Sqlite.as_str());
    let system = if is_sqlite { System::Sqlite } else { System::Postgres };

    // A span has only the beginning of a long statement.
    span.text_attribute(DB_QUERY_TEXT)
        .is_some_and(|text| !text.ends_with('…') && only_reads(text, system))
}

/// `name` is `INTERFACE.FUNCTION`.
fn is_reading_function(name: &str) -> bool {
    let Some((called, function)) = name.rsplit_once('.') else {
        return false;
    };

    let is_called = |interface: &str| interface.split('@').next() == called.split('@').next();
    is_called(settings::INTERFACE)
        || READING
            .iter()
            .any(|(interface, functions)| is_called(interface) && functions.contains(&function))
}

/// Returns true if the request has ended, and each callee has reported. A node sends a span after those within it.
fn is_complete(spans: &[Span]) -> bool {
    let ids: HashSet<_> = spans.iter().map(|span| span.span_id).collect();
    let answers = spans.iter().filter(|span| span.kind == SpanKind::Server);
    let answered: HashSet<_> = answers.filter_map(|span| span.parent_id).collect();

    // The parent of a request can be a span of its client.
    let is_first = |span: &Span| span.is_request() || span.parent_id.is_none();
    let has_parent = |span: &Span| span.parent_id.is_some_and(|parent| ids.contains(&parent));

    spans.iter().any(is_first)
        && spans.iter().all(|span| {
            !span.is_unsampled()
                && (is_first(span) || has_parent(span))
                && (!calls_handler(span) || answered.contains(&span.span_id))
        })
}

#[cfg(test)]
mod tests {
    use cleave_protocol::span::Value;
    use cleave_protocol::{NodeName, SpanId, SpanStatus, TraceId};

    use super::*;

    /// Returns the span with a number, below the one before it.
    fn span(number: u64, kind: SpanKind, handler: &str) -> Span {
        Span {
            trace_id: TraceId(1),
            span_id: SpanId(number),
            parent_id: (number > 1).then(|| SpanId(number - 1)),
            kind,
            handler: handler.parse().unwrap(),
            node: NodeName::home(),
            name: "GET /".into(),
            start_unix_ns: 0,
            duration_ns: 0,
            status: SpanStatus::Ok,
            peer: None,
            transport: None,
            cold: None,
            stages: None,
            link: None,
            attributes: Vec::new(),
            logs: Vec::new(),
        }
    }

    fn call(peer: HandlerName, transport: Transport, name: &str) -> Span {
        Span {
            peer: Some(peer),
            transport: Some(transport),
            name: name.into(),
            ..span(2, SpanKind::Client, "shop")
        }
    }

    fn statement(text: &str) -> Span {
        let database = HandlerName::database(&"orders".parse().unwrap());
        Span {
            attributes: vec![(DB_QUERY_TEXT.into(), Value::Text(text.into()))],
            ..call(database, Transport::External, "SQL")
        }
    }

    fn judge(inner: &[Span]) -> Effects {
        let spans = [&[span(1, SpanKind::Server, "shop")], inner].concat();
        of_spans(&spans, &["notes".parse().unwrap()].into())
    }

    #[test]
    fn only_spans_that_are_known_to_read_have_no_effect() {
        let of_host = |name| call(HandlerName::state(), Transport::Direct, name);
        for reading in [
            of_host("cleave:state/store@0.1.0.get"),
            of_host("cleave:state/blobs@0.1.0.read"),
            statement("SELECT a FROM t"),
        ] {
            assert_eq!(
                judge(std::slice::from_ref(&reading)),
                Effects::None,
                "{reading:?}"
            );
        }

        for other in [
            of_host("cleave:state/store@0.1.0.increment"),
            of_host("cleave:state/blobs@0.1.0.write"),
            of_host("cleave:state/future@0.1.0.get"),
            of_host("cleave:websocket/connections@0.1.0.send"),
            statement("DELETE FROM t"),
            statement("SELECT a, …"),
            call(
                HandlerName::queue(),
                Transport::Direct,
                "cleave:queue/queue@0.1.0.send",
            ),
            call("mail".parse().unwrap(), Transport::Queue, "shop:mail/mail.send"),
            call(HandlerName::tcp("cache:6379"), Transport::External, "exchange"),
            call(
                HandlerName::service("stock").unwrap(),
                Transport::External,
                "Count",
            ),
            span(2, SpanKind::Client, "shop"),
            span(2, SpanKind::Server, "notes"),
        ] {
            assert_eq!(
                judge(std::slice::from_ref(&other)),
                Effects::Possible,
                "{other:?}"
            );
        }
    }

    #[test]
    fn trace_with_a_gap_says_nothing() {
        let asks = call(
            "prices".parse().unwrap(),
            Transport::Quic,
            "shop:prices/prices.get",
        );
        let answers = span(3, SpanKind::Server, "prices");

        assert_eq!(judge(&[asks.clone(), answers.clone()]), Effects::None);
        assert_eq!(judge(&[asks]), Effects::Unknown);
        assert_eq!(judge(&[answers]), Effects::Unknown);
        assert_eq!(of_spans(&[], &BTreeSet::new()), Effects::Unknown);
    }
}
