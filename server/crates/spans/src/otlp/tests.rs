//! Tests of round trips, limits and malformed bodies.

use cleave_call::telemetry::fields;
use cleave_common::clock::Clock;
use cleave_protocol::span::{CallerStages, Link, Log, Stages, Value};
use cleave_protocol::{
    CalleeStages, ErrorCode, HandlerName, NodeName, Span, SpanId, SpanKind, SpanStatus, TraceId, Transport,
};
use proptest::prelude::*;

use super::model::{
    self, AnyValue, ArrayValue, Event, InstrumentationScope, KeyValue, Resource, ResourceSpans, ScopeSpans,
};
use super::*;

const NOW_MS: u64 = 1_790_000_000_000;
const START_NS: u64 = NOW_MS * 1_000_000;

fn converter() -> SpanConverter {
    SpanConverter::new(Clock::test(NOW_MS))
}

pub(super) fn call_span() -> Span {
    let callee = CalleeStages {
        total: 900,
        decode: 10,
        wait: 20,
        run: 700,
        outgoing: 100,
        encode: 11,
    };
    Span {
        trace_id: TraceId(0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736),
        span_id: SpanId(u64::MAX),
        parent_id: Some(SpanId(7)),
        kind: SpanKind::Client,
        handler: HandlerName::parse("checkout").unwrap(),
        node: NodeName::home(),
        name: "shop:cart/cart.get".into(),
        start_unix_ns: START_NS + 1,
        duration_ns: 1_234_567,
        status: SpanStatus::Failed {
            code: ErrorCode::Deadline,
            message: "5 s are over".into(),
        },
        peer: Some(HandlerName::parse("cart").unwrap()),
        transport: Some(Transport::Quic),
        cold: Some(true),
        stages: Some(Stages::Caller(CallerStages {
            lift: 1,
            send: 2,
            travel: 3,
            lower: 4,
            callee,
        })),
        link: Some(Link {
            trace_id: TraceId(1),
            span_id: SpanId(2),
        }),
        attributes: vec![
            (
                fields::EDGE.into(),
                Value::Text("checkout -> shop:cart/cart".into()),
            ),
            (fields::PLACEMENT.into(), Value::Text("apart".into())),
            (fields::ARGS_BYTES.into(), Value::Int(12)),
            ("half".into(), Value::Float(0.5)),
            ("done".into(), Value::Bool(false)),
        ],
        logs: vec![Log {
            unix_ns: START_NS + 5,
            level: "warn".into(),
            message: "two\nlines, <b>bold</b> and مرحبا".into(),
        }],
    }
}

/// Converts spans to a body and back.
fn round_trip(spans: &[Span], encoding: Encoding) -> Vec<Span> {
    let bytes = encode(&traces_data(spans), encoding);
    let decoded = decode(bytes.into(), encoding).unwrap();
    assert_eq!(decoded.dropped_values, 0);
    let ingested = converter().convert(&decoded.data);
    assert_eq!((ingested.rejected, ingested.reasons), (0, Vec::new()));
    ingested.spans
}

fn arbitrary_own_span() -> impl Strategy<Value = Span> {
    let names = (
        prop::sample::select(vec!["ingress", "cart", "checkout"]),
        prop::sample::select(vec!["home", "cart"]),
    );
    let kinds = (
        prop::sample::select(vec![
            SpanKind::Internal,
            SpanKind::Server,
            SpanKind::Client,
            SpanKind::Producer,
            SpanKind::Consumer,
        ]),
        prop::option::of(prop::sample::select(Transport::ALL.to_vec())),
        prop::sample::select(vec![0u8, 1, 2]),
        0u8..3,
    );
    (names, kinds, any::<(u64, bool, Option<bool>)>(), 1..u64::MAX).prop_map(|(names, kinds, more, id)| {
        let mut span = call_span();
        span.handler = HandlerName::parse(names.0).unwrap();
        span.node = NodeName::parse(names.1).unwrap();
        let (duration, is_rich, cold) = more;
        span.span_id = SpanId(id);
        span.duration_ns = duration >> 8;
        (span.kind, span.transport, span.cold) = (kinds.0, kinds.1, cold);
        span.status = match kinds.2 {
            0 => SpanStatus::Ok,
            1 => SpanStatus::Err,
            _ => span.status,
        };
        span.stages = match (kinds.3, span.stages) {
            (1, Some(Stages::Caller(caller))) => Some(Stages::Callee(caller.callee)),
            (2, stages) => stages,
            _ => None,
        };
        if !is_rich {
            span.attributes.clear();
            span.logs.clear();
            (span.link, span.peer, span.parent_id) = (None, None, None);
        }
        span
    })
}

proptest! {
    #[test]
    fn own_spans_round_trip(spans in prop::collection::vec(arbitrary_own_span(), 0..20)) {
        for encoding in [Encoding::Protobuf, Encoding::Json] {
            let mut back = round_trip(&spans, encoding);
            // The body groups spans by resource, which changes their order.
            let position = |span: &Span| spans.iter().position(|known| known == span);
            prop_assert_eq!(back.len(), spans.len());
            back.retain(|span| position(span).is_none());
            prop_assert_eq!(back, Vec::new());
        }
    }

    #[test]
    fn random_body_does_not_panic(body in prop::collection::vec(any::<u8>(), 0..400)) {
        for encoding in [Encoding::Protobuf, Encoding::Json] {
            if let Ok(decoded) = decode(body.clone().into(), encoding) {
                converter().convert(&decoded.data);
            }
        }
    }

    #[test]
    fn mutated_body_does_not_panic(
        encoding in prop::sample::select(vec![Encoding::Protobuf, Encoding::Json]),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..8),
        keep in any::<prop::sample::Index>(),
    ) {
        let mut body = encode(&external(), encoding);
        for (at, byte) in changes {
            let at = at.index(body.len());
            body[at] = byte;
        }
        body.truncate(keep.index(body.len()) + 1);
        if let Ok(decoded) = decode(body.into(), encoding) {
            for span in converter().convert(&decoded.data).spans {
                prop_assert!(span.attributes.len() <= 128 && span.logs.len() <= 64);
            }
        }
    }
}

fn list(values: Vec<model::Value>) -> model::Value {
    let values = values.into_iter().map(|value| AnyValue { value: Some(value) });
    model::Value::ArrayValue(ArrayValue {
        values: values.collect(),
    })
}

/// Returns a plain event, an exception and an event with an attribute.
fn events() -> Vec<Event> {
    let event = |name: &str, attributes| Event {
        time_unix_nano: START_NS + 3,
        name: name.into(),
        attributes,
        ..Event::default()
    };
    let exception = vec![
        model::text_attribute("exception.type", "KeyError"),
        model::text_attribute("exception.message", "'x'"),
        model::text_attribute("exception.stacktrace", "File \"a.py\", line 1"),
    ];
    vec![
        event("cache miss", vec![]),
        event("exception", exception),
        event("retry", vec![model::int_attribute("attempt", 2)]),
    ]
}

/// Returns spans as SDKs of other languages send them, including invalid ones.
fn external() -> TracesData {
    use model::Value::{BytesValue, DoubleValue, IntValue, StringValue};
    let link = |id: u128| model::Link {
        trace_id: id.to_be_bytes().to_vec(),
        span_id: 9u64.to_be_bytes().to_vec(),
        ..model::Link::default()
    };
    let span = model::Span {
        trace_id: 5u128.to_be_bytes().to_vec(),
        span_id: 6u64.to_be_bytes().to_vec(),
        trace_state: "vendor=1".into(),
        name: "GET /<script>\u{7}\u{202e}".into(),
        kind: 2,
        start_time_unix_nano: START_NS,
        end_time_unix_nano: START_NS + 10,
        attributes: vec![
            model::text_attribute("http.request.method", "GET"),
            model::text_attribute("peer.service", "Billing (EU)"),
            model::text_attribute("cleave.edge", "a -> b:c/d"),
            model::attribute("list", list(vec![IntValue(1), StringValue("x".into())])),
            model::attribute("raw", BytesValue(vec![1, 2])),
            model::attribute("nan", DoubleValue(f64::NAN)),
            KeyValue {
                key: "nothing".into(),
                value: Some(AnyValue::default()),
                ..KeyValue::default()
            },
            model::text_attribute("", "no name"),
        ],
        dropped_attributes_count: 2,
        events: events(),
        links: vec![link(11), link(12), link(13)],
        status: Some(model::Status {
            message: "boom".into(),
            code: 2,
        }),
        ..model::Span::default()
    };
    TracesData {
        resource_spans: vec![ResourceSpans {
            resource: Some(Resource {
                attributes: vec![
                    model::text_attribute("service.name", "Cart Service"),
                    model::text_attribute("host.name", "Home"),
                    model::text_attribute("telemetry.sdk.language", "python"),
                ],
                ..Resource::default()
            }),
            scope_spans: vec![ScopeSpans {
                scope: Some(InstrumentationScope {
                    name: "my.library".into(),
                    version: "1.2".into(),
                    ..InstrumentationScope::default()
                }),
                spans: vec![span],
                schema_url: "https://example.org/schemas/1.0".into(),
            }],
            schema_url: String::new(),
        }],
    }
}

/// Returns the only span of [`external`].
fn only_span(data: &mut TracesData) -> &mut model::Span {
    &mut data.resource_spans[0].scope_spans[0].spans[0]
}

fn attribute<'a>(span: &'a Span, key: &str) -> Option<&'a Value> {
    span.attributes
        .iter()
        .find(|(name, _)| name == key)
        .map(|(_, value)| value)
}

#[test]
fn external_span_keeps_its_data() {
    let ingested = converter().convert(&external());
    assert_eq!(ingested.rejected, 0, "{:?}", ingested.reasons);
    let span = &ingested.spans[0];
    assert_eq!(
        (span.handler.as_str(), span.node.as_str()),
        ("Cart Service", "host-home")
    );
    assert_eq!(span.name.as_ref(), "GET /<script>\u{7}\u{202e}");
    assert_eq!(span.peer.as_ref().map(|peer| peer.as_str()), Some("Billing (EU)"));
    assert_eq!(span.link.map(|link| link.trace_id), Some(TraceId(11)));
    let text = |value: &str| Some(Value::Text(value.into()));
    for (key, value) in [
        ("otel.scope.name", text("my.library")),
        ("otel.scope.version", text("1.2")),
        ("cleave.trace_state", text("vendor=1")),
        ("resource.telemetry.sdk.language", text("python")),
        ("list", text("[1,\"x\"]")),
        ("nan", text("NaN")),
        ("raw", text("0102")),
        ("nothing", text("")),
        ("cleave.event", text("exception")),
        ("cleave.event.exception.stacktrace", text("File \"a.py\", line 1")),
        ("cleave.link.2", text(&format!("{:032x}-{:016x}", 13, 9))),
        ("cleave.edge", None),
        // One reserved name, one without a name, and two that the sender had dropped.
        ("otel.dropped_attributes_count", Some(Value::Int(4))),
    ] {
        assert_eq!(attribute(span, key), value.as_ref(), "{key}");
    }
    let lines: Vec<String> = span
        .logs
        .iter()
        .map(|log| format!("{} {}", log.level, log.message))
        .collect();
    assert_eq!(
        lines,
        ["event cache miss", "error KeyError: 'x'", "event retry attempt=2"]
    );
    let SpanStatus::Failed { message, .. } = &span.status else {
        panic!("{:?}", span.status)
    };
    assert_eq!(message, "boom");
}

#[test]
fn encoded_name_and_resource_id_are_exported_as_sent() {
    let mut data = external();
    let sent = only_span(&mut data);
    sent.name = "GET /%E8%8C%B6".to_owned();
    sent.attributes = vec![model::text_attribute("resource.id", "7")];
    let sent = sent.clone();
    let converted = converter().convert(&data).spans;
    assert_eq!(converted[0].name.as_ref(), "GET /茶");
    let out = traces_data(&converted);
    let (resource, _, span) = model::spans(&out).next().unwrap();
    assert_eq!((&span.name, &span.attributes), (&sent.name, &sent.attributes));
    assert!(resource.attributes.iter().all(|pair| pair.key != "id"));
}

#[test]
fn external_spans_round_trip() {
    let converted = converter().convert(&external()).spans;
    for encoding in [Encoding::Protobuf, Encoding::Json] {
        assert_eq!(round_trip(&converted, encoding), converted);
    }
    let out = traces_data(&converted);
    let (resource, scope, span) = model::spans(&out).next().unwrap();
    let service = model::text_attribute("service.name", "Cart Service");
    assert!(resource.attributes.contains(&service));
    assert_eq!(
        (scope.name.as_str(), span.links.len(), span.kind),
        ("my.library", 3, 2)
    );
    assert_eq!(span.trace_state, "vendor=1");
    // Events and values are unchanged, and the span does not claim to follow Cleave's schema.
    let mut sent = external();
    let sent = only_span(&mut sent);
    assert_eq!(span.events, sent.events);
    let value = |span: &model::Span, key: &str| {
        let pair = span.attributes.iter().find(|pair| pair.key == key);
        format!("{:?}", pair.unwrap().value)
    };
    for key in ["list", "raw", "nan", "nothing"] {
        assert_eq!(value(span, key), value(sent, key), "{key}");
    }
    let resource_spans = &out.resource_spans[0];
    assert_eq!(
        (
            resource_spans.schema_url.as_str(),
            resource_spans.scope_spans[0].schema_url.as_str()
        ),
        ("", "")
    );
    let ours = traces_data(&[call_span()]);
    assert_eq!(ours.resource_spans[0].schema_url, conventions::SCHEMA_URL);
}

#[test]
fn spans_follow_the_conventions() {
    let attributes = |span: &Span| {
        let out = traces_data(std::slice::from_ref(span));
        let (_, _, out) = model::spans(&out).next().unwrap();
        let texts = out.attributes.iter().map(|pair| {
            let text = model::find_text(&out.attributes, &pair.key);
            (pair.key.clone(), text.unwrap_or_default().to_owned())
        });
        (out.clone(), texts.collect::<std::collections::BTreeMap<_, _>>())
    };
    // The callee's span has no transport.
    let mut served = call_span();
    (served.kind, served.transport) = (SpanKind::Server, None);
    let (_, texts) = attributes(&served);
    assert_eq!(
        (texts["rpc.system.name"].as_str(), texts["rpc.method"].as_str()),
        ("cleave", "shop:cart/cart.get")
    );
    let mut sent = call_span();
    sent.kind = SpanKind::Producer;
    let (_, texts) = attributes(&sent);
    assert_eq!(texts["messaging.operation.name"], "send");

    let mut request = call_span();
    request.kind = SpanKind::Server;
    request.name = "GET /cart/17".into();
    request.status = cleave_call::telemetry::http_status::of_handler(502);
    request.attributes = vec![
        (fields::HTTP_REQUEST_METHOD.into(), Value::Text("GET".into())),
        (fields::URL_SCHEME.into(), Value::Text("https".into())),
        (fields::URL_PATH.into(), Value::Text("/cart/17".into())),
        (fields::HTTP_RESPONSE_STATUS_CODE.into(), Value::Int(502)),
    ];
    let (out, texts) = attributes(&request);
    // The name has no path, because the number of paths is unlimited.
    assert_eq!((out.name.as_str(), out.status.unwrap().code), ("GET", 2));
    assert_eq!(
        (texts["url.scheme"].as_str(), texts["error.type"].as_str()),
        ("https", "502")
    );
    assert!(!texts.contains_key("rpc.method"));
    assert_eq!(
        round_trip(std::slice::from_ref(&request), Encoding::Json),
        [request]
    );
}

#[test]
fn statement_round_trips_and_is_no_remote_procedure_call() {
    let mut statement = call_span();
    statement.peer = "db:orders".parse().ok();
    (statement.transport, statement.stages) = (Some(Transport::External), None);
    let text = Value::Text("SELECT ?".into());
    statement
        .attributes
        .push((cleave_protocol::external::DB_QUERY_TEXT.into(), text));
    let spans = [statement];
    assert_eq!(round_trip(&spans, Encoding::Json), spans);
    let mut data = traces_data(&spans);
    assert!(
        only_span(&mut data)
            .attributes
            .iter()
            .all(|pair| !pair.key.starts_with("rpc."))
    );

    // No span is recorded by a database, even if a file says so.
    let resource = data.resource_spans[0].resource.as_mut().unwrap();
    resource.attributes = vec![model::text_attribute("service.name", "db:orders")];
    assert_eq!(converter().convert(&data).spans[0].handler.as_str(), "db-orders");
}

#[test]
fn client_and_server_span_may_share_an_id() {
    let mut data = external();
    let spans = &mut data.resource_spans[0].scope_spans[0].spans;
    let server = spans[0].clone();
    spans.insert(0, model::Span { kind: 3, ..server });
    let converter = converter();
    let ingested = converter.convert(&data).spans;
    assert_ne!(ingested[0].span_id, ingested[1].span_id);
    assert_eq!(ingested[1].parent_id, Some(ingested[0].span_id));
    // Sending the same spans again changes nothing.
    assert_eq!(converter.convert(&data).spans, ingested);
}

#[test]
fn incomplete_span_is_rejected_alone() {
    let mut data = external();
    let spans = &mut data.resource_spans[0].scope_spans[0].spans;
    let good = spans[0].clone();
    spans.push(model::Span {
        trace_id: vec![0; 16],
        ..good.clone()
    });
    spans.push(model::Span {
        span_id: vec![1; 7],
        ..good.clone()
    });
    spans.push(model::Span {
        start_time_unix_nano: 0,
        ..good.clone()
    });
    let day = 24 * 60 * 60 * 1_000_000_000;
    spans.push(model::Span {
        start_time_unix_nano: START_NS + 2 * day,
        ..good.clone()
    });
    // Clocks that are hours off and an end before the start are accepted.
    spans.push(model::Span {
        start_time_unix_nano: START_NS + day / 2,
        ..good.clone()
    });
    spans.push(model::Span {
        start_time_unix_nano: START_NS - day / 2,
        ..good
    });
    let ingested = converter().convert(&data);
    assert_eq!((ingested.spans.len(), ingested.rejected), (3, 4));
    assert_eq!(ingested.reasons.len(), 3);
    assert_eq!(ingested.spans[1].duration_ns, 0);
    assert!(attribute(&ingested.spans[1], fields::ENDED_EARLY_NS).is_some());
    assert_eq!(round_trip(&ingested.spans, Encoding::Protobuf), ingested.spans);
}

#[test]
fn excess_attributes_are_counted_and_dropped() {
    let mut data = external();
    only_span(&mut data).attributes = (0..1_000_000)
        .map(|at| model::int_attribute(&at.to_string(), at))
        .collect();
    for encoding in [Encoding::Protobuf, Encoding::Json] {
        let decoded = decode(encode(&data, encoding).into(), encoding).unwrap();
        assert!(decoded.dropped_values >= 1_000_000 - VALUES_MAX as u64);
        let ingested = converter().convert(&decoded.data);
        assert_eq!(ingested.spans[0].attributes.len(), 128);
    }
}

#[test]
fn too_many_spans_reject_the_body() {
    // An empty span takes two bytes.
    let spans = [0x12, 0x00].repeat(SPANS_MAX);
    let within = |tag: u8, inner: &[u8]| {
        let mut message = vec![tag];
        prost::encode_length_delimiter(inner.len(), &mut message).unwrap();
        [message, inner.to_vec()].concat()
    };
    let body = within(0x0a, &within(0x12, &spans));
    assert_eq!(decode(body.into(), Encoding::Protobuf), Err(Error::TooMany));
    let spans = vec!["{}"; SPANS_MAX].join(",");
    let body = format!("{{\"resourceSpans\":[{{\"scopeSpans\":[{{\"spans\":[{spans}]}}]}}]}}");
    assert_eq!(decode(body.into(), Encoding::Json), Err(Error::TooMany));
}

#[test]
fn nesting_depth_is_limited() {
    let mut value = model::Value::IntValue(1);
    for _ in 0..200 {
        value = list(vec![value]);
    }
    let mut data = external();
    only_span(&mut data)
        .attributes
        .push(model::attribute("deep", value));
    let protobuf = encode(&data, Encoding::Protobuf);
    assert_eq!(decode(protobuf.into(), Encoding::Protobuf), Err(Error::TooDeep));
    assert!(matches!(
        decode(encode(&data, Encoding::Json).into(), Encoding::Json),
        Err(Error::Json(_))
    ));
}

#[test]
fn stored_names_are_bounded() {
    let converter = converter();
    let mut handlers = std::collections::BTreeSet::new();
    let mut data = external();
    for number in 0..6_000 {
        data.resource_spans[0].resource = Some(Resource {
            attributes: vec![model::text_attribute(
                "service.name",
                format!("service-of-pod-{number}"),
            )],
            ..Resource::default()
        });
        let span = converter.convert(&data).spans.pop().unwrap();
        assert_eq!(
            attribute(&span, "service.name").is_some(),
            span.handler.as_str() == "other",
            "{number}"
        );
        handlers.insert(span.handler);
    }
    assert!(handlers.len() <= 4_097, "{}", handlers.len());
}

#[test]
fn common_json_variants_are_accepted() {
    let body = r#"{"resourceSpans":[{"resource":null,"scopeSpans":[{"spans":[{
        "traceId":"5B8EFFF798038103D269B633813FC60C","spanId":"eee19b7ec3c1b174","parentSpanId":"",
        "name":"I'm a server span","kind":"SPAN_KIND_SERVER","startTimeUnixNano":1790000000000000000,
        "endTimeUnixNano":"1790000000000000001","attributes":[
            {"key":"my.attr","value":{"intValue":"10"}},{"key":"other","value":{"intValue":11}},
            {"key":"nothing","value":null},{"key":"raw","value":{"bytesValue":"AQI="}},
            {"key":"unpadded","value":{"bytesValue":"AQI"}},{"key":"url","value":{"bytesValue":"-_8"}},
            {"key":"whole","value":{"intValue":1e3}},{"key":"infinite","value":{"doubleValue":"Infinity"}},
            {"key":"half","value":{"doubleValue":0.5}},{"key":"map","value":{"kvlistValue":{"values":[
                {"key":"a","value":{"boolValue":true}}]}}}],
        "flags":"1","droppedLinksCount":"2","events":null,"links":null,
        "status":{},"unknownField":[1,{}]}]}]}]}"#;
    let decoded = decode(body.into(), Encoding::Json).unwrap();
    let ingested = converter().convert(&decoded.data);
    assert_eq!(ingested.reasons, Vec::<String>::new());
    let span = &ingested.spans[0];
    assert_eq!(span.trace_id.to_string(), "5b8efff798038103d269b633813fc60c");
    assert_eq!(
        (span.parent_id, span.kind, span.duration_ns),
        (None, SpanKind::Server, 1)
    );
    assert_eq!(span.handler.as_str(), "unknown-service");
    for (key, value) in [
        ("my.attr", Value::Int(10)),
        ("other", Value::Int(11)),
        ("raw", Value::Text("0102".into())),
        ("unpadded", Value::Text("0102".into())),
        ("url", Value::Text("fbff".into())),
        ("whole", Value::Int(1_000)),
        ("infinite", Value::Text("inf".into())),
        ("otel.dropped_links_count", Value::Int(2)),
        ("half", Value::Float(0.5)),
        ("map", Value::Text("{\"a\":true}".into())),
    ] {
        assert_eq!(attribute(span, key), Some(&value), "{key}");
    }
    for bad in [
        "",
        "[]",
        "{",
        "{\"resourceSpans\":{}}",
        "{\"resourceSpans\":[{\"scopeSpans\":[{\"spans\":[{\"kind\":{}}]}]}]}",
    ] {
        assert!(
            matches!(decode(bad.into(), Encoding::Json), Err(Error::Json(_))),
            "{bad}"
        );
    }
}

#[test]
fn encoding_matches_published_schema() {
    // Written by hand from opentelemetry-proto 1.x: resource_spans 1, scope_spans 2, spans 2; trace_id 1, span_id 2,
    // name 5, kind 6, times 7 and 8 (fixed64), status 15.
    let mut span = vec![0x0a, 16];
    span.extend(5u128.to_be_bytes());
    span.extend([0x12, 8]);
    span.extend(6u64.to_be_bytes());
    span.extend([0x2a, 1, b'n', 0x30, 3, 0x39]);
    span.extend(START_NS.to_le_bytes());
    span.push(0x41);
    span.extend((START_NS + 2).to_le_bytes());
    span.extend([0x7a, 2, 0x18, 1]);
    let wrap = |tag: u8, inner: &[u8]| [&[tag, u8::try_from(inner.len()).unwrap()], inner].concat();
    let body = wrap(0x0a, &wrap(0x12, &wrap(0x12, &span)));
    let decoded = decode(body.into(), Encoding::Protobuf).unwrap();
    let span = model::spans(&decoded.data).next().unwrap().2.clone();
    let expected = model::Span {
        trace_id: 5u128.to_be_bytes().to_vec(),
        span_id: 6u64.to_be_bytes().to_vec(),
        name: "n".into(),
        kind: 3,
        start_time_unix_nano: START_NS,
        end_time_unix_nano: START_NS + 2,
        status: Some(model::Status {
            code: 1,
            ..model::Status::default()
        }),
        ..model::Span::default()
    };
    assert_eq!(span, expected);
}
