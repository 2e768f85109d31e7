//! Conditions that a whole trace must meet if a query can match in it. Other traces need not be read.

use cleave_protocol::TraceId;

use crate::query::{Column, Condition, Field, Literal, Op, Query, SetOp};

/// Conditions that are checked in SQL, with the tables `traces` and `parts`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Prefilter {
    /// Handlers and edges that must be part of the trace.
    pub(crate) strings: Vec<String>,
    /// Minimum duration in ns.
    pub(crate) min_ns: u64,
    /// The trace must have a failed span.
    pub(crate) has_failed: bool,
    pub(crate) placement: Option<&'static str>,
    /// Lowest and highest id of the trace.
    pub(crate) trace_ids: Option<(TraceId, TraceId)>,
}

/// Derives the prefilter of a query.
pub(crate) fn build_prefilter(query: &Query) -> Prefilter {
    let mut prefilter = Prefilter::default();
    add_query(query, &mut prefilter);
    prefilter.strings.sort_unstable();
    prefilter.strings.dedup();
    prefilter
}

/// Returns true if the query needs the details of blocks.
pub(crate) fn reads_details(query: &Query) -> bool {
    fn asks(condition: &Condition) -> bool {
        match condition {
            Condition::All => false,
            Condition::Not(inner) => asks(inner),
            Condition::And(left, right) | Condition::Or(left, right) => asks(left) || asks(right),
            Condition::Compare(Field::Attribute(_), ..) => true,
            Condition::Compare(Field::Builtin(column), ..) => {
                matches!(
                    column,
                    Column::Log | Column::AnyAttribute | Column::Message | Column::Code
                )
            }
        }
    }
    query.conditions().into_iter().any(asks)
}

fn add_query(query: &Query, prefilter: &mut Prefilter) {
    match query {
        Query::Spans(condition) => add_condition(condition, prefilter),
        Query::Combined(left, SetOp::And | SetOp::Child | SetOp::Descendant, right) => {
            add_query(left, prefilter);
            add_query(right, prefilter);
        }
        Query::Combined(_, SetOp::Or, _) => {}
    }
}

fn add_condition(condition: &Condition, prefilter: &mut Prefilter) {
    match condition {
        Condition::And(left, right) => {
            add_condition(left, prefilter);
            add_condition(right, prefilter);
        }
        Condition::Compare(Field::Builtin(column), op, value) => match (column, op, value) {
            (Column::Handler | Column::Edge | Column::RootHandler, Op::Equal, Literal::Text(text)) => {
                prefilter.strings.push(text.clone());
            }
            (
                Column::Duration | Column::TraceDuration | Column::RootDuration,
                Op::More | Op::AtLeast | Op::Equal,
                Literal::Duration(ns),
            ) => prefilter.min_ns = prefilter.min_ns.max(*ns),
            (Column::Status | Column::RootStatus, Op::Equal, Literal::Keyword("error")) => {
                prefilter.has_failed = true
            }
            // Only a failed span has a code, so that even `!=` holds for no other.
            (Column::Code, _, Literal::Text(_) | Literal::Keyword(_)) => prefilter.has_failed = true,
            (Column::TraceErrors, Op::More, Literal::Int(0..))
            | (Column::TraceErrors, Op::AtLeast, Literal::Int(1..)) => {
                prefilter.has_failed = true;
            }
            (Column::TraceId, Op::Equal, Literal::Text(id)) => prefilter.trace_ids = ids_beginning_with(id),
            (Column::TraceId, Op::Like, Literal::Text(pattern)) => {
                prefilter.trace_ids = pattern.strip_suffix('*').and_then(ids_beginning_with);
            }
            (Column::Placement, Op::Equal, Literal::Keyword(word)) => prefilter.placement = Some(word),
            _ => {}
        },
        Condition::All | Condition::Not(_) | Condition::Or(..) | Condition::Compare(..) => {}
    }
}

/// Returns the lowest and the highest id with these first digits, or `None` if the text is something else.
fn ids_beginning_with(digits: &str) -> Option<(TraceId, TraceId)> {
    let is_start = digits.len() <= 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let id = |digits: String| {
        u128::from_str_radix(&digits, 16)
            .ok()
            .filter(|_| is_start)
            .map(TraceId)
    };
    id(format!("{digits:0<32}")).zip(id(format!("{digits:f<32}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An edge of the ingress is in every trace, and a search that reads them all ends before it finds older errors.
    #[test]
    fn search_for_an_error_code_reads_only_failed_traces() {
        for text in ["outcome = failed && code != cancelled", "code = deadline"] {
            assert!(build_prefilter(&Query::parse(text).unwrap()).has_failed, "{text}");
        }
    }

    #[test]
    fn prefilter_has_only_necessary_conditions() {
        let of = |text: &str| build_prefilter(&Query::parse(text).unwrap());
        let all = of(
            "{ handler = cart && duration > 5ms } >> { status = error && edge = \"a -> b:c\" && placement = apart }",
        );
        assert_eq!(
            all,
            Prefilter {
                strings: vec!["a -> b:c".into(), "cart".into()],
                min_ns: 5_000_000,
                has_failed: true,
                placement: Some("apart"),
                trace_ids: None,
            }
        );
        for text in [
            "handler = a || handler = b",
            "!(handler = a)",
            "handler != a",
            "duration < 5ms",
            "status = ok",
            "code = nil",
            "!(code = cancelled)",
            "{ handler = a } || { }",
        ] {
            assert_eq!(of(text), Prefilter::default(), "{text}");
        }
    }
}
