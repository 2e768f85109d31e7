//! The host capabilities of handlers with async functions: those of all handlers (`runtime/host.rs`), and `wasi:*` 0.3.
//!
//! Logging, keyvalue and outgoing HTTP first determine the call that uses them. The functions of `wasi:*` 0.2 and
//! keyvalue are synchronous: while one waits, it blocks all calls of its instance. Output on stdout and stderr has no
//! task. It belongs to the only active call, or to none of several.

use wasmtime::component::{Accessor, Linker, Resource};
use wasmtime::{AsContextMut as _, Engine};
use wasmtime_wasi_http::p3::Response;
use wasmtime_wasi_http::p3::bindings::http::{client, types};
use wasmtime_wasi_http::{WasiHttp, WasiHttpView as _};

use super::active_calls;
use crate::host;
use crate::store_state::StoreState;

/// Creates a linker with all capabilities.
pub(crate) fn linker(engine: &Engine) -> wasmtime::Result<Linker<StoreState>> {
    let mut linker = host::base_linker(engine, |store| {
        active_calls::enter_current_call(store).map(|_| ())
    })?;
    wasmtime_wasi::p3::add_to_linker(&mut linker)?;
    types::add_to_linker::<_, WasiHttp>(&mut linker, StoreState::http)?;
    linker
        .instance("wasi:http/client@0.3.0")?
        .func_wrap_concurrent("send", |accessor: &Accessor<StoreState>, (request,)| {
            Box::pin(send_request(accessor, request))
        })?;
    Ok(linker)
}

/// `wasi:http/client.send`: sends a request with the deadline and trace of its call.
async fn send_request(
    accessor: &Accessor<StoreState>,
    request: Resource<wasmtime_wasi_http::p3::Request>,
) -> wasmtime::Result<(Result<Resource<Response>, types::ErrorCode>,)> {
    let call = accessor.with(|mut access| active_calls::enter_current_call(&mut access.as_context_mut()))?;
    let http = accessor.with_getter::<WasiHttp>(StoreState::http);
    // The first poll reads deadline and trace, so no other call can become the current one before.
    let sent = client::HostWithStore::send(&http, request).await;
    accessor.with(|mut access| {
        let guest = access.data_mut();
        active_calls::switch_to(guest, call);
        guest.log_denied_requests();
    });
    Ok((match sent {
        Ok(response) => Ok(response),
        Err(error) => Err(http.with(|mut access| types::Host::convert_error_code(&mut access.get(), error))?),
    },))
}
