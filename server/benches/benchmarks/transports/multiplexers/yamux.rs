//! `Yamux`: the crate yamux.
//!
//! yamux flushes its socket after each frame, which costs a system call per frame. [`BatchedSocket`] collects the
//! frames, and the task of the connection flushes them together.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use cleave_common::shutdown::Tasks;
use cleave_protocol::frame::MUX_CHUNK_BYTES_MAX;
use futures_util::task::AtomicWaker;
use futures_util::{AsyncRead, AsyncWrite, AsyncWriteExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::io::{AsyncRead as _, AsyncWrite as _, BufStream, ReadBuf};
use yamux::{Config, Connection, Mode, Stream};

use super::call_stream::{CallStream, INLINE_BYTES_MAX, Multiplexer, answer};
use super::sockets::Socket;
use super::{CONNECTION_WINDOW_BYTES, STREAMS_MAX};

/// Capacities of the read and the write buffer, as in Cleave's multiplexer.
const READ_BYTES: usize = 64 << 10;
const BATCH_BYTES: usize = 2 * MUX_CHUNK_BYTES_MAX;
/// Initial window of a stream, which yamux does not allow to change.
const STREAM_WINDOW_BYTES: usize = 256 << 10;

/// The calling end of a connection.
pub struct Yamux(Arc<End>);

/// One end of a connection.
struct End {
    connection: Mutex<Connection<BatchedSocket>>,
    socket: BatchedSocket,
    /// Wakes the task of the connection.
    task: AtomicWaker,
}

impl End {
    fn new(socket: Socket, mode: Mode) -> Arc<Self> {
        let mut config = Config::default();
        let window = STREAMS_MAX * STREAM_WINDOW_BYTES;
        config
            .set_max_num_streams(STREAMS_MAX)
            .set_max_connection_receive_window(Some(window.max(CONNECTION_WINDOW_BYTES as usize)))
            .set_split_send_size(MUX_CHUNK_BYTES_MAX);
        let socket = BufStream::with_capacity(READ_BYTES, BATCH_BYTES, socket);
        let socket = BatchedSocket(Arc::new(Mutex::new(socket)));
        Arc::new(Self {
            connection: Mutex::new(Connection::new(socket.clone(), config, mode)),
            socket,
            task: AtomicWaker::new(),
        })
    }

    /// Transfers frames until the connection ends. Passes each stream of the peer to `accept`.
    async fn run(self: Arc<Self>, accept: impl Fn(Stream)) {
        poll_fn(|cx| {
            self.task.register(cx.waker());
            let mut connection = self.connection.lock();
            while let Poll::Ready(accepted) = connection.poll_next_inbound(cx) {
                match accepted {
                    Some(Ok(stream)) => accept(stream),
                    _ => return Poll::Ready(()),
                }
            }
            drop(connection);
            match Pin::new(&mut *self.socket.0.lock()).poll_flush(cx) {
                Poll::Ready(Err(_)) => Poll::Ready(()),
                _ => Poll::Pending,
            }
        })
        .await;
    }
}

impl Multiplexer for Yamux {
    type Stream = Stream;

    async fn connect((near, far): (Socket, Socket), tasks: &Tasks) -> Self {
        let dialer = End::new(near, Mode::Client);
        tasks.spawn("yamux", Arc::clone(&dialer).run(drop));
        let calls = tasks.clone();
        let accept = move |stream| drop(calls.spawn("yamux call", answer(stream)));
        tasks.spawn("yamux listener", End::new(far, Mode::Server).run(accept));
        Self(dialer)
    }

    async fn open(&self) -> Stream {
        let opened = poll_fn(|cx| self.0.connection.lock().poll_new_outbound(cx)).await;
        // The connection does not notice a new stream by itself.
        self.0.task.wake();
        opened.expect("a stream")
    }
}

impl CallStream for Stream {
    async fn write(&mut self, mut head: BytesMut, body: Bytes) {
        if body.len() <= INLINE_BYTES_MAX {
            head.extend_from_slice(&body);
            self.write_all(&head).await.expect("an open stream");
        } else {
            self.write_all(&head).await.expect("an open stream");
            self.write_all(&body).await.expect("an open stream");
        }
        self.close().await.expect("an open stream");
    }

    async fn read(&mut self) -> Option<Bytes> {
        let packet = self.next().await?.expect("an open stream");
        Some(Bytes::from_owner(packet))
    }
}

/// A buffered socket that is flushed by [`End::run`], not by yamux.
#[derive(Clone)]
struct BatchedSocket(Arc<Mutex<BufStream<Socket>>>);

impl AsyncRead for BatchedSocket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &mut [u8]) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(bytes);
        ready!(Pin::new(&mut *self.0.lock()).poll_read(cx, &mut buffer))?;
        Poll::Ready(Ok(buffer.filled().len()))
    }
}

impl AsyncWrite for BatchedSocket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}
