//! `Http2`: the crate h2. A call is a request without headers of its own, and call frames are its data.

use std::future::poll_fn;

use bytes::{Bytes, BytesMut};
use cleave_common::shutdown::Tasks;
use cleave_protocol::frame::MUX_CHUNK_BYTES_MAX;
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::{Method, Request, Response, Uri};

use super::call_stream::{CallStream, INLINE_BYTES_MAX, Multiplexer, answer};
use super::sockets::Socket;
use super::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES, STREAMS_MAX};

/// The calling end of a connection.
pub struct Http2 {
    requests: SendRequest<Bytes>,
    uri: Uri,
}

/// The caller's side of a stream.
pub struct ClientStream {
    send: SendStream<Bytes>,
    response: Option<ResponseFuture>,
    recv: Option<RecvStream>,
}

/// The callee's side of a stream.
struct ServerStream {
    response: SendResponse<Bytes>,
    recv: RecvStream,
}

impl Multiplexer for Http2 {
    type Stream = ClientStream;

    async fn connect((near, far): (Socket, Socket), tasks: &Tasks) -> Self {
        let calls = tasks.clone();
        tasks.spawn("http2 listener", async move {
            let handshake = h2::server::Builder::new()
                .initial_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .max_frame_size(MUX_CHUNK_BYTES_MAX as u32)
                .max_concurrent_streams(STREAMS_MAX as u32)
                .handshake(far);
            let mut connection = handshake.await.expect("a handshake");
            while let Some(Ok((request, response))) = connection.accept().await {
                let recv = request.into_body();
                calls.spawn("http2 call", answer(ServerStream { response, recv }));
            }
        });
        let handshake = h2::client::Builder::new()
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_frame_size(MUX_CHUNK_BYTES_MAX as u32)
            .enable_push(false)
            .handshake(near);
        let (requests, connection) = handshake.await.expect("a handshake");
        tasks.spawn("http2", connection);
        Self {
            requests,
            uri: Uri::from_static("http://cleave/"),
        }
    }

    async fn open(&self) -> ClientStream {
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        request.uri_mut().clone_from(&self.uri);
        let mut requests = self.requests.clone().ready().await.expect("a connection");
        let (response, send) = requests.send_request(request, false).expect("a stream");
        ClientStream {
            send,
            response: Some(response),
            recv: None,
        }
    }
}

impl CallStream for ClientStream {
    async fn write(&mut self, head: BytesMut, body: Bytes) {
        send(&mut self.send, head, body);
    }

    async fn read(&mut self) -> Option<Bytes> {
        if let Some(response) = self.response.take() {
            self.recv = Some(response.await.expect("a response").into_body());
        }
        read(self.recv.as_mut()?).await
    }
}

impl CallStream for ServerStream {
    async fn write(&mut self, head: BytesMut, body: Bytes) {
        let response = self.response.send_response(Response::new(()), false);
        send(&mut response.expect("an open stream"), head, body);
    }

    async fn read(&mut self) -> Option<Bytes> {
        read(&mut self.recv).await
    }
}

/// Queues a head and a body, and the end of the stream.
fn send(stream: &mut SendStream<Bytes>, mut head: BytesMut, body: Bytes) {
    if body.len() <= INLINE_BYTES_MAX {
        head.extend_from_slice(&body);
        stream.send_data(head.freeze(), true).expect("an open stream");
    } else {
        stream.send_data(head.freeze(), false).expect("an open stream");
        stream.send_data(body, true).expect("an open stream");
    }
}

/// Returns the next bytes and opens the flow-control window again.
async fn read(stream: &mut RecvStream) -> Option<Bytes> {
    let bytes = poll_fn(|cx| stream.poll_data(cx)).await?.expect("an open stream");
    let released = stream.flow_control().release_capacity(bytes.len());
    released.expect("bytes of this stream");
    Some(bytes)
}
