//! Makes queries find external services by both their names and their slugs, such as `cart-service` for `Cart Service`.
//!
//! Saved queries can have the slug. Spans of earlier versions have it as their handler, and the name as an attribute.

use std::convert::Infallible;

use cleave_call::telemetry::fields;
use cleave_protocol::HandlerName;
use cleave_spans::otlp::service_slug;

use super::{Column, Condition, Field, Literal, Op, Query};
use crate::store::StringTable;

/// Maximum number of services that one slug stands for.
const SERVICES_MAX: usize = 16;

/// Returns the query with the names that the store has.
pub(super) fn resolve(query: Query, strings: &StringTable) -> Query {
    let Ok(query) = query.rewrite(&mut |condition| Ok::<_, Infallible>(resolve_one(condition, strings)));
    query
}

fn resolve_one(condition: Condition, strings: &StringTable) -> Condition {
    let Condition::Compare(
        Field::Builtin(column @ (Column::Handler | Column::RootHandler | Column::Peer)),
        op @ (Op::Equal | Op::Unequal),
        Literal::Text(name),
    ) = condition.clone()
    else {
        return condition;
    };
    let compare = |field, text: &str| Condition::Compare(field, op, Literal::Text(text.to_owned()));
    if HandlerName::parse(&name).is_err() && strings.id(&name).is_none() && op == Op::Equal {
        let slug = compare(Field::Builtin(column), &service_slug(&name));
        return match column {
            Column::Handler => slug.and(compare(Field::Attribute(fields::SERVICE_NAME.to_owned()), &name)),
            _ => slug,
        };
    }
    let join = if op == Op::Equal { Condition::or } else { Condition::and };
    let services = strings.with_slug(&name).into_iter().take(SERVICES_MAX);
    services.fold(condition, |all, service| {
        join(all, compare(Field::Builtin(column), &service))
    })
}
