//! The control stream of a peer connection: writes pending frames and handles received ones.
//!
//! Each side opens one unidirectional stream, which starts with a hello and stays open as long as the connection.
//! Messages keep their order. A message that its sender may not send counts as malformed: only the home node sends
//! routes, drains and reports of ended nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cleave_protocol::NodeName;
use cleave_protocol::control::Control;
use cleave_protocol::frame::{self, ControlKind, Envelope, FrameError, Hello};
use quinn::SendStream;
use tokio::sync::mpsc;

use super::PeerTransport;
use super::call_connection::Receiver;
use super::deflate::inflate;
use super::frame_io::{FrameIoError, read_exact, read_head};
use super::peer_connection::PeerConnection;

/// Timeout for the peer to read the rest of the stream.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// State that the writer has already sent to the peer.
#[derive(Default)]
struct SentState {
    exports: usize,
    callers: usize,
    sync_request: u64,
    sync_reply: u64,
    drain: bool,
    drained: bool,
    retire: bool,
}

/// Encodes the hello, the first frame of the stream.
pub(super) fn encode_hello(hello: &Hello) -> Bytes {
    let mut out = BytesMut::new();
    frame::encode_hello(hello, &mut out);
    out.freeze()
}

/// Reads the peer's hello. Also returns the bytes that followed it.
pub(super) async fn read_hello(recv: &mut Receiver) -> Result<(Hello, Bytes), FrameIoError> {
    let mut rest = Bytes::new();
    match read_frame(recv, &mut rest).await? {
        Some((ControlKind::Hello, body)) => Ok((frame::decode_hello(&body)?, rest)),
        _ => Err(FrameError::Malformed("hello").into()),
    }
}

/// Reads the next frame. Returns `None` if the stream ends between two frames.
async fn read_frame(
    recv: &mut Receiver,
    rest: &mut Bytes,
) -> Result<Option<(ControlKind, Bytes)>, FrameIoError> {
    if rest.is_empty() {
        match recv.read().await? {
            Some(bytes) => *rest = bytes,
            None => return Ok(None),
        }
    }
    let first = std::mem::take(rest);
    let (Envelope { kind, len }, behind) = read_head(recv, first, frame::decode_envelope).await?;
    *rest = behind;
    let body = read_exact(recv, rest, len).await?;
    Ok(Some((kind, body)))
}

impl PeerTransport {
    /// Handles the peer's control stream until the stream or the connection ends.
    pub(super) async fn read_control(
        self: Arc<Self>,
        peer_connection: Arc<PeerConnection>,
        mut recv: Receiver,
        mut rest: Bytes,
    ) {
        loop {
            let handled = match read_frame(&mut recv, &mut rest).await {
                Ok(Some((kind, body))) => self.handle_frame(&peer_connection, kind, &body).await,
                Ok(None) => return peer_connection.set_control_eof(),
                Err(FrameIoError::ConnectionLost(_)) => return,
                Err(FrameIoError::Malformed(error)) => Err(error),
                Err(FrameIoError::Reset) => Err(FrameError::CutShort),
            };
            if let Err(error) = handled {
                self.reject_malformed(&peer_connection, &error);
                return;
            }
        }
    }

    async fn handle_frame(
        &self,
        peer_connection: &PeerConnection,
        kind: ControlKind,
        body: &[u8],
    ) -> Result<(), FrameError> {
        match kind {
            ControlKind::Hello => return Err(FrameError::Malformed("second hello")),
            ControlKind::Exports => peer_connection.add_imports(frame::decode_exports(body)?)?,
            ControlKind::Callers => peer_connection.add_remote_callers(frame::decode_callers(body)?)?,
            ControlKind::Control => self.handle_message(peer_connection, body).await?,
            ControlKind::Deflated => self.handle_message(peer_connection, &inflate(body)?).await?,
            ControlKind::Sync => peer_connection.set_sync_due(frame::decode_number(body)?),
            ControlKind::Synced => peer_connection.set_synced(frame::decode_number(body)?),
            ControlKind::Drain => peer_connection.set_peer_draining(),
            ControlKind::Drained => peer_connection.drained.cancel(),
            ControlKind::Retire => peer_connection.set_retired(),
        }
        Ok(())
    }

    async fn handle_message(&self, peer_connection: &PeerConnection, body: &[u8]) -> Result<(), FrameError> {
        let mut control = frame::decode_control(body)?;
        let node = &peer_connection.peer.node;
        if !is_allowed_from(node, &control) {
            return Err(FrameError::Malformed(
                "control message: only the home node may send it",
            ));
        }
        if let Control::Metrics(metrics) = &mut control {
            metrics.incarnation = peer_connection.incarnation;
        }
        if self.control.send((node.clone(), control)).await.is_err() {
            tracing::debug!(peer.name = %node, "a control message arrived after its receiver had ended");
        }
        Ok(())
    }

    /// Writes pending frames until the connection ends or its `close_requested` is cancelled.
    pub(super) async fn write_control(
        self: Arc<Self>,
        peer_connection: Arc<PeerConnection>,
        mut send: SendStream,
        mut messages: mpsc::Receiver<Bytes>,
    ) {
        let mut sent = SentState::default();
        loop {
            let frames = self.pending_frames(&peer_connection, &mut sent);
            if !frames.is_empty() {
                if send.write_chunk(frames).await.is_err() {
                    return;
                }
                continue;
            }
            let drained_due =
                (peer_connection.is_peer_draining() || peer_connection.is_retired()) && !sent.drained;
            tokio::select! {
                biased;
                _ = peer_connection.connection.closed() => return,
                () = peer_connection.has_pending_control.notified() => {}
                () = peer_connection.outgoing_calls.wait_until_idle(), if drained_due => {
                    sent.drained = true;
                    if send.write_chunk(empty_frame(ControlKind::Drained)).await.is_err() {
                        return;
                    }
                }
                Some(message) = messages.recv() => {
                    if send.write_chunk(message).await.is_err() {
                        return;
                    }
                }
                () = peer_connection.close_requested.cancelled() => break,
            }
        }
        // From now on, sending a message on this connection fails.
        messages.close();
        while let Some(message) = messages.recv().await {
            if send.write_chunk(message).await.is_err() {
                return;
            }
        }
        let _ = send.finish();
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, send.stopped()).await;
        peer_connection.flushed.cancel();
    }

    /// Encodes the state that was not sent yet.
    fn pending_frames(&self, peer_connection: &PeerConnection, sent: &mut SentState) -> Bytes {
        let mut out = BytesMut::new();
        // Read before the exports: the answer promises everything that was exported before the request.
        let sync_due = peer_connection.sync_due();
        let exports = self.exports.load();
        let new_entries = if sent.exports < exports.len() {
            exports.entries_since(sent.exports)
        } else {
            Vec::new()
        };
        sent.exports += put_table(
            ControlKind::Exports,
            sent.exports,
            &new_entries,
            frame::encode_exports,
            &mut out,
        );
        let new_entries = peer_connection.callers_since(sent.callers);
        sent.callers += put_table(
            ControlKind::Callers,
            sent.callers,
            &new_entries,
            frame::encode_callers,
            &mut out,
        );
        let sync_requested = peer_connection.sync_requested();
        if sync_requested > sent.sync_request {
            sent.sync_request = sync_requested;
            frame::encode_number(ControlKind::Sync, sync_requested, &mut out);
        }
        if sync_due > sent.sync_reply {
            sent.sync_reply = sync_due;
            frame::encode_number(ControlKind::Synced, sync_due, &mut out);
        }
        if peer_connection.is_drain_requested() && !sent.drain {
            sent.drain = true;
            out.extend_from_slice(&empty_frame(ControlKind::Drain));
        }
        if peer_connection.is_retire_requested() && !sent.retire {
            sent.retire = true;
            out.extend_from_slice(&empty_frame(ControlKind::Retire));
        }
        out.freeze()
    }
}

fn empty_frame(kind: ControlKind) -> Bytes {
    let mut out = BytesMut::new();
    frame::encode_frame(kind, &[], &mut out);
    out.freeze()
}

fn put_table<T>(
    kind: ControlKind,
    first: usize,
    entries: &[T],
    encode: impl Fn(u32, &[T], &mut BytesMut) -> usize,
    out: &mut BytesMut,
) -> usize {
    let mut done = 0;
    while let Some(rest) = entries.get(done..).filter(|rest| !rest.is_empty()) {
        let mut body = BytesMut::new();
        done += encode((first + done) as u32, rest, &mut body);
        frame::encode_frame(kind, &body, out);
    }
    done
}

/// Returns true if a node may send a message. Commands come only from the home node; every node may send reports.
fn is_allowed_from(node: &NodeName, control: &Control) -> bool {
    match control {
        Control::Routes(_)
        | Control::Prepare(_)
        | Control::PeerDown { .. }
        | Control::Drain
        | Control::Credentials(_)
        | Control::Faults { .. }
        | Control::Report { .. }
        | Control::PodOrders(_)
        | Control::Kill { .. } => *node == NodeName::home(),
        Control::Ready { .. }
        | Control::Prepared { .. }
        | Control::Spans(_)
        | Control::Logs(_)
        | Control::Metrics(_)
        | Control::OwnedInstances(_)
        | Control::Reported { .. }
        | Control::PodStatus(_)
        | Control::FaultsApplied { .. } => true,
    }
}
