//! `call-measurements`: repeats a call as binary RPC, gRPC or JSON, and measures its time and its bytes.
//!
//! The protocols get equal conditions: one call after the other, each with a new trace context that is not sampled, and
//! the time from sending the encoded request to receiving the whole response. The only target of gRPC and JSON is this
//! node's own ingress.

mod ingress_client;

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch};
use cleave_call::json;
use cleave_call::telemetry::{Propagated, redact_error, unsampled_context};
use cleave_common::{api_cpu, statistics};
use cleave_ingress::CallableFunction;
use cleave_load_generator::worker_thread::WorkerThread;
use cleave_protocol::api::calls::{CallProtocol, Measurement, MeasurementRequest, MessageSize};
use cleave_protocol::{FunctionPath, HandlerName};

use self::ingress_client::IngressCall;
use super::calls::find_remotable;
use super::extract::JsonBody;
use super::{AppState, JsonResult};
use crate::ApiError;
use crate::Context;

const WARMUP_CALLS: usize = 20;
/// An odd number, so that the median is a measured value.
const CALLS: usize = 101;
/// Time limit of all calls together.
const TIMEOUT: Duration = Duration::from_secs(60);

/// One measured call. Its sizes are those of the request and of the response.
struct Sample {
    duration: Duration,
    payload_bytes: [usize; 2],
    framed_bytes: [usize; 2],
}

pub(super) async fn measure(
    app: AppState,
    JsonBody(request): JsonBody<MeasurementRequest>,
) -> JsonResult<Measurement> {
    let function = find_remotable(&app, &request.interface, &request.function)?;
    let named = if request.args.is_null() { serde_json::json!({}) } else { request.args };
    let args = json::encode_named_arguments(&function.ty, &named)
        .map_err(|error| ApiError::from_json_error(&error, "/args"))?;
    let is_busy = |_| ApiError::too_many_requests("another measurement is running; wait for its end");
    let running = Arc::clone(&app.measuring).try_lock_owned().map_err(is_busy)?;
    let deadline = Instant::now() + TIMEOUT;
    let (path, payload) = match request.protocol {
        CallProtocol::Rpc => {
            let calls = repeat_rpc(&app, &function, args, deadline);
            return api_cpu::exclude(calls).await.map(Json);
        }
        protocol => encode(&app, &function.path, protocol, (&named, &args))?,
    };
    let call = IngressCall {
        is_grpc: request.protocol == CallProtocol::Grpc,
        path,
        payload: payload.into(),
        deadline,
    };
    let ingress = app.home.status().ingress;
    // On a thread of its own, the client and the server wake each other as two processes do.
    let thread = WorkerThread::spawn(0, move || async move {
        let _running = running;
        tokio::time::timeout_at(deadline.into(), api_cpu::count(call.measure(&ingress))).await?
    });
    let failed = |error| ApiError::bad_gateway(format!("a call of `{}` failed: {error}", function.path));
    thread.map_err(failed)?.join().await.map(Json).map_err(failed)
}

/// Returns the path and the payload of a request to the ingress.
fn encode(
    context: &Context,
    path: &FunctionPath,
    protocol: CallProtocol,
    (named, args): (&serde_json::Value, &[u8]),
) -> Result<(String, Vec<u8>), ApiError> {
    let api = context.home.public_api();
    let name = path.interface.unversioned();
    let mut functions = api.interfaces.iter().flat_map(|interface| &interface.functions);
    let Some(function) = functions.find(|function| *function.path == *path) else {
        return Err(ApiError::not_found(format!(
            "`{name}` is not public; add the line `[public.\"{name}\"]` to cleave.toml, and start Cleave again"
        )));
    };
    if !matches!(function.gate, Ok(None)) {
        return Err(ApiError::invalid(format!(
            "`{path}` needs headers; measure it with a scenario of `cleave load`"
        )));
    }
    if protocol == CallProtocol::Json {
        let path = format!("/~ingress/{name}/{}", path.function);
        return Ok((path, named.to_string().into()));
    }
    let unfit = |reason: &dyn Display| ApiError::invalid(format!("`{path}` does not fit gRPC: {reason}"));
    let binding = function.binding.as_ref().map_err(|reason| unfit(reason))?;
    let mut message = Vec::new();
    let encoded = binding.encode_request(args, &mut message);
    encoded.map_err(|error| unfit(&error))?;
    Ok((binding.path().to_owned(), message))
}

async fn repeat_rpc(
    context: &Context,
    function: &CallableFunction,
    args: Bytes,
    deadline: Instant,
) -> Result<Measurement, ApiError> {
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
            trace: unsampled_context(),
            propagated: Propagated::default(),
            hop: 0,
            lift_ns: 0,
            part: None,
            body: None,
        };
        let began = Instant::now();
        let reply = context.router.dispatch(call).await;
        let duration = began.elapsed();
        let secrets = context.recorder.secrets();
        let reply = reply.map_err(|error| ApiError::from_call_error(&redact_error(secrets, error)))?;
        if reply.call_head_bytes == 0 || reply.is_err {
            let reason = format!("`{path}` must succeed, and `{handler}` must have a process of its own");
            return Err(ApiError::invalid(format!(
                "{reason}; change the arguments or the placement"
            )));
        }
        let sent = args.len();
        let received = reply.value.len();
        // The head of this reply can only be a status byte and the length in the shortest LEB128.
        let reply_head_bytes = 1 + received.max(1).ilog2() as usize / 7 + 1;
        samples.push(Sample {
            duration,
            payload_bytes: [sent, received],
            framed_bytes: [
                usize::from(reply.call_head_bytes) + sent,
                reply_head_bytes + received,
            ],
        });
    }
    Ok(summarize(&samples))
}

/// Returns the medians of the calls after the warm-up.
fn summarize(samples: &[Sample]) -> Measurement {
    let median = |value: &dyn Fn(&Sample) -> u64| {
        let mut values: Vec<u64> = samples.iter().skip(WARMUP_CALLS).map(value).collect();
        statistics::median(&mut values)
    };
    let [request, response] = [0, 1].map(|side| MessageSize {
        payload_bytes: median(&|sample| sample.payload_bytes[side] as u64),
        framed_bytes: median(&|sample| sample.framed_bytes[side] as u64),
    });
    Measurement {
        warmup_calls: WARMUP_CALLS as u32,
        calls: CALLS as u32,
        median_ns: median(&|sample| sample.duration.as_nanos() as u64),
        request,
        response,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn medians_leave_out_the_warmup() {
        let numbers = std::iter::repeat_n(1_000, WARMUP_CALLS).chain((1..=101).rev());
        let sample = |number: usize| Sample {
            duration: Duration::from_nanos((number * number) as u64),
            payload_bytes: [number, number + 1],
            framed_bytes: [number + 2, number + 3],
        };
        let Measurement {
            median_ns,
            request,
            response,
            ..
        } = summarize(&Vec::from_iter(numbers.map(sample)));
        assert_eq!(median_ns, 51 * 51);
        assert_eq!((request.payload_bytes, response.payload_bytes), (51, 52));
        assert_eq!((request.framed_bytes, response.framed_bytes), (53, 54));
    }
}
