//! Tests of filters, chips and queries.

use super::*;
use cleave_protocol::api::facets::{Facet, FacetValue};

fn with_q(q: &str) -> TraceQuery {
    TraceQuery {
        q: Some(q.to_owned()),
        ..TraceQuery::default()
    }
}

#[test]
fn removes_filters_added_by_facets() {
    for typed in [
        "",
        "duration > 5ms && status = error",
        "{ status = error } && { cold = true }",
        "{ name = \"a && b || c\" } >> { status = error }",
        "{ handler = a } || { handler = b }",
        "{ log =~ `{` }",
        "node = home",
    ] {
        let before = if typed.is_empty() { TraceQuery::default() } else { with_q(typed) };
        let named = with_filter(&before, Filter::Name, Some("GET /\"x\" \\ && }"));
        let both = with_filter(&named, Filter::Node, Some("home"));
        assert_eq!(
            value(&both, Filter::Name).as_deref(),
            Some("GET /\"x\" \\ && }"),
            "{both:?}"
        );
        assert_eq!(value(&both, Filter::Node).as_deref(), Some("home"), "{both:?}");
        let after = with_filter(&with_filter(&both, Filter::Name, None), Filter::Node, None);
        let bare = |query: &TraceQuery| ParsedQuery::parse(query.q.as_deref()).typed;
        let inner = bare(&after);
        let inner = inner.strip_prefix(['{', '(']).unwrap_or(&inner);
        let inner = inner.strip_suffix(['}', ')']).unwrap_or(inner).trim();
        assert!(
            bare(&after) == bare(&before) || inner == bare(&before),
            "{typed}: {after:?}"
        );
    }
}

#[test]
fn keeps_typed_query() {
    let parsed = ParsedQuery::parse(Some("{ root.name = \"GET /\" } || { cold = true }"));
    assert_eq!(
        (parsed.name, parsed.typed.as_str()),
        (None, "{ root.name = \"GET /\" } || { cold = true }")
    );
    let parsed = ParsedQuery::parse(Some("{ root.name =~ \"GET\" } && { node = \"cart\" }"));
    assert_eq!(
        (parsed.typed.as_str(), parsed.node.as_deref()),
        ("{ root.name =~ \"GET\" }", Some("cart"))
    );
    assert_eq!(ParsedQuery::parse(None).to_query(), None);
    let joined = ParsedQuery {
        typed: "{ a = 1 } || { b = 2 }".into(),
        node: Some("x".into()),
        name: None,
    };
    assert_eq!(
        joined.to_query().unwrap(),
        "({ a = 1 } || { b = 2 }) && { node = \"x\" }"
    );
}

#[test]
fn chips_show_and_remove_every_filter() {
    let mut query = with_q("{ node = \"cart\" }");
    query.status = Some("error".into());
    query.handler = HandlerName::parse("cart").ok();
    query.edge = Some("a -> b:c".into());
    query.placement = Some("apart".into());
    query.min_ms = Some(5);
    query.max_us = Some(9_500);
    query.from = Some(1_790_000_000_000);
    let here = TimeContext {
        now_ms: 1_790_000_100_000,
        offset_min: 0,
    };
    let chips = chips(&query, here);
    let labels: Vec<String> = chips
        .iter()
        .map(|(part, text)| format!("{} {text}", part.label()))
        .collect();
    assert_eq!(
        labels,
        [
            "status with a failed span",
            "handler cart",
            "placement apart",
            "node cart",
            "edge a -> b:c",
            "duration 5.00 ms to 9.50 ms",
            "started from 14:13:20"
        ]
    );
    let bare = chips
        .iter()
        .fold(query, |query, (part, _)| with_filter(&query, *part, None));
    assert_eq!(bare, TraceQuery::default());
}

#[test]
fn facet_values_keep_their_order() {
    let facets = |values: &[(&str, u32)]| {
        let values = values.iter().map(|(value, count)| FacetValue {
            value: (*value).to_owned(),
            count: *count,
        });
        Facets {
            handlers: Facet {
                values: values.collect(),
                left_out: 0,
            },
            ..Facets::default()
        }
    };
    let before = facets(&[("a", 9), ("b", 5), ("c", 1)]);
    let mut now = facets(&[("new", 20), ("b", 11), ("a", 10), ("newer", 2)]);
    keep_order(&before, &mut now);
    let order: Vec<&str> = now
        .handlers
        .values
        .iter()
        .map(|value| value.value.as_str())
        .collect();
    assert_eq!(order, ["a", "b", "new", "newer"]);
}

#[test]
fn matches_like_the_server() {
    let trace: TraceSummary = serde_json::from_value(serde_json::json!({
        "trace_id": "0af7651916cd43dd8448eb211c80319c", "name": "GET /", "handler": "ingress",
        "start_unix_ns": 1_790_000_000_500_000_000_u64, "duration_ns": 9_500_000, "spans": 2, "errors": 1,
        "nodes": 1, "handlers": ["cart"], "placement": "apart"
    }))
    .unwrap();
    let check = |query: TraceQuery| matches(&query, &trace);
    let all = TraceQuery::default;
    assert_eq!(check(all()), Match::Yes);
    assert_eq!(check(with_q("{ }")), Match::Unknown);
    let exact = TraceQuery {
        min_us: Some(9_500),
        max_us: Some(9_500),
        from: Some(1_790_000_000_500),
        ..all()
    };
    assert_eq!(check(exact), Match::Yes);
    for query in [
        TraceQuery {
            status: Some("ok".into()),
            ..all()
        },
        TraceQuery {
            min_ms: Some(10),
            ..all()
        },
        TraceQuery {
            max_us: Some(9_499),
            ..all()
        },
        TraceQuery {
            to: Some(1_790_000_000_500),
            ..all()
        },
        TraceQuery {
            placement: Some("together".into()),
            ..with_q("{ }")
        },
        TraceQuery {
            handler: HandlerName::parse("ad").ok(),
            ..all()
        },
    ] {
        assert_eq!(check(query.clone()), Match::No, "{query:?}");
    }
}
