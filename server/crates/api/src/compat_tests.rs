//! Tests of the APIs of Jaeger and Tempo, of trace files, and of the API for the trace page. The responses are
//! snapshots.
//!
//! Requests have the form in which Grafana's data sources and Jaeger's UI send them. Each test stores the trace a few
//! seconds in the past. Snapshots have 1700000000 in place of that second.

use cleave_common::clock::Clock;
use cleave_protocol::{TraceId, url};
use serde_json::Value;

use super::test_harness::{Harness, TestResponse, request};

const TRACE: &str = "5b8efff798038103d269b633813fc60c";

/// Starts a harness with a stored trace of an external service and of Cleave. Returns the second in which the trace
/// began.
async fn harness_with_traces() -> (Harness, String) {
    let harness = Harness::open().await;
    let second = (Clock::system().unix_ns() / 1_000_000_000 - 10).to_string();
    let file = include_str!("compat_tests/trace.json").replace("1700000000", &second);
    let response = harness.json("POST", "/api/v1/traces/import", &file).await;
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    assert_eq!(response.json()["refused"], 0);
    (harness, second)
}

/// Adds a request to the ingress and a span with values of every type to the stored trace.
async fn add_values(harness: &Harness, second: &str) {
    let file = include_str!("compat_tests/values.json").replace("1700000000", second);
    let response = harness.json("POST", "/api/v1/traces/import", &file).await;
    assert_eq!(response.json()["refused"], 0, "{}", response.text());
}

fn normalized_json(response: &TestResponse, second: &str) -> Value {
    assert_eq!(response.status.as_u16(), 200, "{}", response.text());
    let text = response.text().replace(second, "1700000000");
    let text = text.replace(env!("CARGO_PKG_VERSION"), "VERSION");
    serde_json::from_str(&text).unwrap()
}

#[tokio::test]
async fn serves_jaeger_v3_api() {
    let (harness, second) = harness_with_traces().await;
    let get =
        async |path: &str| normalized_json(&harness.get(&format!("/jaeger/api/v3/{path}")).await, &second);
    insta::assert_json_snapshot!("jaeger_services", get("services").await);
    insta::assert_json_snapshot!(
        "jaeger_operations",
        get("operations?service=web-shop&spanKind=server").await
    );
    insta::assert_json_snapshot!(
        "jaeger_trace",
        get(&format!("traces/{TRACE}?rawTraces=false")).await
    );
    let time = "query.startTimeMin=2020-01-01T00:00:00.000000000Z&query.startTimeMax=2100-01-01T00:00:00Z";
    let search = format!(
        "trace-summaries?query.serviceName=web-shop&query.operationName=GET%20%2Fcart&{time}&query.searchDepth=20\
         &query.attributes=%7B%22http.response.status_code%22%3A%22500%22%7D&query.durationMin=1ms"
    );
    insta::assert_json_snapshot!("jaeger_summaries", get(&search).await);
    let found = get(&search.replace("trace-summaries", "traces")).await;
    assert_eq!(found, get(&format!("traces/{TRACE}")).await);
    let none = harness
        .get("/jaeger/api/v3/traces?query.service_name=nobody")
        .await;
    assert_eq!(none.status.as_u16(), 404);
    assert_eq!(none.json()["error"]["message"], "No traces found");
    let edge = serde_json::json!({ "parent": "Web Shop", "child": "cart", "callCount": "1", "source": "stored-traces" });
    assert_eq!(
        get("dependencies").await["dependencies"],
        serde_json::json!([edge])
    );
    for bad in [
        "traces?query.startTimeMin=now",
        "traces?query.attributes=x",
        "traces/zz",
        "operations",
    ] {
        let response = harness.get(&format!("/jaeger/api/v3/{bad}")).await;
        assert_eq!(response.status.as_u16(), 400, "{bad}");
        assert_eq!(response.json()["error"]["httpCode"], 400);
    }
}

#[tokio::test]
async fn serves_grafana_jaeger_source() {
    let (harness, second) = harness_with_traces().await;
    let get = async |path: &str| normalized_json(&harness.get(&format!("/jaeger/api/{path}")).await, &second);
    insta::assert_json_snapshot!("jaeger_v1_services", get("services").await);
    insta::assert_json_snapshot!(
        "jaeger_v1_operations",
        get("services/Web%20Shop/operations").await
    );
    insta::assert_json_snapshot!(
        "jaeger_v1_trace",
        get(&format!("traces/{TRACE}?start=1&end=2")).await
    );
    let search = "traces?service=web-shop&tags=%7B%22error%22%3A%22true%22%7D&minDuration=1ms&limit=5";
    assert_eq!(
        get(search).await["data"],
        get(&format!("traces/{TRACE}")).await["data"]
    );
    assert_eq!(
        get("traces?service=web-shop&minDuration=1h").await["data"],
        serde_json::json!([])
    );
    let missing = harness.get(&format!("/jaeger/api/traces/{:032x}", 77)).await;
    assert_eq!(missing.status.as_u16(), 404);
    assert_eq!(missing.json()["errors"][0]["msg"], "trace not found");
}

#[tokio::test]
async fn serves_grafana_tempo_source() {
    let (harness, second) = harness_with_traces().await;
    let get = async |path: &str| normalized_json(&harness.get(&format!("/tempo/api/{path}")).await, &second);
    assert_eq!(harness.get("/tempo/api/echo").await.text(), "echo");
    insta::assert_json_snapshot!("tempo_buildinfo", get("status/buildinfo").await);
    insta::assert_json_snapshot!("tempo_trace_v2", get(&format!("v2/traces/{TRACE}")).await);
    let search = "search?q=%7Bresource.service.name%3D%22Web%20Shop%22%20%26%26%20duration%3E1ms%20%26%26%20status%3Derror%7D\
                  &limit=20&spss=3&start=1600000000&end=4000000000";
    insta::assert_json_snapshot!("tempo_search", get(search).await);
    insta::assert_json_snapshot!("tempo_tags_v2", get("v2/search/tags?scope=span").await);
    insta::assert_json_snapshot!(
        "tempo_values_v2",
        get("v2/search/tag/resource.service.name/values?q=%7B%7D").await
    );
    insta::assert_json_snapshot!("tempo_keywords", get("v2/search/tag/status/values").await);
    let tags = get("search/tags").await;
    assert!(
        tags["tagNames"]
            .as_array()
            .unwrap()
            .contains(&"http.response.status_code".into())
    );
    let bad = harness.get("/tempo/api/search?q=%7B%7D%20%7C%20rate()").await;
    assert_eq!(bad.status.as_u16(), 400);
    assert!(bad.text().starts_with("invalid TraceQL query"), "{}", bad.text());
    assert_eq!(harness.get("/tempo/api/nothing").await.status.as_u16(), 404);

    // Grafana requests protobuf from both versions.
    for path in ["traces", "v2/traces"] {
        let address = format!("{}/tempo/api/{path}/{TRACE}", harness.ui);
        let response = harness
            .send(request(
                "GET",
                &address,
                &[("accept", "application/protobuf")],
                "",
            ))
            .await;
        assert_eq!(response.headers["content-type"], "application/protobuf");
        let mut bytes = response.body.as_ref();
        if path == "v2/traces" {
            // The trace is field 1, and its length takes two bytes.
            let (head, rest) = bytes.split_at(3);
            assert_eq!(
                (head[0], (head[1] & 0x7f) as usize | (head[2] as usize) << 7),
                (0x0a, rest.len())
            );
            bytes = rest;
        }
        let bytes = bytes::Bytes::copy_from_slice(bytes);
        let decoded = cleave_spans::otlp::decode(bytes, cleave_spans::otlp::Encoding::Protobuf).unwrap();
        let trace = harness
            .context
            .traces
            .full_trace(TRACE.parse().unwrap())
            .await
            .unwrap()
            .unwrap();
        assert_eq!(decoded.data, cleave_spans::otlp::traces_data(&trace.spans));
    }
}

#[tokio::test]
async fn finds_every_value_grafana_suggests() {
    let (harness, second) = harness_with_traces().await;
    add_values(&harness, &second).await;
    let get = async |path: &str| {
        let response = harness.get(&format!("/tempo/api/{path}")).await;
        assert_eq!(response.status.as_u16(), 200, "{path}: {}", response.text());
        response.json()
    };
    let tags = get("v2/search/tags?limit=5000").await;
    let mut searches = 0;
    for scope in tags["scopes"].as_array().unwrap() {
        let name = scope["name"].as_str().unwrap();
        for tag in scope["tags"].as_array().unwrap() {
            let tag = tag.as_str().unwrap();
            let of_scope = if name == "intrinsic" { tag.to_owned() } else { format!("{name}.{tag}") };
            let values = get(&format!("v2/search/tag/{of_scope}/values")).await;
            for value in values["tagValues"].as_array().unwrap() {
                let text = value["value"].as_str().unwrap();
                // Grafana quotes only strings.
                let written = if value["type"] == "string" { format!("{text:?}") } else { text.to_owned() };
                // The trace has no spans with these values.
                if ["ok", "consumer", "client", "internal", "producer"].contains(&text) {
                    continue;
                }
                let query = format!("{{{of_scope}={written}}}");
                let found = get(&format!("search?q={}&limit=20&spss=3", url::encode(&query))).await;
                assert_eq!(found["traces"].as_array().unwrap().len(), 1, "{query}");
                searches += 1;
            }
        }
    }
    assert!(searches > 15, "{searches}");
    for query in [
        r#"{event:name="exception"}"#,
        r#"{event.exception.type="KeyError"}"#,
        r#"{name=~"GET /cart|shop:cart/cart\\.get"}"#,
        r#"{kind=server} || {kind=client} | select(status, resource.service.name) with (most_recent=true)"#,
    ] {
        let found = get(&format!("search?q={}", url::encode(query))).await;
        assert_eq!(found["traces"].as_array().map(Vec::len), Some(1), "{query}");
    }
}

#[tokio::test]
async fn finds_traces_by_every_jaeger_tag() {
    let (harness, second) = harness_with_traces().await;
    add_values(&harness, &second).await;
    let search = async |query: &str| {
        let response = harness.get(&format!("/jaeger/api/traces?{query}")).await;
        assert_eq!(response.status.as_u16(), 200, "{query}: {}", response.text());
        response.json()["data"].as_array().map(Vec::len)
    };
    let shown = harness
        .get(&format!("/jaeger/api/traces/{TRACE}?prettyPrint=true"))
        .await
        .json();
    let trace = &shown["data"][0];
    for span in trace["spans"].as_array().unwrap() {
        let process = &trace["processes"][span["processID"].as_str().unwrap()];
        let service = process["serviceName"].as_str().unwrap();
        let tags = span["tags"].as_array().unwrap().iter();
        for tag in tags.chain(process["tags"].as_array().unwrap()) {
            let key = tag["key"].as_str().unwrap();
            let value = tag["value"]
                .as_str()
                .map_or_else(|| tag["value"].to_string(), str::to_owned);
            // The forms of Grafana and of Jaeger's old UI.
            let tags = serde_json::json!({ key: value }).to_string();
            let service = url::encode(service);
            assert_eq!(
                search(&format!("service={service}&tags={}", url::encode(&tags))).await,
                Some(1),
                "{tag}"
            );
            let single = url::encode(&format!("{key}:{value}"));
            assert_eq!(
                search(&format!("service={service}&tag={single}")).await,
                Some(1),
                "{tag}"
            );
        }
    }
    assert_eq!(search("service=web-shop&tag=error:false").await, Some(0));
    let twice = format!("traceID={TRACE}&traceID={:032x}", 77);
    assert_eq!(search(&twice).await, Some(1));
}

#[tokio::test]
async fn imports_traces_of_other_tools() {
    let (harness, _) = harness_with_traces().await;
    let id: TraceId = TRACE.parse().unwrap();
    for path in [
        format!("/jaeger/api/traces/{TRACE}"),
        format!("/jaeger/api/v3/traces/{TRACE}"),
        format!("/tempo/api/traces/{TRACE}"),
        format!("/tempo/api/v2/traces/{TRACE}"),
    ] {
        let saved = harness.get(&path).await;
        let other = Harness::open().await;
        let response = other.json("POST", "/api/v1/traces/import", saved.text()).await;
        assert_eq!(response.json()["spans"], 2, "{path}: {}", response.text());
        let [before, after] = [&harness, &other].map(|harness| harness.context.traces.full_trace(id));
        let before = before.await.unwrap().unwrap();
        let after = after.await.unwrap().unwrap();
        assert_eq!(after.summary.name, before.summary.name, "{path}");
        for span in &before.spans {
            let same = after
                .spans
                .iter()
                .find(|other| other.span_id == span.span_id)
                .unwrap();
            assert_eq!(
                (&same.handler, &same.node, &same.peer),
                (&span.handler, &span.node, &span.peer),
                "{path}"
            );
            assert_eq!(
                (same.kind, &same.status, same.link),
                (span.kind, &span.status, span.link),
                "{path}"
            );
            assert_eq!(same.logs.len(), span.logs.len(), "{path}");
        }
    }
}

#[tokio::test]
async fn exported_trace_imports_unchanged() {
    let (harness, _) = harness_with_traces().await;
    let id: TraceId = TRACE.parse().unwrap();
    let before = harness.context.traces.full_trace(id).await.unwrap().unwrap();
    let export = harness.get(&format!("/api/v1/traces/{TRACE}/export")).await;
    let name = export.headers["content-disposition"].to_str().unwrap();
    assert!(name.contains(&format!("trace-{TRACE}.json")), "{name}");
    let other = Harness::open().await;
    for _ in 0..2 {
        let response = other.json("POST", "/api/v1/traces/import", export.text()).await;
        assert_eq!(
            (response.status.as_u16(), response.json()["traces"][0].as_str()),
            (200, Some(TRACE))
        );
        let mut after = other.context.traces.full_trace(id).await.unwrap().unwrap();
        let mut spans = before.spans.clone();
        spans.sort_by_key(|span| span.span_id);
        after.spans.sort_by_key(|span| span.span_id);
        assert_eq!(after.spans, spans);
        assert_eq!(after.summary, before.summary);
        let again = other.get(&format!("/api/v1/traces/{TRACE}/export")).await;
        assert_eq!(again.body, export.body);
    }
    let missing = harness.get(&format!("/api/v1/traces/{:032x}/export", 77)).await;
    assert_eq!(missing.status.as_u16(), 404);
    let empty = harness.json("POST", "/api/v1/traces/import", "").await;
    assert_eq!(empty.json()["spans"], 0, "{}", empty.text());
    for (bad, status) in [
        ("[]", 400),
        ("{\"resourceSpans\":7}", 400),
        ("{\"traceEvents\":[]}", 400),
        ("Activity.TraceId: 4bf9", 400),
    ] {
        let response = harness.json("POST", "/api/v1/traces/import", bad).await;
        assert_eq!(response.status.as_u16(), status, "{bad}");
    }
}

#[tokio::test]
async fn serves_own_trace_page() {
    let (harness, second) = harness_with_traces().await;
    let get = async |path: &str| normalized_json(&harness.get(&format!("/api/v1/{path}")).await, &second);
    insta::assert_json_snapshot!("page_rows", get(&format!("traces/{TRACE}/rows?head=true")).await);
    let strip = format!("traces/{TRACE}/overview?columns=16&names=true");
    insta::assert_json_snapshot!("page_overview", get(&strip).await);
    insta::assert_json_snapshot!("page_path", get(&format!("traces/{TRACE}/path")).await);
    let call = format!("traces/{TRACE}/spans/00000000000000a1");
    insta::assert_json_snapshot!("page_call", get(&call).await);
    insta::assert_json_snapshot!("page_diff", get(&format!("diff?a={TRACE}&b={TRACE}")).await);
}

#[tokio::test]
async fn trace_page_errors_have_reasons() {
    let (harness, _) = harness_with_traces().await;
    let mut problems = serde_json::Map::new();
    let unknown_id = format!("{:032x}", 77);
    for (path, status) in [
        (format!("traces/{unknown_id}/rows"), 404),
        (format!("traces/{unknown_id}/overview"), 404),
        (format!("traces/{unknown_id}/path"), 404),
        (format!("traces/{unknown_id}/spans/00000000000000a1"), 404),
        (format!("traces/{TRACE}/spans/00000000000000ee"), 404),
        (format!("traces/{TRACE}/spans/zz"), 400),
        (format!("traces/{TRACE}/rows?count=0"), 400),
        (format!("traces/{TRACE}/rows?count=501"), 400),
        (format!("traces/{TRACE}/rows?collapsed=r12,x"), 400),
        (format!("traces/{TRACE}/rows?colour=red"), 400),
        (format!("traces/{TRACE}/overview?columns=15"), 400),
        (format!("diff?a={TRACE}"), 400),
        (format!("diff?a={TRACE}&b={unknown_id}"), 400),
        (format!("diff?a={TRACE}&b=colour%3Dred"), 400),
    ] {
        let response = harness.get(&format!("/api/v1/{path}")).await;
        assert_eq!(response.status.as_u16(), status, "{path}: {}", response.text());
        problems.insert(path, response.json());
    }
    insta::assert_json_snapshot!("page_problems", problems);
}
