//! Translates Grafana's TraceQL to the store's query language, which is similar.
//!
//! Differences: `=~` is a regular expression; only `|`, `.`, `.*`, `.+` and escaped characters are supported. Service
//! names become handler names, and some attributes are columns of the store. `| select(…)` and `with (…)` after a query are
//! accepted without effect.
//!
//! Unsupported parts, such as aggregates and metrics, are errors, so that no result is wrong.

use cleave_call::telemetry::fields;
use cleave_protocol::{InvalidInput, invalid};
use cleave_spans::otlp::conventions::LOG_EVENT;
use cleave_spans::otlp::handler_name_for_service;
use cleave_traces::{Column, Condition, Field, Literal, Op, Query};

use super::trace_search::{attribute_compares, name_compares};

/// Parses a TraceQL query.
pub(super) fn parse(text: &str) -> Result<Query, InvalidInput> {
    let query = Query::parse(strip_pipeline(text)?).map_err(|fault| fault.to_string())?;
    query.rewrite(&mut |condition| match condition {
        Condition::Compare(field, op @ (Op::Like | Op::Unlike), Literal::Text(pattern)) => {
            regex_condition(&field, op, &pattern)
        }
        Condition::Compare(field, op, value) => Ok(translate_comparison(&field, op, value)),
        other => Ok(other),
    })
}

/// Removes what can follow a query: any number of `| select(…)`, and `with (…)`.
fn strip_pipeline(text: &str) -> Result<&str, InvalidInput> {
    let mut positions = find_top_level(text);
    let Some(end) = positions.next() else {
        return Ok(text);
    };
    let (query, mut rest) = text.split_at(end);
    while let Some(stage) = rest.trim_start().strip_prefix('|') {
        rest = call_arguments(stage, "select").ok_or_else(|| {
            invalid!(
                "`{}` is not supported after a query; only `select(…)` is",
                stage.trim()
            )
        })?;
    }
    let rest = rest.trim();
    match call_arguments(rest, "with") {
        _ if rest.is_empty() => Ok(query),
        Some(left) if left.trim().is_empty() => Ok(query),
        _ => Err(invalid!("`{rest}` is not supported after a query")),
    }
}

/// Finds each single `|` and each `with` outside strings and braces.
fn find_top_level(text: &str) -> impl Iterator<Item = usize> {
    let mut quote = None;
    let mut is_escaped = false;
    let mut depth = 0u32;
    let mut before = ' ';
    text.char_indices().filter_map(move |(at, char)| {
        let last = std::mem::replace(&mut before, char);
        match quote {
            Some(open) => {
                let ends = char == open && !is_escaped;
                is_escaped = char == '\\' && open == '"' && !is_escaped;
                if ends {
                    quote = None;
                }
                return None;
            }
            None if matches!(char, '"' | '`') => quote = Some(char),
            None if char == '{' => depth += 1,
            None if char == '}' => depth = depth.saturating_sub(1),
            None => {}
        }
        let next = text[at..].chars().nth(1);
        let is_pipe = char == '|' && last != '|' && next != Some('|');
        let is_with = !last.is_alphanumeric() && text[at..].starts_with("with");
        (depth == 0 && (is_pipe || is_with)).then_some(at)
    })
}

/// Returns the text after `word(…)`.
fn call_arguments<'a>(text: &'a str, word: &str) -> Option<&'a str> {
    let inner = text
        .trim_start()
        .strip_prefix(word)?
        .trim_start()
        .strip_prefix('(')?;
    let (_, rest) = inner.split_once(')')?;
    Some(rest)
}

/// Translates a comparison to the names and values of the store.
fn translate_comparison(field: &Field, op: Op, value: Literal) -> Condition {
    match (field, value) {
        (Field::Builtin(column @ (Column::Name | Column::RootName)), Literal::Text(text)) => {
            name_compares(*column, op, &text)
        }
        (Field::Builtin(Column::Log), Literal::Text(text)) => event_name_condition(op, &text),
        // A pattern is matched with the stored names, so it is not translated.
        (Field::Builtin(Column::Handler | Column::RootHandler), Literal::Text(text))
            if !matches!(op, Op::Like | Op::Unlike) =>
        {
            let service = handler_name_for_service(&text).as_str().to_owned();
            Condition::Compare(field.clone(), op, Literal::Text(service))
        }
        (Field::Attribute(key), value) => attribute_compares(key, op, value),
        (field, value) => Condition::Compare(field.clone(), op, value),
    }
}

/// Returns the condition for `event:name`. The name of an event with attributes is stored as an attribute; that of
/// another event is the log line itself. Cleave's own log lines are events with one fixed name.
fn event_name_condition(op: Op, text: &str) -> Condition {
    let is = |field, op| Condition::Compare(field, op, Literal::Text(text.to_owned()));
    let event = Field::Attribute(fields::EVENT.to_owned());
    let line = is(Field::Builtin(Column::Log), op);
    if op != Op::Equal {
        return is(event, op).or(line);
    }
    let found = is(event, op).or(line);
    if text != LOG_EVENT {
        return found;
    }
    let nil = |field, op| Condition::Compare(field, op, Literal::Nil);
    let scope = Field::Attribute(fields::SCOPE_NAME.to_owned());
    found.or(nil(Field::Builtin(Column::Log), Op::Unequal).and(nil(scope, Op::Equal)))
}

/// Returns the condition that a text matches one of the alternatives of a regular expression, or none of them.
fn regex_condition(field: &Field, op: Op, pattern: &str) -> Result<Condition, InvalidInput> {
    let one = |pattern: LikePattern| {
        let op = match (op, pattern.is_plain) {
            (Op::Like, true) => Op::Equal,
            (_, true) => Op::Unequal,
            (op, false) => op,
        };
        translate_comparison(field, op, Literal::Text(pattern.text))
    };
    let patterns = regex_alternatives(pattern).ok_or_else(|| {
        invalid!(
            "`{pattern}`: only `|`, `.*`, `.+` and escaped characters are supported in regular expressions"
        )
    })?;
    let join: fn(Condition, Condition) -> Condition = match op {
        Op::Like => Condition::or,
        _ => Condition::and,
    };
    Ok(balanced_fold(patterns.into_iter().map(one).collect(), join))
}

/// Joins conditions as a balanced tree, because the depth of a query is limited.
fn balanced_fold(mut all: Vec<Condition>, join: fn(Condition, Condition) -> Condition) -> Condition {
    if all.len() > 1 {
        let right = all.split_off(all.len().div_ceil(2));
        return join(balanced_fold(all, join), balanced_fold(right, join));
    }
    all.pop().unwrap_or(Condition::All)
}

/// One alternative of a regular expression as a pattern of the store: `*` is any text, `?` any character.
struct LikePattern {
    text: String,
    is_plain: bool,
}

/// Splits a regular expression into its alternatives. Returns `None` if it has unsupported syntax.
fn regex_alternatives(expression: &str) -> Option<Vec<LikePattern>> {
    let mut all = Vec::new();
    let mut text = String::new();
    let mut is_plain = true;
    let mut has_literal_wildcard = false;
    let mut chars = expression.chars().peekable();
    loop {
        let char = chars.next();
        match char {
            None | Some('|') => {
                // A literal `*` or `?` would be a wildcard in a pattern.
                if has_literal_wildcard && !is_plain {
                    return None;
                }
                let text = std::mem::take(&mut text);
                all.push(LikePattern { text, is_plain });
                is_plain = true;
                has_literal_wildcard = false;
                if char.is_none() {
                    return Some(all);
                }
            }
            Some('.') if chars.next_if_eq(&'*').is_some() => {
                text.push('*');
                is_plain = false;
            }
            Some('.') if chars.next_if_eq(&'+').is_some() => {
                text.push_str("?*");
                is_plain = false;
            }
            Some('.') => {
                text.push('?');
                is_plain = false;
            }
            Some('\\') => {
                let char = chars.next().filter(char::is_ascii_punctuation)?;
                has_literal_wildcard |= matches!(char, '*' | '?');
                text.push(char);
            }
            Some('(' | ')' | '[' | ']' | '+' | '?' | '*' | '^' | '$' | '{' | '}') => return None,
            Some(char) => text.push(char),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn parses_grafana_queries() {
        for (text, expected) in [
            ("", "{ }"),
            ("{}", "{ }"),
            ("{ true }", "{ }"),
            (
                "{resource.service.name=\"Cart Service\"}",
                "{ handler = \"Cart Service\" }",
            ),
            (
                "{resource.service.name=`cart` && duration>5ms} | select(status, span.x)",
                "{ handler = \"cart\" && duration > 5ms }",
            ),
            (
                "{kind=server} || {kind=client} | select(span.a) | select(span.b) with (most_recent=true)",
                "{ kind = server } || { kind = client }",
            ),
            (
                "{name=\"a | b with c\"} with(most_recent=true)",
                "{ name = \"a | b with c\" }",
            ),
            // Two names selected from a list, escaped by Grafana.
            (
                r#"{name=~"read /a\\.b|shop:cart/cart\\.get"}"#,
                "{ name = \"read /a.b\" || name = \"shop:cart/cart.get\" }",
            ),
            (r#"{ name !~ "a\\*|b" }"#, "{ name != \"a*\" && name != \"b\" }"),
            ("{ name =~ \".+\" }", "{ name =~ \"?*\" }"),
            (
                "{ duration > 5ms && (status = unset || .http.response.status_code >= 500) }",
                "{ duration > 5ms && (status != error || attr.\"http.response.status_code\" >= 500) }",
            ),
            (
                "{ name =~ \"GET.*|shop:cart/cart.get\" }",
                "{ name =~ \"GET*\" || name =~ \"shop:cart/cart?get\" }",
            ),
            (
                "{ rootServiceName !~ \"cart|ad.*\" } >> { kind = server }",
                "{ root.handler != \"cart\" && root.handler !~ \"ad*\" } >> { kind = server }",
            ),
        ] {
            let query = parse(text).unwrap();
            assert_eq!(query.to_string(), expected, "{text}");
        }
    }

    #[test]
    fn rejects_unsupported_queries() {
        for bad in [
            "cart",
            "{",
            "{ name }",
            "{ name = }",
            "{ name = \"x }",
            "{} | rate()",
            "{} | select(x) | rate()",
            "{ name =~ \"a[bc]\" }",
            "{ name =~ \"a\\\\d\" }",
            "{ name =~ \".*\\\\*\" }",
            "{} with",
            "{} with (a=1) {}",
            "{ (name = \"x\" }",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parses_long_alternations() {
        let names: Vec<String> = (0..100).map(|at| format!("name-{at}")).collect();
        let query = parse(&format!("{{name=~\"{}\"}}", names.join("|"))).unwrap();
        assert!(Query::parse(&query.to_string()).is_ok());
    }

    #[test]
    fn maps_attributes_to_columns() {
        for (text, expected) in [
            ("{span.rpc.method=\"a:b/c.d\"}", "name = \"a:b/c.d\""),
            ("{resource.service.instance.id=\"home\"}", "node = \"home\""),
            ("{span.service.peer.name=\"cart\"}", "peer = \"cart\""),
            ("{span.error.type=\"deadline\"}", "code = \"deadline\""),
            ("{name=\"GET\"}", "attr.\"http.request.method\" = \"GET\""),
            (
                "{event:name=\"exception\"}",
                "attr.\"cleave.event\" = \"exception\"",
            ),
            (
                "{event.exception.type=\"KeyError\"}",
                "attr.\"cleave.event.exception.type\" = \"KeyError\"",
            ),
        ] {
            let query = parse(text).unwrap().to_string();
            assert!(query.contains(expected), "{text}: {query}");
            assert!(Query::parse(&query).is_ok(), "{query}");
        }
    }

    proptest! {
        #[test]
        fn never_panics_on_any_text(text in "[{}()&|=<>~!a-z.\"`é 0-9\\\\-]{0,60}") {
            let _ = parse(&text);
            let _ = parse(&format!("{{{text}"));
        }
    }
}
