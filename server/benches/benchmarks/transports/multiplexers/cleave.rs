//! `CleaveMux`: Cleave's own multiplexer, without the rest of the transport.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cleave_common::shutdown::Tasks;
use cleave_transport::mux::{Mux, Receiver, Sender};

use super::STREAMS_MAX;
use super::call_stream::{CallStream, Multiplexer, answer};
use super::sockets::Socket;

/// The calling end of a connection.
pub struct CleaveMux(Arc<Mux>);

/// A stream of [`CleaveMux`].
pub struct MuxStream {
    send: Sender,
    recv: Receiver,
}

impl Multiplexer for CleaveMux {
    type Stream = MuxStream;

    async fn connect((near, far): (Socket, Socket), tasks: &Tasks) -> Self {
        let dialer = Mux::new(true, STREAMS_MAX);
        let acceptor = Mux::new(false, STREAMS_MAX);
        for (mux, socket) in [(&dialer, near), (&acceptor, far)] {
            let mux = Arc::clone(mux);
            tasks.spawn("mux", async move { mux.run(socket).await });
        }
        let calls = tasks.clone();
        tasks.spawn("mux listener", async move {
            while let Ok((send, recv)) = acceptor.accept().await {
                calls.spawn("mux call", answer(MuxStream { send, recv }));
            }
        });
        Self(dialer)
    }

    async fn open(&self) -> MuxStream {
        let (send, recv) = self.0.open().await.expect("a stream");
        MuxStream { send, recv }
    }
}

impl CallStream for MuxStream {
    async fn write(&mut self, head: BytesMut, body: Bytes) {
        self.send.write(head, body).await.expect("an open stream");
    }

    async fn read(&mut self) -> Option<Bytes> {
        self.recv.read().await.expect("an open stream")
    }
}
