//! Turns what the simulator does into the spans that instrumentation would export.

use cleave_call::telemetry::fields;
use cleave_protocol::span::{Attribute, Value};
use cleave_protocol::{ErrorCode, HandlerName, NodeName, Span, SpanId, SpanKind, SpanStatus, TraceId};

use crate::system::{SERVICES, Shape, System};

const EPOCH_NS: u64 = 1_700_000_000_000_000_000;

/// What a span stands for. Texts are routes, and numbers are services.
#[derive(Clone, Copy)]
pub enum Role<'a> {
    Server(&'a str),
    Client(usize, &'a str),
    Application(&'a str),
    Cover,
    Statement,
    Publish(&'a str),
    Process(&'a str),
    Sidecar(SpanKind),
    Proxy(SpanKind),
    Browser(&'a str),
}

/// A span in the true time, in ms. Its index in the trace identifies it.
pub struct Event<'a> {
    pub role: Role<'a>,
    pub service: usize,
    pub parent: Option<usize>,
    pub start: f64,
    pub end: f64,
    pub failed: bool,
}

/// Returns the spans of the trace with this number.
pub fn export(system: &System, number: usize, events: &[Event<'_>]) -> Vec<Span> {
    let id = |index: usize| SpanId((number * 10_000 + index + 1) as u64);
    let is_kept = |event: &Event<'_>| {
        number.is_multiple_of(10)
            || system.sampled != Some(event.service)
            || matches!(event.role, Role::Sidecar(_) | Role::Proxy(_))
    };
    let span = |(index, event): (usize, &Event<'_>)| {
        let (kind, name, attributes) = describe(system, number, event);
        let start = 1_000.0 + event.start + system.services[event.service].clock_offset;
        let start = if system.has(Shape::RoundedStarts) { start.floor() } else { start };
        Span {
            trace_id: TraceId(number as u128 + 1),
            span_id: id(index),
            parent_id: event.parent.map(id),
            kind,
            handler: HandlerName::ingress(),
            node: NodeName::home(),
            name: name.into(),
            start_unix_ns: EPOCH_NS + (start * 1e6) as u64,
            duration_ns: ((event.end - event.start) * 1e6) as u64,
            status: if event.failed {
                SpanStatus::Failed {
                    code: ErrorCode::Internal,
                    message: "503".into(),
                }
            } else {
                SpanStatus::Ok
            },
            peer: None,
            transport: None,
            cold: None,
            stages: None,
            link: None,
            attributes,
            logs: Vec::new(),
        }
    };
    events
        .iter()
        .enumerate()
        .filter(|(_, event)| is_kept(event))
        .map(span)
        .collect()
}

fn describe(system: &System, number: usize, event: &Event<'_>) -> (SpanKind, String, Vec<Attribute>) {
    let own = SERVICES[event.service];
    let mut attributes: Vec<Attribute> = Vec::new();
    let mut set = |key: &'static str, text: &str| attributes.push((key.into(), Value::Text(text.into())));
    let has_id = |route: &str| system.has(Shape::IdsInPaths) && route != "/health";
    let path = |route: &str| {
        if has_id(route) {
            format!("{route}/usr_{:04x}", 0x1a2b + number * 37)
        } else {
            route.to_owned()
        }
    };
    let mut service = own.to_owned();
    let (kind, name, scope) = match event.role {
        Role::Server(route) => {
            set(fields::URL_PATH, &path(route));
            if !has_id(route) {
                set("http.route", route);
            }
            let name = format!("GET {}", path(route));
            (SpanKind::Server, name, "opentelemetry.instrumentation.flask")
        }
        Role::Client(callee, route) => {
            set(fields::SERVER_ADDRESS, SERVICES[callee]);
            set(
                fields::URL_FULL,
                &format!("http://{}{}", SERVICES[callee], path(route)),
            );
            (
                SpanKind::Client,
                "GET".into(),
                "opentelemetry.instrumentation.requests",
            )
        }
        Role::Application(name) => (SpanKind::Internal, name.into(), "shop.application"),
        Role::Cover => (
            SpanKind::Internal,
            "FilteringWebHandler.handle".into(),
            "io.opentelemetry.spring-webflux-5.0",
        ),
        Role::Statement => {
            set("db.system", "postgresql");
            set("db.statement", &format!("SELECT * FROM {own} WHERE id = $1"));
            set(fields::SERVER_ADDRESS, "postgres");
            (
                SpanKind::Client,
                "SELECT".into(),
                "opentelemetry.instrumentation.sqlalchemy",
            )
        }
        Role::Publish(route) | Role::Process(route) => {
            let publishes = matches!(event.role, Role::Publish(_));
            let (kind, verb) = if publishes {
                (SpanKind::Producer, "send")
            } else {
                (SpanKind::Consumer, "process")
            };
            let queue = route[1..].replace('/', ".");
            set(fields::MESSAGING_SYSTEM, "rabbitmq");
            set(fields::MESSAGING_DESTINATION_NAME, &queue);
            set(fields::MESSAGING_OPERATION_TYPE, verb);
            (
                kind,
                format!("{verb} {queue}"),
                "opentelemetry.instrumentation.pika",
            )
        }
        Role::Sidecar(kind) | Role::Proxy(kind) => {
            service = if matches!(event.role, Role::Proxy(_)) {
                "proxy".into()
            } else {
                format!("{own}.default")
            };
            set("component", "proxy");
            let name = if kind == SpanKind::Server { "ingress" } else { "egress" };
            (kind, name.into(), "envoy")
        }
        Role::Browser(route) => {
            service = "browser".into();
            set("resource.telemetry.sdk.language", "webjs");
            set(fields::URL_FULL, &format!("https://shop.example{}", path(route)));
            (
                SpanKind::Client,
                format!("GET {}", path(route)),
                "@opentelemetry/instrumentation-fetch",
            )
        }
    };
    set(fields::SERVICE_NAME, &service);
    set(fields::SCOPE_NAME, scope);
    if matches!(kind, SpanKind::Server | SpanKind::Client) && !matches!(event.role, Role::Statement) {
        set(fields::HTTP_REQUEST_METHOD, "GET");
        let status = if event.failed { 503 } else { 200 };
        attributes.push((fields::HTTP_RESPONSE_STATUS_CODE.into(), Value::Int(status)));
    }
    (kind, name, attributes)
}
