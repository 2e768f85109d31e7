//! Tour step that measures one call of the catalog as binary RPC, as gRPC and as JSON.
//!
//! Each call crosses exactly one socket. So the catalog runs with the ingress for gRPC and JSON, and in a process of its
//! own for binary RPC.

use cleave_protocol::api::calls::{CallProtocol, Measurement, MeasurementRequest};
use cleave_protocol::api::endpoints;
use leptos::prelude::*;
use serde_json::json;

use super::actions::{OnProgress, move_together, split_catalog};
use super::result::StepResult;
use super::shop;
use crate::app::api::{self, problem_text};
use crate::app::components::table::{self, Column};
use crate::format;

const COLUMNS: [Column<'static>; 4] = [
    Column::new("per call", "", "What was measured for one call."),
    Column::new(
        "binary RPC",
        "num",
        "The call in the protocol that Cleave uses between nodes.",
    ),
    Column::new("gRPC", "num", "The same call as Protocol Buffers over HTTP/2."),
    Column::new("JSON", "num", "The same call as JSON over HTTP."),
];

/// The measurements of binary RPC, gRPC and JSON.
#[derive(Clone, Copy)]
pub struct Comparison([Measurement; 3]);

pub async fn compare(report: OnProgress<'_>) -> Result<StepResult, String> {
    move_together(report).await?;
    let product = shop::first_product().await?;
    let measure = async |protocol, name: &str| {
        report(format!("Calling the catalog with {name} …"));
        let request = MeasurementRequest {
            protocol,
            interface: "shop:catalog/catalog".to_owned(),
            function: "get-product".to_owned(),
            args: json!({ "id": product }),
        };
        let measured = api::send(&endpoints::MEASURE_CALL, &request).await;
        measured.map_err(problem_text)
    };
    let grpc = measure(CallProtocol::Grpc, "gRPC").await?;
    let json = measure(CallProtocol::Json, "JSON").await?;
    split_catalog(report).await?;
    let all = [measure(CallProtocol::Rpc, "binary RPC").await?, grpc, json];
    let [rpc, grpc, json] =
        all.map(|one| format::count(one.request.framed_bytes + one.response.framed_bytes));
    let finding =
        format!("Request and response take {rpc} bytes as binary RPC, {grpc} as gRPC and {json} as JSON.");
    let payloads = all.map(|one| one.request.payload_bytes + one.response.payload_bytes);
    let mut result = StepResult::new(finding)
        .claim(
            payloads[0].max(payloads[1]) < payloads[2],
            "JSON was not the largest payload for this product.",
        )
        .number("call", format!("get-product(\"{product}\")"))
        .link("/handlers/catalog", "The interface");
    result.protocols = Some(Comparison(all));
    Ok(result)
}

impl Comparison {
    pub fn view(self) -> AnyView {
        let row = |name: &'static str, value: fn(Measurement) -> String| {
            let cells = self.0.map(|one| view! { <td class="num">{value(one)}</td> });
            view! { <tr><th scope="row">{name}</th>{cells}</tr> }.into_any()
        };
        let rows = [
            row("request: payload bytes", |one| {
                format::count(one.request.payload_bytes)
            }),
            row("request: bytes with headers", |one| {
                format::count(one.request.framed_bytes)
            }),
            row("response: payload bytes", |one| {
                format::count(one.response.payload_bytes)
            }),
            row("response: bytes with headers", |one| {
                format::count(one.response.framed_bytes)
            }),
            row("time", |one| format::duration(one.median_ns)),
        ];
        let Measurement {
            calls, warmup_calls, ..
        } = self.0[0];
        let method = format!(
            "Medians of {calls} calls in a row on one connection, after {warmup_calls} for warm-up. The time runs from \
             sending the encoded request to receiving the whole response. Each call crosses one socket: binary RPC goes \
             over QUIC with TLS to the catalog's own process, the others over TCP without TLS to the ingress, with the \
             catalog in its process. Headers include the protocol's frames and a trace context, but nothing of TCP, QUIC \
             or TLS."
        );
        view! {
            <table class="protocols">
                {table::head(&COLUMNS)}
                <tbody>{rows}</tbody>
            </table>
            {table::explanations(&COLUMNS)}
            <p class="protocols-method small soft">{method}</p>
        }
        .into_any()
    }
}
