//! Tests with a strict parser for OpenMetrics.

use std::collections::{BTreeMap, BTreeSet};

use super::openmetrics::{MetricKind, MetricsWriter};
use crate::test_harness::{Harness, request};

/// Families with their types, and samples by name and labels.
#[derive(Debug, Default)]
struct ParsedMetrics {
    kinds: BTreeMap<String, String>,
    samples: BTreeMap<String, f64>,
    /// Trace ids of the exemplars.
    exemplars: Vec<String>,
}

/// Parses OpenMetrics 1.0 and panics on every violation.
fn parse_openmetrics(text: &str) -> ParsedMetrics {
    let mut metrics = ParsedMetrics::default();
    let mut family = String::new();
    let mut seen = BTreeSet::new();
    let mut has_samples = false;
    let body = text.strip_suffix("# EOF\n").expect("it ends with `# EOF`");
    for line in body.lines() {
        assert!(!line.is_empty() && line.trim() == line, "{line:?}");
        if let Some(meta) = line.strip_prefix("# ") {
            let mut words = meta.splitn(3, ' ');
            let kind = words.next().unwrap();
            let name = words.next().unwrap();
            let rest = words.next().unwrap();
            if name != family {
                assert!(!metrics.kinds.contains_key(name), "{name} is duplicated");
                (family, has_samples) = (name.to_owned(), false);
                seen.clear();
            }
            assert!(!has_samples && seen.insert(kind.to_owned()), "{line}");
            match kind {
                "TYPE" => _ = metrics.kinds.insert(name.to_owned(), rest.to_owned()),
                "UNIT" => assert!(name.ends_with(&format!("_{rest}")), "{line}"),
                "HELP" => assert!(!rest.contains('"') || rest.contains("\\\""), "{line}"),
                other => panic!("{other}"),
            }
            continue;
        }
        has_samples = true;
        let (sample, exemplar) = match line.split_once(" # ") {
            Some((sample, exemplar)) => (sample, Some(exemplar)),
            None => (line, None),
        };
        if let Some(exemplar) = exemplar {
            assert!(sample.contains("_bucket{"), "{line}");
            metrics.exemplars.push(check_exemplar(sample, exemplar));
        }
        let (name, value) = sample.rsplit_once(' ').unwrap();
        let (bare, labels) = name.split_once('{').map_or((name, ""), |(bare, labels)| {
            (bare, labels.strip_suffix('}').expect("labels end"))
        });
        let suffix = bare
            .strip_prefix(&family)
            .unwrap_or_else(|| panic!("{bare} is not of {family}"));
        let allowed: &[&str] = match metrics.kinds[&family].as_str() {
            "counter" => &["_total"],
            "gauge" => &[""],
            "histogram" => &["_bucket", "_count", "_sum"],
            "info" => &["_info"],
            other => panic!("{other}"),
        };
        assert!(allowed.contains(&suffix), "{line}");
        check_labels(labels);
        let value: f64 = value.parse().unwrap_or_else(|_| panic!("{line}"));
        assert!(value.is_finite() && (value >= 0.0), "{line}");
        assert!(
            metrics.samples.insert(name.to_owned(), value).is_none(),
            "{line} is duplicated"
        );
    }
    metrics
}

/// Checks that an exemplar is within its bucket, and returns its trace id.
fn check_exemplar(sample: &str, exemplar: &str) -> String {
    let (labels, values) = exemplar.strip_prefix('{').unwrap().split_once("} ").unwrap();
    check_labels(labels);
    assert!(labels.len() <= 128);
    let (latency, at) = values.split_once(' ').unwrap();
    let (latency, at): (f64, f64) = (latency.parse().unwrap(), at.parse().unwrap());
    let (_, bound) = sample.split_once("le=\"").unwrap();
    let bound = bound.split('"').next().unwrap().replace("+Inf", "inf");
    assert!(
        latency <= bound.parse().unwrap() && at > 1e9,
        "{sample} {exemplar}"
    );
    let id = labels.strip_prefix("trace_id=\"").unwrap();
    id.trim_end_matches('"').to_owned()
}

fn check_labels(labels: &str) {
    let mut rest = labels;
    let mut names = BTreeSet::new();
    while !rest.is_empty() {
        let (name, value) = rest.split_once("=\"").expect("a label has a quoted value");
        assert!(
            name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_'),
            "{name}"
        );
        assert!(names.insert(name.to_owned()), "{name} twice");
        let mut end = None;
        let mut chars = value.char_indices();
        while let Some((at, c)) = chars.next() {
            match c {
                '\\' => assert!(matches!(chars.next(), Some((_, '\\' | '"' | 'n')))),
                '"' => {
                    end = Some(at);
                    break;
                }
                _ => {}
            }
        }
        let after = &value[end.expect("the value ends") + 1..];
        rest = after.strip_prefix(',').unwrap_or(after);
        assert!(!after.starts_with(',') || !rest.is_empty(), "a comma at the end");
    }
}

#[tokio::test]
async fn metrics_count_calls_and_parse_strictly() {
    let harness = Harness::open().await;
    for path in ["/cart", "/fail/4"] {
        harness
            .send(request("GET", &format!("{}{path}", harness.ingress), &[], ""))
            .await;
    }
    harness.context.traces.flush().await.unwrap();
    let response = harness.get("/metrics").await;
    assert_eq!(response.status.as_u16(), 200);
    let media_type = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    assert_eq!(response.headers["content-type"], media_type);
    let metrics = parse_openmetrics(response.text());
    let edge = "caller=\"ingress\",callee=\"till\",interface=\"cleave:http/exchange@0.1.0\"";
    let sample = |name: String| {
        let found = metrics.samples.get(&name);
        *found.unwrap_or_else(|| panic!("{name} in {}", response.text()))
    };
    assert_eq!(
        sample(format!("cleave_edge_calls_total{{{edge},outcome=\"ok\"}}")),
        1.0
    );
    assert_eq!(
        sample(format!("cleave_edge_calls_total{{{edge},outcome=\"failed\"}}")),
        1.0
    );
    let mut before = 0.0;
    for (_, bound) in super::BUCKET_BOUNDS_NS {
        let count = sample(format!(
            "cleave_edge_latency_seconds_bucket{{{edge},le=\"{bound}\"}}"
        ));
        assert!(count >= before, "{bound}");
        before = count;
    }
    assert_eq!(
        sample(format!(
            "cleave_edge_latency_seconds_bucket{{{edge},le=\"+Inf\"}}"
        )),
        2.0
    );
    assert_eq!(
        sample(format!("cleave_edge_latency_seconds_count{{{edge}}}")),
        2.0
    );
    assert!(sample(format!("cleave_edge_latency_seconds_sum{{{edge}}}")) > 0.0);
    // Failed calls are always stored.
    let traces = metrics.exemplars.iter().map(|id| id.parse().unwrap());
    let traces: Vec<cleave_protocol::TraceId> = traces.collect();
    assert!(!traces.is_empty());
    for id in traces {
        assert!(harness.context.traces.get(id).await.unwrap().is_some(), "{id}");
    }
    assert_eq!(sample("cleave_node_up{node=\"home\"}".to_owned()), 1.0);
    let rejected = "cleave_node_rejections_total{node=\"home\",reason=\"unauthorized\"}";
    assert_eq!(sample(rejected.to_owned()), 3.0);
}

#[tokio::test]
async fn metrics_of_queues_parse_strictly() {
    let harness = Harness::open().await;
    let path = "/api/v1/queues/cart.till/messages";
    let sent = harness.json("POST", path, "{\"text\": \"Hello\"}").await;
    assert_eq!(sent.status.as_u16(), 200, "{}", sent.text());
    let response = harness.get("/metrics").await;
    let metrics = parse_openmetrics(response.text());
    let listed = harness.context.queues.list().await.unwrap();
    let address = &listed[0].engine.as_ref().unwrap().address;
    let is_up = format!("cleave_queue_engine_up{{engine=\"sqlite\",address=\"{address}\"}}");
    for (name, value) in [
        (is_up.as_str(), 1.0),
        ("cleave_queue_messages{queue=\"cart.till\",state=\"ready\"}", 1.0),
        ("cleave_queue_outbox_messages", 0.0),
        ("cleave_queue_dead_letters_total{queue=\"cart.till\"}", 0.0),
        ("cleave_queue_late_answers_total{queue=\"cart.till\"}", 0.0),
        (
            "cleave_queue_wait_seconds_bucket{queue=\"cart.till\",le=\"3600.0\"}",
            0.0,
        ),
        ("cleave_queue_wait_seconds_count{queue=\"cart.till\"}", 0.0),
    ] {
        assert_eq!(
            metrics.samples.get(name),
            Some(&value),
            "{name} in {}",
            response.text()
        );
    }
}

#[tokio::test]
async fn format_follows_the_accept_header() {
    let harness = Harness::open().await;
    let failing = format!("{}/fail/4", harness.ingress);
    harness.send(request("GET", &failing, &[], "")).await;
    harness.context.traces.flush().await.unwrap();
    let address = format!("{}/metrics", harness.ui);
    let get = async |accept: &str| {
        harness
            .send(request("GET", &address, &[("accept", accept)], ""))
            .await
    };
    for accept in [
        "*/*",
        "application/openmetrics-text;version=1.0.0;q=0.5,text/plain;version=0.0.4;q=0.3,*/*;q=0.2",
        "text/plain;q=0",
    ] {
        parse_openmetrics(get(accept).await.text());
    }
    for accept in [
        "text/plain;version=0.0.4",
        "application/openmetrics-text; Q=0.1, Text/Plain",
    ] {
        let response = get(accept).await;
        assert_eq!(
            response.headers["content-type"],
            "text/plain; version=0.0.4; charset=utf-8"
        );
        let text = response.text();
        for part in [
            "# TYPE cleave_build_info gauge\n",
            "# TYPE cleave_edge_calls_total counter\n",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        for part in ["# EOF", "# UNIT", "trace_id"] {
            assert!(!text.contains(part), "{part} in {text}");
        }
    }
}

#[test]
fn escapes_labels() {
    let mut text = MetricsWriter::default();
    text.family("x", MetricKind::Gauge, "Two\nlines.");
    text.sample(&[("of", "a\"b\\c\nd")], 1.5);
    let text = text.finish();
    assert_eq!(
        text,
        "# TYPE x gauge\n# HELP x Two\\nlines.\nx{of=\"a\\\"b\\\\c\\nd\"} 1.5\n# EOF\n"
    );
    parse_openmetrics(&text);
}
