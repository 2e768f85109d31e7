//! Converts each call of an import that another handler serves to a `Call`.
//!
//! If the function's error type has the case `call-failed`, a failed call is returned there. Otherwise it traps the
//! caller with the reason. For sampled calls, the time spent here counts as the caller's outgoing time. Each function
//! has its own bound dispatcher, so that a call does not look up its route. A call whose callee the guest has selected by
//! name goes to the router, and so does one to another part of the same file.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatcher, FileInstance, PartAddress, Reply};
use cleave_call::policy::did_not_run;
use cleave_call::wit_type::CallFailed;
use cleave_protocol::api::handlers::ImportKind;
use cleave_protocol::value::{put_bytes, put_leb};
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName, TypeHash};
use wasmtime::StoreContextMut;
use wasmtime::component::{Accessor, Linker, LinkerInstance};

use super::artifact::{Artifact, ImportedFunction};
use super::codec::{Lifted, Lowered};
use super::parts::{Part, ended_error};
use super::span_details;
use super::store_state::StoreState;

/// A failed call that the function's type cannot report. It traps the caller.
#[derive(Debug, thiserror::Error)]
#[error("`{function}` failed: {error}")]
pub(super) struct FailedCall {
    pub(super) function: Arc<FunctionPath>,
    pub(super) error: CallError,
}

/// An imported function that a handler or a built-in service provides.
pub(super) struct RemoteImport {
    pub(super) route: Dispatcher,
    pub(super) function: Arc<FunctionPath>,
    /// `None` for built-in interfaces, whose types are defined by the platform.
    pub(super) hash: Option<TypeHash>,
    call_failed: Option<CallFailed>,
    /// What to use instead, if the interface is one of a platform.
    alternative: Option<&'static str>,
    /// The position and the name of the provider, if it is another part of the same file.
    part: Option<(usize, HandlerName)>,
}

/// The handler whose imports are defined.
#[derive(Clone, Copy)]
pub(super) struct Importer<'i> {
    pub(super) name: &'i HandlerName,
    pub(super) part: Option<&'i Part>,
    pub(super) router: &'i Dispatcher,
}

/// Ends a file instance after its request unless a call between its parts has left the callee in a known state.
struct EndUnlessReturned(Option<Arc<FileInstance>>);

impl Drop for EndUnlessReturned {
    fn drop(&mut self) {
        if let Some(file) = &self.0 {
            file.end_after_request();
        }
    }
}

impl RemoteImport {
    /// Creates the call that a guest makes. If the guest has selected the callee by name, also returns the router, which
    /// then dispatches the call instead of the bound route.
    pub(super) fn outgoing_call(
        &self,
        guest: &mut StoreState,
        args: Bytes,
        began: Option<Instant>,
    ) -> Result<(Call, Option<Dispatcher>), CallError> {
        // Any other import without a grant has prevented the deployment.
        let interface = &self.function.interface;
        if self.alternative.is_some() && !guest.policy.grants.allows_interface(interface) {
            let message = format!(
                "`{interface}` is not in `interfaces` of {}",
                guest.policy.section(&guest.handler)
            );
            return Err(CallError::new(ErrorCode::Rejected, message));
        }

        let mut call = guest.outgoing_call(&self.function, self.hash, args, began);
        if let Some((position, name)) = &self.part {
            call.handler = Some(name.clone());
            call.hop = guest.call.hop;
            call.part = Some(PartAddress {
                file: guest.file_instance().ok_or_else(|| ended_error(name))?,
                position: *position,
            });
            return Ok((call, Some(Arc::clone(&guest.router))));
        }

        // Built-in services are no handlers, so a selection stays for the next call of one.
        let selected = self.hash.and_then(|_| guest.call.callee.take());
        let Some(callee) = selected else {
            return Ok((call, None));
        };
        call.handler = Some((*callee)?);
        Ok((call, Some(Arc::clone(&guest.router))))
    }

    /// Returns the reply, or the error as a value if the function's type has a case for it.
    pub(super) fn lower<const R: usize>(
        &self,
        outcome: Result<Reply, CallError>,
    ) -> Result<Lowered<R>, FailedCall> {
        let outcome = outcome.map_err(|error| self.add_alternative(error));
        match (outcome, self.call_failed) {
            (Ok(reply), _) => Ok(Lowered::reply(reply.value, reply.span)),
            (Err(error), Some(case)) => Ok(Lowered::reply(encode_call_failed(case, &error), None)),
            (Err(error), None) => Err(FailedCall {
                function: Arc::clone(&self.function),
                error,
            }),
        }
    }

    fn add_alternative(&self, mut error: CallError) -> CallError {
        if let Some(alternative) = self.alternative.filter(|_| error.code == ErrorCode::NotFound) {
            error.message = format!(
                "{}; Cleave does not provide it either: {alternative}",
                error.message
            );
        }
        error
    }
}

/// Dispatches a call that may go to another part of the same file.
pub(super) async fn dispatch_watched(route: &Dispatcher, call: Call) -> Result<Reply, CallError> {
    let mut guard = EndUnlessReturned(call.file_instance());
    let callee = call.handler.clone();
    let outcome = route.dispatch(call).await;

    let has_failed = |error| callee.is_some_and(|callee| !did_not_run(error, &callee));
    if !outcome.as_ref().is_err_and(has_failed) {
        guard.0 = None;
    }
    outcome
}

/// The result of a call in `R` flat slots.
type CallFuture<'a, const R: usize> = Box<dyn Future<Output = wasmtime::Result<Lowered<R>>> + Send + 'a>;
type BlockingCall<const R: usize> =
    dyn Fn(StoreContextMut<'_, StoreState>, Bytes, Option<Instant>) -> CallFuture<'_, R> + Send + Sync;
type ConcurrentCall<const R: usize> =
    dyn Fn(&Accessor<StoreState>, Bytes, Option<Instant>) -> Pin<CallFuture<'_, R>> + Send + Sync;

/// A function that gets the encoded arguments of an import. It is boxed because wasmtime generates kilobytes of code for
/// each type of function, and again for each number of parameters.
pub(super) enum HostFunction<const R: usize> {
    /// The store waits for it.
    Blocking(Box<BlockingCall<R>>),
    /// The other calls of the store continue.
    Concurrent(Box<ConcurrentCall<R>>),
}

/// The implementation of an import.
pub(super) trait Import {
    /// Returns it as a function with `R` flat results.
    fn into_function<const R: usize>(self) -> HostFunction<R>;
}

/// Defines every import that is not a host capability, for instances with one call at a time.
pub(super) fn define(
    linker: &mut Linker<StoreState>,
    artifact: &Artifact,
    importer: Importer<'_>,
) -> wasmtime::Result<()> {
    define_each(linker, artifact, importer, |import, _| import)
}

/// Defines every import that is not a host capability. `implement` creates the implementation of a function.
pub(super) fn define_each<I: Import>(
    linker: &mut Linker<StoreState>,
    artifact: &Artifact,
    importer: Importer<'_>,
    implement: impl Fn(RemoteImport, &ImportedFunction) -> I,
) -> wasmtime::Result<()> {
    let router = importer.router;
    for interface in &artifact.imports {
        if !matches!(interface.kind, ImportKind::Handler | ImportKind::BuiltIn) {
            continue;
        }
        let mut instance = interface.place_in(linker)?;
        for function in &interface.functions {
            let route = Arc::clone(router).bind(importer.name, None, &function.path);
            let import = RemoteImport {
                route: route.unwrap_or_else(|| Arc::clone(router)),
                function: Arc::clone(&function.path),
                hash: (interface.kind == ImportKind::Handler).then_some(function.hash),
                call_failed: function.ty.call_failed(),
                alternative: interface.alternative,
                part: importer
                    .part
                    .and_then(|part| part.provider(&function.path.interface)),
            };
            define_function(&mut instance, function, implement(import, function))?;
        }
    }
    Ok(())
}

fn define_function(
    instance: &mut LinkerInstance<'_, StoreState>,
    function: &ImportedFunction,
    import: impl Import,
) -> wasmtime::Result<()> {
    let name = &function.path.function;
    // Flat values use exactly this number of slots. Values in memory do not depend on it.
    let params = function.ty.flat_params().unwrap_or(0);
    match function.ty.flat_results().unwrap_or(0) {
        0 => import.into_function::<0>().define(instance, name, params),
        _ => import.into_function::<1>().define(instance, name, params),
    }
}

impl<const R: usize> HostFunction<R> {
    fn define(
        self,
        instance: &mut LinkerInstance<'_, StoreState>,
        name: &str,
        params: usize,
    ) -> wasmtime::Result<()> {
        macro_rules! by_count {
            ($($count:literal)*) => {
                match params {
                    $($count => self.wrap::<$count>(instance, name),)*
                    more => wasmtime::bail!("`{name}` has {more} flat parameters, but the maximum is 16"),
                }
            };
        }
        by_count!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16)
    }

    fn wrap<const P: usize>(
        self,
        instance: &mut LinkerInstance<'_, StoreState>,
        name: &str,
    ) -> wasmtime::Result<()> {
        match self {
            Self::Blocking(call) => instance.func_wrap_async(name, move |store, args: Lifted<P>| {
                call(store, args.bytes, args.started_at)
            }),
            Self::Concurrent(call) => instance
                .func_wrap_concurrent(name, move |accessor, args: Lifted<P>| {
                    call(accessor, args.bytes, args.started_at)
                }),
        }
    }
}

impl Import for RemoteImport {
    fn into_function<const R: usize>(self) -> HostFunction<R> {
        let outgoing = Arc::new(self);
        HostFunction::Blocking(Box::new(move |store, args, began| {
            let outgoing = Arc::clone(&outgoing);
            Box::new(async move { call(store, &outgoing, args, began).await })
        }))
    }
}

async fn call<const R: usize>(
    mut store: StoreContextMut<'_, StoreState>,
    outgoing: &RemoteImport,
    args: Bytes,
    began: Option<Instant>,
) -> wasmtime::Result<Lowered<R>> {
    store.data_mut().call.has_called = true;
    let _waiting = store.data().call.outgoing_time.begin(began);
    // Copying large arguments is the caller's work.
    span_details::sample_host_call(&mut store);
    store.data().cpu_permit.clock.enter_callee();
    let outcome = match outgoing.outgoing_call(store.data_mut(), args, began) {
        Ok((call, None)) => outgoing.route.dispatch(call).await,
        Ok((call, Some(router))) => Box::pin(dispatch_watched(&router, call)).await,
        Err(error) => Err(error),
    };
    store.data().cpu_permit.clock.leave_callee();
    Ok(outgoing.lower(outcome)?)
}

/// Encodes `err(call-failed({ code, message, retryable }))` of a `result<T, E>`.
fn encode_call_failed(case: CallFailed, error: &CallError) -> Bytes {
    let mut out = Vec::with_capacity(16 + error.message.len());
    out.push(1);
    put_leb(&mut out, u64::from(case.case));
    put_leb(&mut out, error.code as u64);
    put_bytes(&mut out, error.message.as_bytes());
    out.push(u8::from(error.is_retryable()));
    out.into()
}
