//! `CodecLoopback`: the transport `codec`, which encodes calls within a process as if they crossed the network.
//!
//! Calls and replies are encoded into the same frames that a peer would receive, and decoded again. Deadlines, limits
//! and errors are the same too. The additional latency compared to `direct` is therefore the cost of framing. Streamed
//! bodies are passed on as they are.

use std::sync::Arc;
use std::time::Instant;

use arc_swap::ArcSwap;
use bytes::{Bytes, BytesMut};
use cleave_call::dispatch::{
    BodyStream, Call, Dispatch, Dispatcher, FileInstance, PartAddress, Reply, ReplyFuture, check_result,
};
use cleave_call::telemetry::Propagated;
use cleave_protocol::frame::{self, FrameError, Status, TABLE_ENTRIES_MAX};
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName, TypeHash};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;

use super::frame_io::encode_call_head;
use super::incoming_call::{CallTimestamps, encode_reply};

/// A dispatcher that sends calls through the wire format.
pub struct CodecLoopback {
    local: Dispatcher,
    tables: ArcSwap<Tables>,
    /// Locked while a table grows.
    tables_lock: Mutex<()>,
}

/// Ids of callers and functions, in both directions. Entries are never removed.
#[derive(Clone, Default)]
struct Tables {
    callers: Vec<HandlerName>,
    functions: Vec<FunctionKey>,
    caller_ids: FxHashMap<HandlerName, u32>,
    function_ids: FxHashMap<FunctionKey, u32>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct FunctionKey {
    handler: HandlerName,
    path: Arc<FunctionPath>,
    type_hash: Option<TypeHash>,
}

impl CodecLoopback {
    /// Wraps a dispatcher, which receives the decoded calls.
    pub fn wrap(local: Dispatcher) -> Dispatcher {
        Arc::new(Self {
            local,
            tables: ArcSwap::default(),
            tables_lock: Mutex::default(),
        })
    }

    async fn call(&self, mut call: Call) -> Result<Reply, CallError> {
        let began = Instant::now();
        call.check_args()?;
        let sampled = call.trace.sampled;
        let sent = self.encode(&call)?;
        let body = call.body.take();
        let file = call.file_instance();
        drop(call);
        let sent_ns = if sampled { began.elapsed().as_nanos() as u64 } else { 0 };
        let (answer, body) = self
            .serve(sent.freeze(), body)
            .await
            .map_err(|error| frame_error(&error))?;
        let answered =
            decode_reply(&answer, sampled, file.as_deref()).map_err(|error| frame_error(&error))?;
        answered.map(|reply| Reply {
            sent_ns,
            body,
            ..reply
        })
    }

    fn encode(&self, call: &Call) -> Result<BytesMut, CallError> {
        let handler = call.handler.clone().ok_or_else(|| {
            let message = format!("`{}` was encoded before its handler was resolved", call.function);
            CallError::new(ErrorCode::Internal, message)
        })?;
        let function = FunctionKey {
            handler,
            path: Arc::clone(&call.function),
            type_hash: call.type_hash,
        };
        let (caller, function) = self.ids(&call.caller, &function)?;
        let mut bytes = encode_call_head(call, caller, function, call.args.len());
        bytes.extend_from_slice(&call.args);
        Ok(bytes)
    }

    /// Returns the ids of a caller and a function, and assigns missing ones.
    fn ids(&self, caller: &HandlerName, function: &FunctionKey) -> Result<(u32, u32), CallError> {
        let find = |tables: &Tables| {
            let caller = tables.caller_ids.get(caller)?;
            Some((*caller, *tables.function_ids.get(function)?))
        };
        if let Some(ids) = find(&self.tables.load()) {
            return Ok(ids);
        }
        let _one_at_a_time = self.tables_lock.lock();
        let mut tables = Tables::clone(&self.tables.load());
        if tables.callers.len().max(tables.functions.len()) >= TABLE_ENTRIES_MAX {
            let message = "all function ids are in use; restart this node";
            return Err(CallError::new(ErrorCode::Overloaded, message));
        }
        if !tables.caller_ids.contains_key(caller) {
            let id = tables.callers.len() as u32;
            tables.callers.push(caller.clone());
            tables.caller_ids.insert(caller.clone(), id);
        }
        if !tables.function_ids.contains_key(function) {
            let id = tables.functions.len() as u32;
            tables.functions.push(function.clone());
            tables.function_ids.insert(function.clone(), id);
        }
        let ids = find(&tables).expect("both were just added");
        self.tables.store(Arc::new(tables));
        Ok(ids)
    }

    /// Acts as the callee: decodes a call, runs it and encodes the reply. The bodies are those of the call and the
    /// reply.
    async fn serve(
        &self,
        mut bytes: Bytes,
        body: Option<BodyStream>,
    ) -> Result<(Bytes, Option<BodyStream>), FrameError> {
        let arrived = Instant::now();
        let (head, taken) = frame::decode_call(&bytes)?.ok_or(FrameError::CutShort)?;
        let args = bytes.split_off(taken + head.propagated_len + head.part_len);
        let part = bytes.split_off(taken + head.propagated_len);
        let part = (head.part_len > 0)
            .then(|| PartAddress::decode(&part))
            .transpose()?;
        let propagated = Propagated::decode(bytes.get(taken..).unwrap_or_default());
        let call = {
            let tables = self.tables.load();
            let function = tables.functions.get(head.function as usize);
            let caller = tables.callers.get(head.caller as usize);
            let (Some(function), Some(caller)) = (function, caller) else {
                return Err(FrameError::Malformed("table id"));
            };
            Call {
                caller: caller.clone(),
                handler: Some(function.handler.clone()),
                function: Arc::clone(&function.path),
                type_hash: function.type_hash,
                args,
                deadline: arrived + head.remaining,
                trace: head.trace,
                propagated,
                hop: head.hop,
                lift_ns: 0,
                part,
                body,
            }
        };
        let function = Arc::clone(&call.function);
        let file = call.file_instance();
        // The clock is read only if the caller records the stages.
        let dispatched = head.stages.then(Instant::now);
        let outcome = self.local.dispatch(call).await;
        let mut outcome = outcome.and_then(|reply| check_result(&function, &reply.value).map(|()| reply));
        let times = dispatched.map(|dispatched| CallTimestamps {
            arrived,
            dispatched,
            answered: Instant::now(),
        });
        let body = outcome.as_mut().ok().and_then(|reply| reply.body.take());
        let (mut bytes, value) = encode_reply(outcome, times.as_ref(), body.is_some(), file.as_deref());
        bytes.extend_from_slice(&value);
        Ok((bytes.freeze(), body))
    }
}

/// Decodes a reply, as the caller does.
fn decode_reply(
    bytes: &Bytes,
    staged: bool,
    file: Option<&FileInstance>,
) -> Result<Result<Reply, CallError>, FrameError> {
    let (head, taken) = frame::decode_reply(bytes, staged)?.ok_or(FrameError::CutShort)?;
    let body = bytes.slice(taken..);
    if body.len() != head.len {
        return Err(FrameError::CutShort);
    }
    if let Some(file) = file.filter(|_| head.ends_file_instance) {
        file.end_after_request();
    }
    if head.status == Status::Failed {
        return Ok(Err(frame::decode_error(&body)?));
    }
    Ok(Ok(Reply {
        is_err: head.status == Status::Err,
        stages: head.stages,
        ..Reply::new(body)
    }))
}

fn frame_error(error: &FrameError) -> CallError {
    CallError::new(
        ErrorCode::Internal,
        format!("a call could not be encoded or decoded: {error}"),
    )
}

impl Dispatch for CodecLoopback {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        Box::pin(self.call(call))
    }
}
