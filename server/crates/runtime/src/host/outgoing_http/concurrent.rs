//! `wasi:http` 0.3, for components with async functions.

use http::uri::Authority;
use wasmtime::component::{Accessor, Linker, Resource};
use wasmtime_wasi_http::p3::Response;
use wasmtime_wasi_http::p3::bindings::http::{client, types};
use wasmtime_wasi_http::{WasiHttp, WasiHttpView as _};

use super::to_handler::OWN_HOST;
use crate::shared::active_calls;
use crate::store_state::StoreState;

pub(super) fn add_to_linker(linker: &mut Linker<StoreState>) -> wasmtime::Result<()> {
    types::add_to_linker::<_, WasiHttp>(linker, StoreState::http)?;
    linker
        .instance("wasi:http/client@0.3.0")?
        .func_wrap_concurrent("send", |accessor: &Accessor<StoreState>, (request,)| {
            Box::pin(send_request(accessor, request))
        })
}

/// `wasi:http/client.send`: sends a request with the deadline and trace of its call.
async fn send_request(
    accessor: &Accessor<StoreState>,
    request: Resource<wasmtime_wasi_http::p3::Request>,
) -> wasmtime::Result<(Result<Resource<Response>, types::ErrorCode>,)> {
    let call = accessor.with(|mut access| active_calls::enter_current_call(access.data_mut()));
    let http = accessor.with_getter::<WasiHttp>(StoreState::http);
    http.with(|mut access| -> wasmtime::Result<()> {
        let authority = &mut access.get().table.get_mut(&request)?.authority;
        authority.get_or_insert_with(|| Authority::from_static(OWN_HOST));
        Ok(())
    })?;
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
