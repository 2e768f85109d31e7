//! The functions of `wasi:sockets` 0.2 that check or count something.

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use wasmtime::component::{Linker, Resource};
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::bindings::sockets::network::{ErrorCode, IpAddress, IpAddressFamily, IpSocketAddress};
use wasmtime_wasi::p2::bindings::sockets::{tcp::HostTcpSocket as _, tcp_create_socket::Host as _};
use wasmtime_wasi::p2::pipe::{ClosedInputStream, ClosedOutputStream};
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, Network, Pollable, SocketError, SocketResult, TcpSocket, UdpSocket,
    subscribe,
};
use wasmtime_wasi::sockets::WasiSocketsView as _;

use super::streams::{CountedStream, before};
use super::{LookupError, NO_LISTENING, NO_UDP, refuse, to_guest};
use crate::host::HostCallHook;
use crate::host::external::ExternalCaller;
use crate::shared::active_calls::blocking_deadline;
use crate::store_state::StoreState;

type Streams = (Resource<DynInputStream>, Resource<DynOutputStream>);
type AddressParams = (Resource<TcpSocket>, Resource<Network>, IpSocketAddress);

#[inline]
pub(super) fn add_to_linker(linker: &mut Linker<StoreState>, enter: HostCallHook) -> wasmtime::Result<()> {
    let mut tcp = linker.instance("wasi:sockets/tcp-create-socket@0.2.12")?;
    tcp.func_wrap("create-tcp-socket", move |mut store, (family,)| {
        enter(&mut store)?;
        super::create(store.data_mut(), ErrorCode::NewSocketLimit, |mut view| {
            view.create_tcp_socket(family)
        })
    })?;
    let mut udp = linker.instance("wasi:sockets/udp-create-socket@0.2.12")?;
    udp.func_wrap("create-udp-socket", |store, _: (IpAddressFamily,)| {
        refuse::<Resource<UdpSocket>, _>(store, NO_UDP, ErrorCode::AccessDenied)
    })?;

    let mut tcp = linker.instance("wasi:sockets/tcp@0.2.12")?;
    super::define_resource::<TcpSocket>(&mut tcp, "tcp-socket")?;
    // Only a bound socket can listen.
    tcp.func_wrap("[method]tcp-socket.start-bind", |store, _: AddressParams| {
        refuse::<(), _>(store, NO_LISTENING, ErrorCode::AccessDenied)
    })?;
    tcp.func_wrap_async("[method]tcp-socket.start-connect", move |mut store, params| {
        Box::new(async move {
            enter(&mut store)?;
            to_guest(start_connect(store.data_mut(), params).await)
        })
    })?;
    tcp.func_wrap("[method]tcp-socket.finish-connect", |mut store, (socket,)| {
        to_guest(finish_connect(store.data_mut(), socket))
    })?;

    let mut names = linker.instance("wasi:sockets/ip-name-lookup@0.2.12")?;
    super::define_resource::<Addresses>(&mut names, "resolve-address-stream")?;
    names.func_wrap_async(
        "resolve-addresses",
        move |mut store, params: (Resource<Network>, String)| {
            Box::new(async move {
                enter(&mut store)?;
                to_guest(resolve(store.data_mut(), &params.1).await)
            })
        },
    )?;
    names.func_wrap(
        "[method]resolve-address-stream.resolve-next-address",
        |mut store, (stream,)| {
            let addresses = store.data_mut().table.get_mut::<Addresses>(&stream)?;
            Ok((Ok::<_, ErrorCode>(addresses.0.next().map(IpAddress::from)),))
        },
    )?;
    names.func_wrap(
        "[method]resolve-address-stream.subscribe",
        |mut store, (stream,)| Ok((subscribe::<Addresses>(&mut store.data_mut().table, stream)?,)),
    )
}

async fn start_connect(guest: &mut StoreState, (socket, network, to): AddressParams) -> SocketResult<()> {
    let index = socket.rep();
    let deadline = blocking_deadline(guest);
    let mut connection = super::begin_connect(guest, to.into()).ok_or(ErrorCode::AccessDenied)?;
    let started = guest.sockets().start_connect(socket, network, to);
    started.inspect_err(|error| connection.end(Some(&error.to_string())))?;
    let connection = Arc::new(Mutex::new(connection));
    guest.sockets.connections.insert(index, connection);
    // The guest would wait for wasmtime's pollable, which has no deadline.
    if deadline.is_some() {
        let socket = guest.table.get_mut(&Resource::<TcpSocket>::new_borrow(index))?;
        before(deadline, socket.ready())
            .await
            .map_err(SocketError::trap)?;
    }
    Ok(())
}

fn finish_connect(guest: &mut StoreState, socket: Resource<TcpSocket>) -> SocketResult<Streams> {
    let connection = guest
        .sockets
        .connections
        .get(&socket.rep())
        .cloned()
        .ok_or(ErrorCode::NotInProgress)?;
    let finished = guest.sockets().finish_connect(socket);
    let error = finished.as_ref().err().and_then(SocketError::downcast_ref);
    if !matches!(error, Some(ErrorCode::WouldBlock | ErrorCode::NotInProgress)) {
        connection.lock().end(error.map(ErrorCode::name));
    }
    let (input, output) = finished?;
    let current = Arc::new(Mutex::new((ExternalCaller::current(guest), None)));
    let call = guest.sockets.current_call.get_or_insert(current);
    // The streams keep their entries, which are children of the socket.
    let stream = guest.table.get_mut(&input)?;
    *stream = CountedStream::new(
        std::mem::replace(stream, Box::new(ClosedInputStream)),
        &connection,
        call,
    );
    let stream = guest.table.get_mut(&output)?;
    *stream = CountedStream::new(
        std::mem::replace(stream, Box::new(ClosedOutputStream)),
        &connection,
        call,
    );
    Ok((input, output))
}

/// The result of a lookup.
struct Addresses(std::vec::IntoIter<IpAddr>);

#[async_trait]
impl Pollable for Addresses {
    async fn ready(&mut self) {}
}

async fn resolve(guest: &mut StoreState, name: &str) -> SocketResult<Resource<Addresses>> {
    let found = before(blocking_deadline(guest), super::begin_lookup(guest, name))
        .await
        .map_err(SocketError::trap)?
        .and_then(|found| super::finish_lookup(guest, name, found))
        .map_err(|error| match error {
            LookupError::InvalidArgument => ErrorCode::InvalidArgument,
            LookupError::AccessDenied => ErrorCode::AccessDenied,
            LookupError::TemporaryResolverFailure => ErrorCode::TemporaryResolverFailure,
            _ => ErrorCode::NameUnresolvable,
        })?;
    Ok(guest.table.push(Addresses(found.into_iter()))?)
}
