//! The functions of `wasi:sockets` 0.3 that check or count something.
//!
//! Wasmtime moves the bytes of these streams by itself, so only the attempt to connect is counted on the edge.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::oneshot;
use wasmtime::AsContextMut as _;
use wasmtime::component::{
    Access, Accessor, FutureConsumer, FutureReader, Linker, Resource, Source, StreamReader,
};
use wasmtime_wasi::p3::bindings::sockets::types::{
    ErrorCode, HostTcpSocket as _, HostTcpSocketWithStore as _, IpAddress, IpAddressFamily, IpSocketAddress,
};
use wasmtime_wasi::sockets::{TcpSocket, UdpSocket, WasiSockets, WasiSocketsView as _};

use super::{LookupError, NO_LISTENING, NO_UDP, Returned, Store, refuse, to_guest};
use crate::host::open_files::Permit;
use crate::shared::active_calls::{enter_current_call, switch_to};
use crate::store_state::StoreState;

type Socket = Resource<TcpSocket>;
/// How a stream has ended.
type Outcome = Result<(), ErrorCode>;

#[inline]
pub(super) fn add_to_linker(linker: &mut Linker<StoreState>) -> wasmtime::Result<()> {
    let mut types = linker.instance("wasi:sockets/types@0.3.0")?;
    super::define_resource::<TcpSocket>(&mut types, "tcp-socket")?;
    types.func_wrap("[static]tcp-socket.create", |mut store, (family,)| {
        enter_current_call(store.data_mut());
        let refusal = ErrorCode::Other(Some("too many open sockets".to_owned()));
        super::create(store.data_mut(), refusal, |mut view| view.create(family))
    })?;
    types.func_wrap("[static]udp-socket.create", |store, _: (IpAddressFamily,)| {
        refuse::<Resource<UdpSocket>, _>(store, NO_UDP, ErrorCode::AccessDenied)
    })?;
    types.func_wrap(
        "[method]tcp-socket.bind",
        |store, _: (Socket, IpSocketAddress)| refuse::<(), _>(store, NO_LISTENING, ErrorCode::AccessDenied),
    )?;
    types.func_wrap("[method]tcp-socket.listen", |store, _: (Socket,)| {
        refuse::<StreamReader<Socket>, _>(store, NO_LISTENING, ErrorCode::AccessDenied)
    })?;
    types.func_wrap_concurrent("[method]tcp-socket.connect", |accessor, (socket, to)| {
        Box::pin(connect(accessor, socket, to))
    })?;
    types.func_wrap(
        "[method]tcp-socket.send",
        |mut store, (socket, data): (Socket, _)| {
            let index = socket.rep();
            let outcome = WasiSockets::send(access(&mut store), socket, data)?;
            Ok((keep_permit(store, index, outcome)?,))
        },
    )?;
    types.func_wrap("[method]tcp-socket.receive", |mut store, (socket,): (Socket,)| {
        let index = socket.rep();
        let (data, outcome) = WasiSockets::receive(access(&mut store), socket)?;
        Ok(((data, keep_permit(store, index, outcome)?),))
    })?;
    let mut names = linker.instance("wasi:sockets/ip-name-lookup@0.3.0")?;
    names.func_wrap_concurrent("resolve-addresses", |accessor, (name,)| {
        Box::pin(resolve(accessor, name))
    })
}

fn access<'s>(store: &'s mut Store<'_>) -> Access<'s, StoreState, WasiSockets> {
    Access::<_, WasiSockets>::new(store.as_context_mut(), StoreState::sockets)
}

async fn connect(
    accessor: &Accessor<StoreState>,
    socket: Socket,
    to: IpSocketAddress,
) -> Returned<(), ErrorCode> {
    accessor.with(|mut access| enter_current_call(access.data_mut()));
    let Some(mut connection) = accessor.with(|mut access| super::begin_connect(access.data_mut(), to.into()))
    else {
        return Ok((Err(ErrorCode::AccessDenied),));
    };
    let sockets = accessor.with_getter::<WasiSockets>(StoreState::sockets);
    let (result,) = to_guest(WasiSockets::connect(&sockets, socket, to).await)?;
    connection.end(result.as_ref().err().map(ErrorCode::to_string).as_deref());
    Ok((result,))
}

async fn resolve(accessor: &Accessor<StoreState>, name: String) -> Returned<Vec<IpAddress>, LookupError> {
    let call = accessor.with(|mut access| enter_current_call(access.data_mut()));
    let found = accessor
        .with(|mut access| super::begin_lookup(access.data_mut(), &name))
        .await;
    let found = accessor.with(|mut access| {
        switch_to(access.data_mut(), call);
        super::finish_lookup(access.data_mut(), &name, found?)
    });
    Ok((found.map(|found| found.into_iter().map(IpAddress::from).collect()),))
}

/// Keeps the permit of a socket until a stream has ended, because the stream keeps the connection open.
fn keep_permit(
    mut store: Store<'_>,
    socket: u32,
    outcome: FutureReader<Outcome>,
) -> wasmtime::Result<FutureReader<Outcome>> {
    let permit = store.data().sockets.permits.get(&socket).cloned();
    let (sender, receiver) = oneshot::channel();
    outcome.pipe(&mut store, StreamEnd(permit.map(|permit| (permit, sender))))?;
    FutureReader::new(store, receiver)
}

/// Passes the outcome of a stream on.
struct StreamEnd(Option<(Arc<Permit>, oneshot::Sender<Outcome>)>);

impl FutureConsumer<StoreState> for StreamEnd {
    type Item = Outcome;

    fn poll_consume(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        store: Store<'_>,
        mut source: Source<'_, Outcome>,
        _: bool,
    ) -> Poll<wasmtime::Result<()>> {
        let mut outcome = None;
        source.read(store, &mut outcome)?;
        if let Some(((_permit, sender), outcome)) = self.0.take().zip(outcome) {
            // The guest may have dropped its end.
            let _ = sender.send(outcome);
        }
        Poll::Ready(Ok(()))
    }
}
