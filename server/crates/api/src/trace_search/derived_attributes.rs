//! Conditions for attributes that exist only in exported spans and are columns in the store.
//!
//! For example, `rpc.method` is the name of a call and `service.peer.name` its peer. This is the inverse of
//! `otlp::outgoing`, so that every exported value can be searched. Spans of other programs have such attributes
//! themselves, so both forms are searched.

use cleave_call::telemetry::{fields, http_method};
use cleave_protocol::api::placement::Mode;
use cleave_protocol::{HandlerName, Transport};
use cleave_spans::otlp::conventions::SYSTEM;
use cleave_spans::otlp::handler_name_for_service;
use cleave_traces::{Column, Condition, Field, Literal, Op};

use super::equals;

/// Returns the condition that an attribute has a value. Other tools send all values as text, so all types are compared.
pub(crate) fn attribute_equals(key: &str, value: &str) -> Condition {
    let text = |column| equals(column, value);
    match key {
        fields::SERVICE_NAME => return equals(Column::Handler, handler_name_for_service(value).as_str()),
        fields::NODE => return text(Column::Node),
        fields::EDGE => return text(Column::Edge),
        fields::PLACEMENT => {
            return column_is_one_of(
                Column::Placement,
                &Mode::ALL.map(Mode::as_str),
                Mode::name_of(value),
            );
        }
        fields::TRANSPORT => {
            return column_is_one_of(Column::Transport, &Transport::ALL.map(Transport::as_str), value);
        }
        fields::COLD => {
            let cold =
                |cold| Condition::Compare(Field::Builtin(Column::Cold), Op::Equal, Literal::Bool(cold));
            return value.parse().map_or_else(|_| match_nothing(), cold);
        }
        _ => {}
    }
    let is = |literal| Condition::Compare(Field::Attribute(key.to_owned()), Op::Equal, literal);
    let text = attribute_compares(key, Op::Equal, Literal::Text(value.to_owned()));
    let other = match value {
        "true" | "false" => Some(Literal::Bool(value == "true")),
        value => value.parse().map(Literal::Int).ok().or_else(|| {
            let number = value.parse().ok().filter(|number: &f64| number.is_finite());
            number.map(Literal::Float)
        }),
    };
    other.into_iter().fold(text, |text, other| text.or(is(other)))
}

/// Returns the condition for a comparison with a stored or derived attribute.
pub(crate) fn attribute_compares(key: &str, op: Op, value: Literal) -> Condition {
    let derived = match &value {
        Literal::Text(text) => derived_condition(key.strip_prefix(fields::RESOURCE).unwrap_or(key), op, text),
        _ => None,
    };
    let stored = Condition::Compare(Field::Attribute(key.to_owned()), op, value);
    derived.into_iter().fold(stored, Condition::or)
}

fn derived_condition(key: &str, op: Op, text: &str) -> Option<Condition> {
    let field = |column| Condition::Compare(Field::Builtin(column), op, Literal::Text(text.to_owned()));
    let constant = |word: &str, of: Condition| {
        if constant_matches(op, word, text) { of } else { match_nothing() }
    };
    let operation =
        || constant("send", span_kind_is("producer")).or(constant("process", span_kind_is("consumer")));
    let found = match key {
        fields::RPC_SYSTEM_NAME => constant(SYSTEM, is_rpc_span()),
        fields::RPC_METHOD => is_rpc_span().and(field(Column::Name)),
        fields::MESSAGING_SYSTEM => constant(SYSTEM, span_kind_is("producer").or(span_kind_is("consumer"))),
        fields::MESSAGING_OPERATION_TYPE | fields::MESSAGING_OPERATION_NAME => operation(),
        fields::URL_SCHEME => {
            let is_served = is_http_span().and(span_kind_is("server"));
            constant("http", is_served.and(lacks_attribute(fields::URL_SCHEME)))
        }
        fields::NAME => is_http_span().and(field(Column::Name)),
        fields::SERVICE_INSTANCE_ID => field(Column::Node),
        fields::SERVICE_PEER_NAME => field(Column::Peer),
        fields::RESULT => constant("err", column_is(Column::Status, "err")),
        fields::ERROR_TYPE => field(Column::Code).or(http_status_equals(op, text)),
        _ => return None,
    };
    Some(recorded_by_cleave().and(found))
}

/// Returns the condition that a request failed with this HTTP status, which is then the error type.
fn http_status_equals(op: Op, text: &str) -> Condition {
    let status = text
        .parse()
        .ok()
        .filter(|status: &i64| *status >= 400 && op == Op::Equal);
    status.map_or_else(match_nothing, |status| {
        let key = Field::Attribute(fields::HTTP_RESPONSE_STATUS_CODE.to_owned());
        let failed = column_is(Column::Status, "error");
        failed.and(Condition::Compare(key, op, Literal::Int(status)))
    })
}

/// Returns the condition for the exported name of a span or of a trace's root. The exported name of an HTTP request is
/// its method, with its route if that is known.
pub(crate) fn name_compares(column: Column, op: Op, text: &str) -> Condition {
    let name = |op, text: String| Condition::Compare(Field::Builtin(column), op, Literal::Text(text));
    let plain = name(op, text.to_owned());
    let (text, route) = text
        .split_once(" /")
        .map_or((text, None), |(method, rest)| (method, Some(format!("/{rest}"))));
    let is_method = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_uppercase());
    if !is_method || !matches!(op, Op::Equal | Op::Unequal) {
        return plain;
    }
    let is_other = text == http_method::OTHER_NAME;
    let request = match column {
        Column::RootName => {
            let ingress = equals(Column::RootHandler, HandlerName::ingress().as_str());
            if is_other {
                let request = name(Op::Like, format!("* {}", route.as_deref().unwrap_or("/*")));
                let unknown = http_method::known().map(|known| name(Op::Unlike, format!("{known} *")));
                unknown.fold(ingress.and(request), Condition::and)
            } else {
                ingress.and(name(
                    Op::Like,
                    format!("{text} {}", route.as_deref().unwrap_or("*")),
                ))
            }
        }
        _ => {
            let text = if is_other { http_method::OTHER } else { text };
            let method = Field::Attribute(fields::HTTP_REQUEST_METHOD.to_owned());
            let method = Condition::Compare(method, Op::Equal, Literal::Text(text.to_owned()));
            let route = route.map_or(Literal::Nil, Literal::Text);
            let route = Condition::Compare(Field::Attribute(fields::HTTP_ROUTE.to_owned()), Op::Equal, route);
            recorded_by_cleave()
                .and(is_client_or_server())
                .and(method)
                .and(route)
        }
    };
    match op {
        Op::Equal => plain.or(request),
        _ => plain.and(Condition::Not(Box::new(request))),
    }
}

/// Evaluates a comparison with an attribute whose value is constant.
fn constant_matches(op: Op, word: &str, text: &str) -> bool {
    match op {
        Op::Equal | Op::Like => word == text,
        Op::Unequal | Op::Unlike => word != text,
        _ => false,
    }
}

/// Returns a condition that no span matches.
fn match_nothing() -> Condition {
    Condition::Not(Box::new(Condition::All))
}

fn column_is(column: Column, word: &'static str) -> Condition {
    Condition::Compare(Field::Builtin(column), Op::Equal, Literal::Keyword(word))
}

/// Returns the condition that a column has a value, or one that matches nothing if the value is not in `words`.
fn column_is_one_of(column: Column, words: &[&'static str], value: &str) -> Condition {
    let known = words.iter().find(|word| **word == value);
    known.map_or_else(match_nothing, |word| column_is(column, word))
}

fn span_kind_is(word: &'static str) -> Condition {
    column_is(Column::Kind, word)
}

/// Returns the condition for Cleave's own spans, which are stored without a scope.
fn recorded_by_cleave() -> Condition {
    lacks_attribute(fields::SCOPE_NAME)
}

fn lacks_attribute(key: &str) -> Condition {
    Condition::Compare(Field::Attribute(key.to_owned()), Op::Equal, Literal::Nil)
}

/// Returns the condition for both sides of calls and HTTP requests.
fn is_client_or_server() -> Condition {
    span_kind_is("client").or(span_kind_is("server"))
}

fn is_rpc_span() -> Condition {
    let is_external = column_is(Column::Transport, Transport::External.as_str());
    is_client_or_server()
        .and(lacks_attribute(fields::HTTP_REQUEST_METHOD))
        .and(Condition::Not(Box::new(is_external)))
}

fn is_http_span() -> Condition {
    let has_method = Condition::Not(Box::new(lacks_attribute(fields::HTTP_REQUEST_METHOD)));
    is_client_or_server().and(has_method)
}
