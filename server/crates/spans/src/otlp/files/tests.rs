//! Tests of Zipkin's format, of long and compressed files, and of damaged ones.

use std::io::{Cursor, Write as _};

use cleave_common::clock::Clock;
use cleave_protocol::{Span, SpanKind, SpanStatus};
use flate2::Compression;
use flate2::write::GzEncoder;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::super::SpanConverter;
use super::*;

/// Returns the spans of a file, and its damage.
fn read(file: &[u8], bytes_max: u64) -> (Vec<Span>, Option<Damage>) {
    let mut documents = Documents::open(Box::new(Cursor::new(file.to_vec())), bytes_max).unwrap();
    let converter = SpanConverter::new(Clock::system());
    let mut spans = Vec::new();
    let mut damage = None;
    while let Some(part) = read_part(&mut documents) {
        spans.extend(converter.convert(&part.data).spans);
        damage = part.damage;
    }
    (spans, damage)
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

/// Returns a call from `web` to `stock` with a shared id, and a message that `stock` sends during it.
fn zipkin_trace(trace: u64) -> [Value; 3] {
    let span = |id: &str, parent: &str, kind: &str, service: &str| {
        json!({
            "traceId": format!("{trace:016x}"), "id": id, "parentId": parent, "kind": kind, "name": kind,
            "timestamp": 1_600_000_000_000_000_u64, "duration": 70, "localEndpoint": { "serviceName": service },
        })
    };
    let mut server = span("2", "1", "SERVER", "stock");
    let mut sent = span("3", "2", "PRODUCER", "stock");
    server["shared"] = true.into();
    server["tags"] = json!({ "error": "", "http.path": "/" });
    server["annotations"] = json!([{ "timestamp": 1_600_000_000_000_001_u64, "value": "retry" }]);
    sent["remoteEndpoint"] = json!({ "serviceName": "kafka", "port": 9092 });
    [sent, server, span("2", "1", "CLIENT", "web")]
}

fn assert_zipkin_trace(spans: &[Span]) {
    let [sent, server, client] = spans else {
        panic!("{spans:?}")
    };
    assert_eq!(
        (client.kind, client.span_id.0, client.duration_ns),
        (SpanKind::Client, 2, 70_000)
    );
    assert_eq!(
        (server.handler.as_str(), server.parent_id),
        ("stock", Some(client.span_id))
    );
    assert_ne!(server.span_id, client.span_id);
    assert_eq!(sent.parent_id, Some(server.span_id));
    assert!(matches!(server.status, SpanStatus::Failed { .. }) && server.logs[0].message == "retry");
    assert_eq!(sent.text_attribute("messaging.system").unwrap().as_ref(), "kafka");
}

#[test]
fn zipkin_is_read_as_spans_as_traces_and_as_lines() {
    let trace = zipkin_trace(7);
    let lines: Vec<String> = trace.iter().map(Value::to_string).collect();
    for file in [
        json!(trace).to_string(),
        format!("{:#}", json!([trace, []])),
        lines.join("\n"),
    ] {
        let (spans, damage) = read(&gzip(file.as_bytes()), 1 << 20);
        assert_eq!(damage, None);
        assert_zipkin_trace(&spans);
    }
    let old = br#"[{"traceId": "1", "id": "1", "binaryAnnotations": []}]"#;
    assert!(
        read(old, 1 << 20)
            .1
            .unwrap()
            .error
            .to_string()
            .contains("version 1")
    );
}

#[test]
fn long_lists_are_split_between_traces() {
    const TRACES: u64 = 2_500;
    let traces: Vec<[Value; 3]> = (1..=TRACES).map(zipkin_trace).collect();
    // Sorted by kind, so that the spans of a trace are far apart.
    let flat: Vec<&Value> = (0..3)
        .flat_map(|at| traces.iter().map(move |trace| &trace[at]))
        .collect();
    let file = json!(flat).to_string();
    assert!(file.len() > PART_BYTES);
    let (spans, damage) = read(file.as_bytes(), 1 << 30);
    assert_eq!((spans.len() as u64, damage), (3 * TRACES, None));
    spans.chunks(3).for_each(assert_zipkin_trace);

    let name = "x".repeat(PART_BYTES / 2);
    let jaeger =
        json!({ "spans": [{ "traceID": "1", "spanID": "1", "startTime": 1, "operationName": name }] });
    let otlp = json!({ "scopeSpans": [{ "spans": [
        { "traceId": "1".repeat(32), "spanId": "1".repeat(16), "startTimeUnixNano": 1, "name": name },
    ] }] });
    for (field, element) in [("data", jaeger), ("resourceSpans", otlp)] {
        // Longer than one read, and followed by another document.
        let file = format!("{:#}\n{{}}", json!({ field: vec![&element; 9] }));
        let documents = Documents::open(Box::new(Cursor::new(file.clone())), 1 << 30).unwrap();
        assert_eq!(documents.map(Result::unwrap).count(), 6, "{field}");
        assert_eq!(read(file.as_bytes(), 1 << 30).0.len(), 9, "{field}");
    }
}

#[test]
fn a_resource_with_more_spans_than_a_body_is_split() {
    let span = |id: usize| {
        format!(r#"{{"traceId":"{id:032x}","spanId":"{id:016x}","startTimeUnixNano":1,"name":"a"}}"#)
    };
    let spans = Vec::from_iter((1..=budget::SPANS_MAX + 1).map(span)).join(",");
    // The resource comes last, and must still reach every span.
    let resource = format!(
        r#"{{"scopeSpans": [{{}}, {{"spans": [{spans}]}}, {{"spans": [{}]}}],
            "resource": {{"attributes": [{{"key": "service.name", "value": {{"stringValue": "web"}}}}]}}}}"#,
        span(1 << 20)
    );
    let request = format!(r#"{{"resourceSpans": [{{}}, {resource}]}}"#);
    for file in [format!(r#"{{"result": {request}}}"#), request, resource] {
        let (spans, damage) = read(file.as_bytes(), 1 << 30);
        assert_eq!((spans.len(), damage), (budget::SPANS_MAX + 2, None));
        assert!(spans.iter().all(|span| span.handler.as_str() == "web"));
    }
}

#[test]
fn nul_bytes_before_the_first_document_are_skipped() {
    let file = "\0".repeat(5 << 20) + &json!(zipkin_trace(7)).to_string();
    let (spans, damage) = read(file.as_bytes(), 1 << 30);
    assert_eq!((spans.len(), damage), (3, None));
}

#[test]
fn utf_16_is_read_only_with_its_mark() {
    let text = json!(zipkin_trace(7)).to_string();
    for bytes in [u16::to_le_bytes, u16::to_be_bytes] {
        let unmarked: Vec<u8> = text.encode_utf16().flat_map(bytes).collect();
        let (spans, damage) = read(&[&bytes(0xfeff)[..], &unmarked].concat(), 1 << 20);
        assert_eq!((spans.len(), damage), (3, None));

        let (_, damage) = read(&unmarked, 1 << 20);
        assert_eq!(damage.unwrap().error, Error::File(UNKNOWN_ENCODING.to_owned()));
    }
}

#[test]
fn answers_of_jaeger_without_traces_say_why() {
    let empty = r#"{"data":[],"total":0,"limit":0,"offset":0,"errors":null}"#;
    for (answer, reason) in [
        (empty, "search found nothing"),
        (
            r#"{"data":null,"errors":[{"code":400,"msg":"no service"}]}"#,
            "no service",
        ),
        (
            r#"{"error":{"httpCode":404,"message":"No traces found"}}"#,
            "No traces found",
        ),
    ] {
        let error = read(answer.as_bytes(), 1 << 20).1.unwrap().error.to_string();
        assert!(error.contains(reason), "{error}");
    }
    let (spans, damage) = read(
        format!("{empty}\n{}\n{empty}", json!(zipkin_trace(7))).as_bytes(),
        1 << 20,
    );
    assert_eq!((spans.len(), damage), (3, None));
}

#[test]
fn damage_ends_a_file_and_names_its_line() {
    let good = json!(zipkin_trace(7)).to_string();
    for bad in ["[{\"traceId\": \"1", "{\"traceEvents\": []}", "[]"] {
        let (spans, damage) = read(format!("{good}\n\n{bad}\n{good}").as_bytes(), 1 << 20);
        assert_eq!((spans.len(), damage.unwrap().line), (3, 3), "{bad}");
    }
    let open = |file: Vec<u8>, bytes_max| Documents::open(Box::new(Cursor::new(file)), bytes_max).map(|_| ());
    let bomb = gzip(&vec![b' '; 1 << 20]);
    assert!(open(bomb.clone(), 1 << 20).is_ok());
    assert!(
        open(bomb.clone(), (1 << 20) - 1)
            .unwrap_err()
            .to_string()
            .contains("more than")
    );
    assert!(open(bomb[..bomb.len() / 2].to_vec(), 1 << 20).is_err());
}

proptest! {
    #[test]
    fn no_damage_causes_a_panic(changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4)) {
        let mut file = json!([zipkin_trace(7)]).to_string().into_bytes();
        for (at, byte) in changes {
            *at.get_mut(&mut file) = byte;
        }
        check_input(&file);
    }
}

#[test]
fn component_is_named_with_the_way_to_deploy_it() {
    let component = b"\0asm\x0d\0\x01\0\xd8";
    for file in [component.to_vec(), gzip(component)] {
        let error = Documents::open(Box::new(Cursor::new(file)), 1 << 20)
            .err()
            .unwrap()
            .to_string();
        assert!(
            error.contains("is a WebAssembly component") && error.contains("`cleave deploy FILE`"),
            "{error}"
        );
    }
}
