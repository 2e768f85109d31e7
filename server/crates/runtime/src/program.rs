//! Runs programs: handlers that export `wasi:cli/run`.
//!
//! Each run gets an instance that no other call uses, with its own arguments and standard input. What the program
//! prints becomes log lines, and goes to the client of the API that waits for it. Its exit code is the result, also if it
//! ends by `wasi:cli/exit`.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::Call;
use cleave_call::telemetry::{OpenSpan, Propagated};
use cleave_call::wit_type::{FunctionType, WitType};
use cleave_protocol::builtin::program::{ProgramInput, encode_exit_code};
use cleave_protocol::{CallError, HandlerName, TraceContext};
use wasmtime_wasi::p2::pipe::MemoryInputPipe;
use wasmtime_wasi::{I32Exit, WasiCtxBuilder};

use super::Runtime;
use super::deployed::{Deployed, FunctionIndex};
use super::host::{OutputPipe, Stdio};
use super::instance_stats::TerminationReason;
use super::invocation::Invocation;
use super::serve::{Completed, admit, begin_call, handler_unloaded, record_failure, wait_for_cpu};
use super::shared;
use super::span_details::SpanDetails;
use super::store_state::CallContext;

/// The function of a program, and its input and output for one run.
pub(super) struct ProgramCall {
    pub(super) function: FunctionIndex,
    pub(super) io: Arc<ProgramIo>,
}

/// The input and the output of one run.
pub(super) struct ProgramIo {
    input: ProgramInput,
    output: Arc<OutputPipe>,
}

impl ProgramCall {
    pub(super) fn new(function: FunctionIndex, input: ProgramInput) -> Self {
        let output = Arc::default();
        let io = Arc::new(ProgramIo { input, output });
        Self { function, io }
    }
}

/// Returns the type of `run` with the input as parameters and the exit code as result.
pub(super) fn run_type() -> FunctionType {
    let list = |ty| WitType::List(Box::new(ty));
    FunctionType {
        params: vec![
            ("arguments".to_owned(), list(WitType::String)),
            ("stdin".to_owned(), list(WitType::U8)),
        ],
        result: Some(WitType::Result(None, Some(Box::new(WitType::U32)))),
        is_async: false,
    }
}

/// Connects an instance to the input and output of a program. Like a shell, it passes the name as the first argument.
pub(super) fn connect(wasi: &mut WasiCtxBuilder, stdio: &Stdio, handler: &HandlerName, io: &ProgramIo) {
    wasi.arg(handler.as_str())
        .args(&io.input.arguments)
        .stdin(MemoryInputPipe::new(io.input.stdin.clone()));
    stdio.copy_to(&io.output);
}

/// Returns the result of a program that has ended by `wasi:cli/exit`. wasmtime reports this as an error.
pub(super) fn exit_result(error: &wasmtime::Error, call: &CallContext) -> Option<Bytes> {
    let I32Exit(code) = error.downcast_ref::<I32Exit>()?;
    call.program.as_ref()?;
    Some(encode_exit_code(code.cast_unsigned()))
}

/// Completes the value that `run` has returned. In WIT, its error has no code.
pub(super) fn add_exit_code(value: &mut Bytes) {
    if **value == [1] {
        *value = encode_exit_code(1);
    }
}

impl Runtime {
    /// Runs a program to its end. The run fails if a part of its output does not reach its reader.
    pub(super) async fn run_program(
        &self,
        deployed: &Arc<Deployed>,
        program: ProgramCall,
        call: Call,
        arrived: Option<Instant>,
        span: Option<&mut OpenSpan>,
    ) -> Result<Completed, CallError> {
        let output = Arc::clone(&program.io.output);
        let has_reader = call.caller == HandlerName::cli();
        let (function, deadline, trace) = (Arc::clone(&call.function), call.deadline, call.trace);
        let new_call = || Call {
            caller: deployed.name.clone(),
            handler: None,
            part: None,
            function: Arc::clone(&function),
            type_hash: None,
            args: Bytes::new(),
            deadline,
            // The program has not made these calls, so they get no spans.
            trace: TraceContext {
                sampled: false,
                ..trace
            },
            propagated: Propagated::default(),
            hop: 0,
            lift_ns: 0,
            body: None,
        };

        let sending = async {
            let sent = if has_reader { output.send(&deployed.router, new_call).await } else { Ok(()) };
            output.close();
            sent
        };
        let running = async {
            let outcome = match &deployed.shared {
                Some(pool) => {
                    Box::pin(shared::call(
                        pool,
                        deployed,
                        Invocation::Program(program),
                        call,
                        arrived,
                        span,
                    ))
                    .await
                }
                None => Box::pin(self.run_in_own_instance(deployed, program, call, arrived, span)).await,
            };
            output.close();
            outcome
        };
        let (sent, outcome) = tokio::join!(sending, running);
        outcome.and_then(|completed| sent.map(|()| completed))
    }

    /// Runs a program without async functions.
    async fn run_in_own_instance(
        &self,
        deployed: &Arc<Deployed>,
        program: ProgramCall,
        call: Call,
        arrived: Option<Instant>,
        mut span: Option<&mut OpenSpan>,
    ) -> Result<Completed, CallError> {
        let parsed = arrived.map(|arrived| arrived.elapsed());
        let function = deployed.function(program.function).ok_or_else(handler_unloaded)?;
        let (mut checkout, turn) = admit(deployed, None, &call, span.as_deref_mut()).await?;
        if checkout.uses() > 0 {
            checkout.end(TerminationReason::FreshPolicy);
        }
        let context = CallContext {
            program: Some(program.io),
            ..CallContext::from_call(&call, SpanDetails::of(span.as_deref_mut(), call.deadline))
        };
        let cold = begin_call(&mut checkout, context).await?;
        wait_for_cpu(&mut checkout, turn, &call).await?;
        let (_, Some(instance)) = checkout.parts() else {
            return Err(handler_unloaded());
        };
        let since = arrived.map(|_| Instant::now());
        let run = instance.call(&self.executor, deployed, function, Bytes::new(), since);
        let outcome = Box::pin(run).await;
        match outcome {
            Ok(mut finished) => {
                add_exit_code(&mut finished.value);
                finished.measure(arrived, parsed, since);
                checkout.end(TerminationReason::FreshPolicy);
                Ok(Completed {
                    finished,
                    returns_result: true,
                    cold,
                })
            }
            Err(error) => {
                let end = record_failure(deployed, instance, &error, span);
                checkout.end(end);
                Err(error)
            }
        }
    }
}
