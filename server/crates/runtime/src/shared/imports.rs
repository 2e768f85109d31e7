//! Converts each call of an import that another handler serves to a `Call`, for shared instances. See
//! `../imports.rs` for others.
//!
//! An import that is an `async func` runs in a separate task, and the instance's other calls continue. A plain `func`
//! blocks the whole store. To avoid this, declare it as `async func` in the importer's WIT; the provider does not
//! matter. If the importer's type cannot report a failed call, the importer's call fails. For a plain `func`, the store
//! ends too.

use std::future::pending;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatcher, Reply};
use cleave_call::telemetry::outgoing_time::OutgoingCall;
use cleave_call::wit_type::FunctionType;
use cleave_common::shutdown::Tasks;
use cleave_protocol::{CallError, ErrorCode};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use wasmtime::component::{Accessor, Linker};
use wasmtime::{AsContextMut as _, StoreContextMut};

use super::{active_calls, values};
use crate::artifact::Artifact;
use crate::codec::Lowered;
use crate::failure;
use crate::imports::{HostFunction, Import, Importer, RemoteImport, define_each, dispatch_watched};
use crate::store_state::StoreState;

/// An import of a shared instance.
struct SharedImport {
    import: RemoteImport,
    tasks: Tasks,
    ty: FunctionType,
}

/// Defines every import that is not a host capability, for instances with many concurrent calls.
pub(crate) fn define(
    linker: &mut Linker<StoreState>,
    artifact: &Artifact,
    importer: Importer<'_>,
    tasks: &Tasks,
) -> wasmtime::Result<()> {
    define_each(linker, artifact, importer, |import, function| SharedImport {
        import,
        tasks: tasks.clone(),
        ty: function.ty.clone(),
    })
}

impl Import for SharedImport {
    fn into_function<const R: usize>(self) -> HostFunction<R> {
        let outgoing = Arc::new(self);
        if outgoing.ty.is_async {
            HostFunction::Concurrent(Box::new(move |accessor, args, began| {
                let outgoing = Arc::clone(&outgoing);
                Box::pin(async move { call_concurrently(accessor, &outgoing, args, began).await })
            }))
        } else {
            HostFunction::Blocking(Box::new(move |store, args, began| {
                let outgoing = Arc::clone(&outgoing);
                Box::new(async move { call_blocking(store, &outgoing, args, began).await })
            }))
        }
    }
}

/// An outgoing call, with the call that it belongs to.
struct StartedCall {
    parent: active_calls::CallId,
    cancelled: CancellationToken,
    call: Call,
    route: Dispatcher,
    waiting: OutgoingCall,
}

impl SharedImport {
    /// Creates the outgoing call and records its start. An error has the call that it belongs to, except for a guest
    /// that starts or whose own call has ended.
    fn begin_outgoing_call(
        &self,
        store: &mut StoreContextMut<'_, StoreState>,
        args: Bytes,
        began: Option<Instant>,
    ) -> wasmtime::Result<Result<StartedCall, (Option<active_calls::CallId>, CallError)>> {
        let Some(parent) = active_calls::enter_current_call(store.data_mut()) else {
            let message = format!(
                "`{}` was called while its caller served no call; call it from an exported function, and wait for the \
                 result before returning",
                self.import.function
            );
            return Ok(Err((None, CallError::new(ErrorCode::Cancelled, message))));
        };
        let guest = store.data_mut();
        let (call, router) = match self.import.outgoing_call(guest, args, began) {
            Ok(outgoing) => outgoing,
            Err(error) => return Ok(Err((Some(parent), error))),
        };
        let token = guest
            .active_calls
            .get_mut(parent)
            .map(|call| call.cancelled.clone());
        Ok(Ok(StartedCall {
            parent,
            cancelled: token.unwrap_or_default(),
            call,
            route: router.unwrap_or_else(|| Arc::clone(&self.import.route)),
            waiting: guest.call.outgoing_time.begin(None),
        }))
    }

    /// Dispatches a call in a separate task, which is aborted when the caller's own call ends.
    async fn dispatch(&self, started: StartedCall) -> Result<Reply, CallError> {
        let function = &self.import.function;
        // Other calls of this instance need the same instance of a part, so its call runs to its end, as in the whole file.
        let token = if started.call.part.is_some() {
            CancellationToken::new()
        } else {
            started.cancelled
        };
        let call = started.call;
        let route = started.route;
        let _waiting = started.waiting;
        let calling = self.tasks.spawn(
            "outgoing-call",
            async move { dispatch_watched(&route, call).await },
        );
        let outcome = tokio::select! {
            biased;
            outcome = AbortOnDropHandle::new(calling) => outcome.ok().flatten(),
            () = token.cancelled() => {
                let message = format!("`{function}` was cancelled: its caller's call has ended");
                Some(Err(CallError::new(ErrorCode::Cancelled, message)))
            }
        };
        let lost = || CallError::new(ErrorCode::Internal, format!("the call of `{function}` was lost"));
        let reply = outcome.unwrap_or_else(|| Err(lost()))?;
        // Check the reply before the guest gets it, because an invalid one would end the store.
        values::check(&reply.value, &self.ty.result).map_err(|mismatch| {
            let message = format!("the reply of `{function}` does not match its type: {mismatch}");
            CallError::new(ErrorCode::Internal, message)
        })?;
        Ok(reply)
    }
}

async fn call_concurrently<const R: usize>(
    accessor: &Accessor<StoreState>,
    outgoing: &SharedImport,
    args: Bytes,
    began: Option<Instant>,
) -> wasmtime::Result<Lowered<R>> {
    let started = accessor
        .with(|mut access| outgoing.begin_outgoing_call(&mut access.as_context_mut(), args, began))?;
    let (parent, outcome) = match started {
        Ok(started) => (Some(started.parent), outgoing.dispatch(started).await),
        Err((parent, error)) => (parent, Err(error)),
    };
    match outgoing.import.lower(outcome) {
        Ok(lowered) => Ok(lowered),
        Err(failed) => {
            // Suspend the guest until the instance ends, because a trap would also fail the other calls.
            if let Some(parent) = parent {
                accessor.with(|mut access| {
                    active_calls::fail_call(access.data_mut(), parent, |what, guest| {
                        failure::callee_error(&guest.handler.clone(), what, guest, &failed)
                    });
                });
            }
            pending().await
        }
    }
}

async fn call_blocking<const R: usize>(
    mut store: StoreContextMut<'_, StoreState>,
    outgoing: &SharedImport,
    args: Bytes,
    began: Option<Instant>,
) -> wasmtime::Result<Lowered<R>> {
    let outcome = match outgoing.begin_outgoing_call(&mut store, args, began)? {
        Ok(started) => outgoing.dispatch(started).await,
        Err((_, error)) => Err(error),
    };
    Ok(outgoing.import.lower(outcome)?)
}
