//! Calls that the tour makes to the shop, such as a recommendation or an order.

use cleave_protocol::TraceId;
use cleave_protocol::api::calls::{CallReply, CallRequest};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::traces::TraceDetail;
use cleave_protocol::span::Stages;
use cleave_protocol::{CallerStages, Span, SpanKind};
use serde_json::{Value, json};

use crate::app::api::{self, problem_text};
use crate::app::waiting::sleep;

/// Maximum number of polls until a trace is complete, and the interval between them.
const POLLS_MAX: u32 = 40;
const POLL_INTERVAL_MS: u64 = 250;

/// Calls a function of the shop.
pub async fn call(interface: &str, function: &str, args: Value) -> Result<CallReply, String> {
    let request = CallRequest {
        args,
        ..CallRequest::default()
    };
    let path = endpoints::call(interface, function);
    let reply = api::send(&path, &request).await;
    reply.map_err(problem_text)
}

/// Requests a recommendation. The handler calls the catalog for it.
pub async fn recommend() -> Result<CallReply, String> {
    let args = json!({ "product-ids": [] });
    call("shop:recommendation/recommendation", "list-recommendations", args).await
}

/// Returns the ID of the first product in the catalog.
pub async fn first_product() -> Result<String, String> {
    let reply = call("shop:catalog/catalog", "list-products", json!({})).await?;
    if let Some(error) = reply.result.get("err") {
        return Err(format!("The catalog returned an error: {error}."));
    }

    let id = reply.result.pointer("/ok/0/id").and_then(Value::as_str);
    Ok(id.ok_or("The catalog is empty.")?.to_owned())
}

/// Orders one item for a new customer. Orders that are placed at the same time need different numbers.
pub async fn buy(product: &str, number: usize, email: &str) -> Result<CallReply, String> {
    let customer = format!("tour-{}-{number}", js_sys::Date::now() as u64);
    let item = json!({ "product-id": product, "quantity": 1 });
    let args = json!({ "user-id": customer, "item": item });
    call("shop:cart/cart", "add-item", args).await?;
    let request = json!({
        "user-id": customer,
        "currency": "EUR",
        "email": email,
        "address": {
            "name": "Wren Thimble", "street": "1 Harbour Lane", "postcode": "1000", "city": "Fernport", "country": "Fern",
        },
        "card": { "number": "4539 1488 0343 6467", "code": "123", "expiry-month": 12, "expiry-year": 2099 },
    });
    let reply = call(
        "shop:checkout/checkout",
        "place-order",
        json!({ "request": request }),
    )
    .await?;
    match reply.result.get("err") {
        None => Ok(reply),
        Some(error) => Err(format!("Checkout was refused: {error}.")),
    }
}

/// Waits until `find` returns a value for the trace.
pub async fn wait_for_trace<T>(
    id: TraceId,
    find: impl Fn(&TraceDetail) -> Option<T>,
) -> Result<(TraceDetail, T), String> {
    for _ in 0..POLLS_MAX {
        if let Ok(detail) = api::fetch(&endpoints::TRACE.at(id)).await
            && let Some(found) = find(&detail)
        {
            return Ok((detail, found));
        }
        sleep(POLL_INTERVAL_MS).await;
    }
    Err("No trace arrived. Is sampling off, or is this edge not queued?".to_owned())
}

/// Returns the first client span of a handler, with its stages.
pub fn find_client_span(detail: &TraceDetail, caller: &str) -> Option<(Span, CallerStages)> {
    let own = detail.spans.iter().map(|row| &row.span);
    own.filter(|span| span.kind == SpanKind::Client && span.handler.as_str() == caller)
        .find_map(|span| match span.stages {
            Some(Stages::Caller(stages)) => Some((span.clone(), stages)),
            _ => None,
        })
}
