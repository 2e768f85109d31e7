//! `CallStream`: the stream of one call on a multiplexed connection, and the call frames on it.
//!
//! The frames are those between two nodes. They are encoded and decoded in the same way for every multiplexer.

use std::future::Future;

use bytes::{Bytes, BytesMut};
use cleave_call::telemetry::{new_span_id, new_trace_id};
use cleave_common::shutdown::Tasks;
use cleave_protocol::TraceContext;
use cleave_protocol::frame::{
    Body, CALL_HEAD_BYTES_MAX, CallHead, FrameError, REPLY_HEAD_BYTES_MAX, ReplyHead, Status, decode_call,
    decode_reply, encode_call, encode_reply,
};

use super::sockets::Socket;
use crate::wire::{EchoTransport, TIMEOUT};

/// Maximum size of a body that shares one buffer with its head, as between nodes.
pub const INLINE_BYTES_MAX: usize = 4 << 10;

/// One connection that carries many calls.
pub trait Multiplexer: Send + Sync + Sized + 'static {
    type Stream: CallStream;

    /// Connects two ends. The first one calls, the second one answers each call in a task of its own.
    fn connect(sockets: (Socket, Socket), tasks: &Tasks) -> impl Future<Output = Self>;

    /// Opens a stream for a call.
    fn open(&self) -> impl Future<Output = Self::Stream> + Send;
}

/// Both halves of a stream.
pub trait CallStream: Send + 'static {
    /// Sends a head and a body, and finishes the sending half.
    fn write(&mut self, head: BytesMut, body: Bytes) -> impl Future<Output = ()> + Send;

    /// Returns the next bytes, or `None` at the end.
    fn read(&mut self) -> impl Future<Output = Option<Bytes>> + Send;
}

/// Calls over a multiplexed connection.
pub struct StreamCalls<M>(pub M);

impl<M: Multiplexer> EchoTransport for StreamCalls<M> {
    async fn echo(&self, body: Bytes) -> Bytes {
        let mut stream = self.0.open().await;
        let call = CallHead {
            stages: false,
            caller: 1,
            function: 1,
            remaining: TIMEOUT,
            hop: 1,
            trace: TraceContext {
                trace_id: new_trace_id(),
                span_id: new_span_id(),
                sampled: false,
            },
            len: body.len(),
            has_body: false,
            propagated_len: 0,
            part_len: 0,
        };
        let mut head = BytesMut::with_capacity(CALL_HEAD_BYTES_MAX + body.len().min(INLINE_BYTES_MAX));
        encode_call(&call, &mut head);
        stream.write(head, body).await;
        let (reply, rest) = read_head(&mut stream, |bytes| decode_reply(bytes, false)).await;
        assert_eq!(reply.status, Status::Ok, "an echo does not fail");
        read_body(&mut stream, rest, reply.len).await
    }
}

/// Reads a call and returns its arguments as the result.
pub async fn answer(mut stream: impl CallStream) {
    let (call, rest) = read_head(&mut stream, decode_call).await;
    let body = read_body(&mut stream, rest, call.len).await;
    let reply = ReplyHead {
        status: Status::Ok,
        stages: None,
        len: body.len(),
        has_body: false,
        ends_file_instance: false,
    };
    let mut head = BytesMut::with_capacity(REPLY_HEAD_BYTES_MAX + body.len().min(INLINE_BYTES_MAX));
    encode_reply(&reply, &mut head);
    stream.write(head, body).await;
}

/// Reads a head and returns it with the bytes that followed it. No multiplexer splits a head.
async fn read_head<H>(
    stream: &mut impl CallStream,
    decode: impl Fn(&[u8]) -> Result<Option<(H, usize)>, FrameError>,
) -> (H, Bytes) {
    let mut bytes = stream.read().await.expect("a head");
    let (head, taken) = decode(&bytes).expect("a valid head").expect("a complete head");
    (head, bytes.split_off(taken))
}

/// Reads the rest of a body and the end of the stream.
async fn read_body(stream: &mut impl CallStream, first: Bytes, len: usize) -> Bytes {
    let mut body = Body::new(len);
    body.push(first).expect("no trailing bytes");
    while let Some(more) = stream.read().await {
        body.push(more).expect("no trailing bytes");
    }
    body.finish().expect("a complete body")
}
