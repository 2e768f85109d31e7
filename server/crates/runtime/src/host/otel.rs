//! `wasi:otel`: keeps the spans that a guest makes itself. Its metrics and logs are accepted and discarded.
//!
//! The proposal changes between its versions, and hosts give the function for the current span different names. So the
//! functions are defined as a component imports them, and values are read by the names of their fields.

use cleave_call::telemetry::Secrets;
use cleave_call::telemetry::guest_spans::{ITEMS_MAX, ReportedEvent, ReportedSpan, TEXT_BYTES_MAX};
use cleave_common::important::keep_important;
use cleave_protocol::api::handlers::ImportKind;
use cleave_protocol::span::{Attribute, Link, STACKTRACE, Value};
use cleave_protocol::stack_text::{is_stack_attribute, shorten};
use cleave_protocol::{Grants, HandlerName};
use wasmtime::component::{Linker, Type, Val};

use super::{Capability, host_call_hook};
use crate::artifact::Artifact;
use crate::store_state::StoreState;

const PACKAGE: &str = "wasi:otel/";
const TRACING: &str = "wasi:otel/tracing";

pub(super) struct Otel;

impl Capability for Otel {
    fn serves(&self, interface: &str) -> bool {
        interface.starts_with(PACKAGE)
    }

    fn adapt(&self, linker: &mut Linker<StoreState>, artifact: &Artifact) -> wasmtime::Result<()> {
        let enter = host_call_hook(artifact.engine);
        let imports = artifact.imports.iter();
        for import in
            imports.filter(|one| one.kind == ImportKind::Capability && self.serves(one.name.as_str()))
        {
            let is_tracing = import.name.unversioned() == TRACING;
            let mut instance = import.place_in(linker)?;
            for function in &import.functions {
                let path = function.path.clone();
                instance.func_new(
                    &function.path.function,
                    move |mut store, ty, arguments, results| {
                        enter(&mut store)?;
                        let guest = store.data_mut();
                        if is_tracing {
                            receive(guest, &path.function, arguments.first());
                        }
                        for (result, ty) in results.iter_mut().zip(ty.results()) {
                            *result = answer(guest, &path.function, "", &ty)?;
                        }
                        Ok(())
                    },
                )?;
            }
        }
        Ok(())
    }

    fn warnings(&self, artifact: &Artifact, _: &HandlerName, _: &Grants) -> Vec<String> {
        let discarded = ["metrics", "logs"].into_iter();
        let discarded = Vec::from_iter(discarded.filter(|name| artifact.uses(&format!("{PACKAGE}{name}"))));
        let warning = || {
            format!(
                "Cleave does not keep its {} from `wasi:otel`, only its spans; what it prints or gives to `wasi:logging` is \
                 in `cleave logs`",
                discarded.join(" and ")
            )
        };
        Vec::from_iter((!discarded.is_empty()).then(warning))
    }
}

/// Notes the start or the end of a span. The guest's further calls belong to its innermost open span.
fn receive(guest: &mut StoreState, function: &str, argument: Option<&Val>) {
    let secrets = guest.settings.secrets();
    let now_unix_ns = guest.recorder.clock().unix_ns();
    let parent = guest.call.details.with_guest_spans(|spans, call| {
        match function {
            "on-start" => spans.start(span_id(argument, secrets), now_unix_ns),
            "on-end" => spans.end(read_span(argument, secrets)),
            _ => {}
        }
        spans.innermost().map_or(call, |(_, id)| id)
    });
    guest.call.trace.span_id = parent.unwrap_or(guest.call.trace.span_id);
}

/// Returns the result of a function, or its `field`: a span context, or success.
fn answer(guest: &StoreState, function: &str, field: &str, ty: &Type) -> wasmtime::Result<Val> {
    let call = &guest.call;
    Ok(match (field, ty) {
        (_, Type::Record(record)) => {
            let fields = record.fields().map(|field| {
                Ok::<_, wasmtime::Error>((
                    field.name.to_owned(),
                    answer(guest, function, field.name, &field.ty)?,
                ))
            });
            Val::Record(fields.collect::<Result<_, _>>()?)
        }
        ("trace-id", Type::String) => Val::String(call.trace.trace_id.to_string()),
        ("span-id", Type::String) => {
            let known = call
                .details
                .with_guest_spans(|spans, call| match spans.innermost() {
                    Some((id, _)) if function != "outer-span-context" => id.to_owned(),
                    _ => call.to_string(),
                });
            Val::String(known.unwrap_or_else(|| call.trace.span_id.to_string()))
        }
        ("trace-state", Type::List(list)) if matches!(list.ty(), Type::Tuple(_)) => {
            let members = call.propagated.tracestate().split(',');
            let pair = |(key, value): (&str, &str)| {
                Val::Tuple([key, value].map(|text| Val::String(text.to_owned())).into())
            };
            Val::List(
                members
                    .filter_map(|member| member.split_once('='))
                    .map(pair)
                    .collect(),
            )
        }
        (_, Type::Flags(_)) => Val::Flags(Vec::from_iter(call.trace.sampled.then(|| "sampled".to_owned()))),
        (_, Type::Bool) => Val::Bool(false),
        (_, Type::List(_)) => Val::List(Vec::new()),
        (_, Type::Result(result)) if result.ok().is_none() => Val::Result(Ok(None)),
        _ => wasmtime::bail!(
            "it calls `{function}` of `wasi:otel` in a form that Cleave does not know; use version 0.2.0-rc.2"
        ),
    })
}

fn field<'v>(record: Option<&'v Val>, name: &str) -> Option<&'v Val> {
    let Val::Record(fields) = record? else { return None };
    fields.iter().find(|(own, _)| own == name).map(|(_, value)| value)
}

fn items(list: Option<&Val>) -> &[Val] {
    if let Some(Val::List(items)) = list { items } else { &[] }
}

fn text(value: Option<&Val>, secrets: &Secrets) -> String {
    match value {
        Some(Val::String(text) | Val::Enum(text)) => {
            secrets.redact_and_cut(text, TEXT_BYTES_MAX).into_owned()
        }
        Some(Val::Option(Some(inner))) => text(Some(inner), secrets),
        _ => String::new(),
    }
}

fn is_text(value: Option<&Val>, test: impl FnOnce(&str) -> bool) -> bool {
    matches!(value, Some(Val::String(text)) if test(text))
}

/// Returns the id in a span context, or in the context of a span.
fn span_id(value: Option<&Val>, secrets: &Secrets) -> String {
    text(field(field(value, "span-context").or(value), "span-id"), secrets)
}

fn unix_ns(time: Option<&Val>) -> u64 {
    match (field(time, "seconds"), field(time, "nanoseconds")) {
        (Some(Val::U64(seconds)), Some(Val::U32(ns))) => {
            seconds.saturating_mul(1_000_000_000).saturating_add((*ns).into())
        }
        _ => 0,
    }
}

fn read_span(span: Option<&Val>, secrets: &Secrets) -> ReportedSpan {
    let mut attributes = read_attributes(span, secrets);
    let events = items(field(span, "events"));
    let mut kept = Vec::new();
    let is_exception = |event: &Val| is_text(field(Some(event), "name"), |name| name == "exception");
    for event in keep_important(events, ITEMS_MAX, is_exception)
        .into_iter()
        .map(Some)
    {
        let mut of_event = read_attributes(event, secrets);
        // It has many lines, and a place of its own in the trace.
        for stack in of_event.extract_if(.., |(key, _)| key == STACKTRACE) {
            attributes.retain(|(key, _)| key != STACKTRACE);
            attributes.push(stack);
        }
        kept.push(ReportedEvent {
            name: text(field(event, "name"), secrets),
            unix_ns: unix_ns(field(event, "time")),
            attributes: of_event,
        });
    }

    let all_links = items(field(span, "links"));
    let links: Vec<Link> = all_links.iter().filter_map(read_link).take(ITEMS_MAX).collect();
    let scope = field(span, "instrumentation-scope");
    ReportedSpan {
        id: span_id(span, secrets),
        parent_id: text(field(span, "parent-span-id"), secrets),
        kind: text(field(span, "span-kind"), secrets),
        name: text(field(span, "name"), secrets),
        scope_name: text(field(scope, "name"), secrets),
        scope_version: text(field(scope, "version"), secrets),
        start_unix_ns: unix_ns(field(span, "start-time")),
        end_unix_ns: unix_ns(field(span, "end-time")),
        attributes,
        dropped_attributes: items(field(span, "attributes")).len().saturating_sub(ITEMS_MAX),
        dropped_events: events.len() - kept.len(),
        events: kept,
        dropped_links: all_links.len() - links.len(),
        links,
        error: match field(span, "status") {
            Some(Val::Variant(case, message)) if case == "error" => Some(text(message.as_deref(), secrets)),
            _ => None,
        },
    }
}

/// Returns the ids of a link, or `None` if they are not valid.
fn read_link(link: &Val) -> Option<Link> {
    let id = |name| match field(field(Some(link), "span-context"), name)? {
        Val::String(id) => Some(id),
        _ => None,
    };
    Some(Link {
        trace_id: id("trace-id")?.parse().ok()?,
        span_id: id("span-id")?.parse().ok()?,
    })
}

fn read_attributes(owner: Option<&Val>, secrets: &Secrets) -> Vec<Attribute> {
    let is_stack = |pair: &Val| is_text(field(Some(pair), "key"), is_stack_attribute);
    let attribute = |pair: &Val| {
        let limit = |text: &str| {
            Value::Text(if is_stack(pair) {
                shorten(&secrets.redact(text)).into()
            } else {
                secrets.redact_and_cut(text, TEXT_BYTES_MAX).into()
            })
        };
        let key = text(field(Some(pair), "key"), secrets);
        (key.into(), read_value(field(Some(pair), "value"), limit))
    };
    let pairs = keep_important(items(field(owner, "attributes")), ITEMS_MAX, is_stack);
    pairs.into_iter().map(attribute).collect()
}

/// A value is JSON, or a variant in the first drafts.
fn read_value(value: Option<&Val>, limit: impl Fn(&str) -> Value) -> Value {
    match value {
        Some(Val::Variant(_, payload)) => match payload.as_deref() {
            Some(Val::Bool(flag)) => Value::Bool(*flag),
            Some(Val::S64(number)) => Value::Int(*number),
            Some(Val::Float64(number)) if number.is_finite() => Value::Float(*number),
            Some(Val::String(text) | Val::Enum(text)) => limit(text),
            _ => limit(""),
        },
        Some(Val::String(json)) => {
            let parsed = serde_json::from_str(json).map(Value::Bool);
            let parsed = parsed.or_else(|_| serde_json::from_str(json).map(Value::Int));
            parsed
                .or_else(|_| serde_json::from_str(json).map(Value::Float))
                .unwrap_or_else(|_| {
                    let text = serde_json::from_str::<String>(json);
                    limit(text.as_deref().unwrap_or(json))
                })
        }
        _ => Value::Text("".into()),
    }
}
