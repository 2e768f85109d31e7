//! `call-measurements`: repeats a call as binary RPC, gRPC or JSON, and measures its time and its bytes.
//!
//! The protocols get equal conditions: one call after the other, each with a new trace context that is not sampled, and
//! the time from sending the encoded request to receiving the whole response. The only target of gRPC and JSON is this
//! node's own ingress.

mod ingress_client;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::extract::State;
use bytes::{Bytes, BytesMut};
use cleave_core::dispatch::{Call, Dispatch};
use cleave_core::json;
use cleave_core::telemetry::{new_span_id, new_trace_id, redact_error};
use protocol::api::calls::{CallProtocol, Measurement, MeasurementRequest, MessageSize};
use protocol::frame::{self, ReplyHead};
use protocol::{HandlerName, TraceContext};

use self::ingress_client::IngressCall;
use super::AppState;
use super::calls::find_function;
use super::extract::JsonBody;
use crate::error::Failure;
use crate::{CallableFunction, Context};

const WARMUP_CALLS: usize = 20;
/// An odd number, so that the median is a measured value.
const CALLS: usize = 101;
/// Time limit of all calls together.
const TIMEOUT: Duration = Duration::from_secs(60);

/// One measured call. Its sizes are those of the request and of the response.
struct Sample {
    duration: Duration,
    payload_bytes: [u64; 2],
    framed_bytes: [u64; 2],
}

pub(super) async fn measure(
    State(shared): State<AppState>,
    JsonBody(request): JsonBody<MeasurementRequest>,
) -> Result<Json<Measurement>, Failure> {
    let context = &shared.context;
    let function = find_function(context, &request.interface, &request.function)?;
    if let Some(obstacle) = function.ty.remote_call_obstacle() {
        let detail = format!(
            "`{}` uses a {obstacle}, which cannot be sent to another process",
            function.path
        );
        return Err(Failure::not_remotable(detail));
    }
    let named = if request.args.is_null() { serde_json::json!({}) } else { request.args };
    let args = json::encode_named_arguments(&function.ty, &named);
    let args = args.map_err(|error| Failure::from_json_error(&error, "/args"))?;
    let running = Arc::clone(&shared.measuring).try_lock_owned();
    let running = running
        .map_err(|_| Failure::too_many_requests("another measurement is running; wait for its end"))?;
    let deadline = Instant::now() + TIMEOUT;
    let call = match request.protocol {
        CallProtocol::Rpc => {
            return repeat_rpc(context, &function, args, deadline)
                .await
                .map(summarize);
        }
        CallProtocol::Grpc => IngressCall::grpc(context, &function.path, &args)?,
        CallProtocol::Json => IngressCall::json(context, &function.path, &named)?,
    };
    call.repeat(deadline, running).await.map(summarize)
}

async fn repeat_rpc(
    context: &Context,
    function: &CallableFunction,
    args: Bytes,
    deadline: Instant,
) -> Result<Vec<Sample>, Failure> {
    let CallableFunction { handler, path, .. } = function;
    let mut samples = Vec::new();
    for _ in 0..WARMUP_CALLS + CALLS {
        let call = Call {
            caller: HandlerName::cli(),
            handler: Some(handler.clone()),
            function: Arc::clone(path),
            type_hash: None,
            args: args.clone(),
            deadline,
            trace: new_trace(),
            hop: 0,
            lift_ns: 0,
            body: None,
        };
        let began = Instant::now();
        let reply = context.router.dispatch(call).await;
        let duration = began.elapsed();
        let secrets = context.recorder.secrets();
        let reply = reply.map_err(|error| Failure::from_call_error(&redact_error(secrets, error)))?;
        if reply.call_head_bytes == 0 {
            return Err(Failure::invalid(format!(
                "`{handler}` does not run in a process of its own, so no binary RPC is sent; change the placement"
            )));
        }
        if reply.is_err {
            return Err(Failure::invalid(format!(
                "`{path}` returned an error; pass arguments with which it succeeds"
            )));
        }
        let payload_bytes = [args.len() as u64, reply.value.len() as u64];
        let head_bytes = [
            u64::from(reply.call_head_bytes),
            reply_head_bytes(reply.value.len()),
        ];
        samples.push(Sample {
            duration,
            payload_bytes,
            framed_bytes: [0, 1].map(|side| head_bytes[side] + payload_bytes[side]),
        });
    }
    Ok(samples)
}

/// Returns the length of the head before a result. It has only one valid encoding.
fn reply_head_bytes(len: usize) -> u64 {
    let head = ReplyHead {
        status: frame::Status::Ok,
        stages: None,
        len,
        has_body: false,
    };
    let mut encoded = BytesMut::new();
    frame::encode_reply(&head, &mut encoded);
    encoded.len() as u64
}

fn new_trace() -> TraceContext {
    TraceContext {
        trace_id: new_trace_id(),
        span_id: new_span_id(),
        sampled: false,
    }
}

/// Returns the medians of the calls after the warm-up.
fn summarize(samples: Vec<Sample>) -> Json<Measurement> {
    let median = |value: &dyn Fn(&Sample) -> u64| {
        let mut values: Vec<u64> = samples.iter().skip(WARMUP_CALLS).map(value).collect();
        *values.select_nth_unstable(CALLS / 2).1
    };
    let [request, response] = [0, 1].map(|side| MessageSize {
        payload_bytes: median(&|sample| sample.payload_bytes[side]),
        framed_bytes: median(&|sample| sample.framed_bytes[side]),
    });
    Json(Measurement {
        warmup_calls: WARMUP_CALLS as u32,
        calls: CALLS as u32,
        median_ns: median(&|sample| sample.duration.as_nanos() as u64),
        request,
        response,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_leave_out_the_warmup() {
        let numbers = std::iter::repeat_n(1_000, WARMUP_CALLS).chain((1..=101).rev());
        let sample = |number: u64| Sample {
            duration: Duration::from_nanos(number * number),
            payload_bytes: [number, number + 1],
            framed_bytes: [number + 2, number + 3],
        };
        let Json(Measurement {
            median_ns,
            request,
            response,
            ..
        }) = summarize(numbers.map(sample).collect());
        assert_eq!(median_ns, 51 * 51);
        assert_eq!((request.payload_bytes, response.payload_bytes), (51, 52));
        assert_eq!((request.framed_bytes, response.framed_bytes), (53, 54));
    }
}
