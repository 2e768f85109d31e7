//! Makes queries find an edge in every spelling.
//!
//! The span of a call has its edge as `CALLER -> INTERFACE`, and its callee as `peer`. Spans of external services have no
//! edge, and often no peer.

use cleave_protocol::{EdgePattern, KnownEdge};

use super::{Column, Condition, Field, Literal, Op, Query, SetOp};
use crate::Error;
use crate::store::StringTable;

/// Maximum number of interfaces that one word stands for.
const INTERFACES_MAX: usize = 16;

/// Returns the query with edges as the store has them.
pub(super) fn resolve(query: Query, strings: &StringTable) -> Result<Query, Error> {
    if let Query::Combined(left, op, right) = query {
        return Ok(resolve(*left, strings)?.combine(op, resolve(*right, strings)?));
    }

    let external = external_calls(&query, strings);
    let calls = query.rewrite(&mut |condition| resolve_one(condition, strings))?;
    Ok(match external {
        Some(external) => calls.combine(SetOp::Or, external),
        None => calls,
    })
}

/// Returns the spans of the callee below those of the caller, if the query is just an edge of an external service.
fn external_calls(query: &Query, strings: &StringTable) -> Option<Query> {
    let Query::Spans(Condition::Compare(Field::Builtin(Column::Edge), Op::Equal, Literal::Text(text))) =
        query
    else {
        return None;
    };
    let edge = EdgePattern::parse_traced(text).ok()?;
    let is_external = strings.id(edge.caller.as_str()).is_some() && strings.edges_of(&edge.caller).is_empty();
    let callee = edge
        .callee()
        .filter(|callee| is_external && **callee != edge.caller && strings.id(callee.as_str()).is_some())?;

    let [above, below] =
        [&edge.caller, callee].map(|name| Query::Spans(equals(Column::Handler, name.as_str())));
    Some(above.combine(SetOp::Child, below))
}

fn resolve_one(condition: Condition, strings: &StringTable) -> Result<Condition, Error> {
    let Condition::Compare(Field::Builtin(Column::Edge), op, Literal::Text(text)) = &condition else {
        return Ok(condition);
    };
    let edge = match EdgePattern::parse_traced(text) {
        Ok(edge) => edge,
        Err(_) if matches!(op, Op::Like | Op::Unlike) => return Ok(condition),
        Err(error) => return Err(Error::QuerySyntax(format!("`{text}`: {error}"))),
    };
    let Some(calls) = calls(&edge, strings) else {
        return Ok(condition);
    };

    let not = |calls| Condition::Not(Box::new(calls));
    Ok(match op {
        Op::Equal => calls,
        Op::Like => condition.or(calls),
        Op::Unequal | Op::Unlike => condition.and(not(calls)),
        Op::Less | Op::AtMost | Op::More | Op::AtLeast => condition,
    })
}

/// Returns the condition for the calls along an edge, or `None` if no span has its callee.
fn calls(edge: &EdgePattern, strings: &StringTable) -> Option<Condition> {
    let to_callee = edge
        .callee()
        .map_or(Condition::All, |callee| equals(Column::Peer, callee.as_str()));
    if let Some(name) = edge.name() {
        return Some(equals(Column::Edge, &name.unversioned().to_string()).and(to_callee));
    }

    if strings.id(edge.callee()?.as_str()).is_some() {
        // The peer of a server span is its caller.
        let is_call = Condition::Compare(
            Field::Builtin(Column::Kind),
            Op::Equal,
            Literal::Keyword("client"),
        );
        return Some(
            equals(Column::Handler, edge.caller.as_str())
                .and(to_callee)
                .and(is_call),
        );
    }

    let stored = strings.edges_of(&edge.caller).into_iter();
    let known = Vec::from_iter(stored.map(|name| KnownEdge { name, callee: None }));
    let meant = edge.select(&known).into_iter().take(INTERFACES_MAX);
    meant
        .map(|edge| equals(Column::Edge, &edge.name.to_string()))
        .reduce(Condition::or)
}

/// Returns the condition that a column has this text.
pub(super) fn equals(column: Column, text: &str) -> Condition {
    Condition::Compare(Field::Builtin(column), Op::Equal, Literal::Text(text.to_owned()))
}
