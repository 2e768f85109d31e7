//! `Session`: the task of one connection, from `on-open` to `on-close`.
//!
//! The next message is read when the handler has answered and the outbox has room, so TCP slows down a fast client.
//! Writing goes on meanwhile. If the handler accepts a connection, it gets `on-close`, even if the client has left before
//! the response.

use std::sync::Arc;
use std::time::Duration;

use cleave_common::shutdown::Tasks;
use cleave_protocol::{CallError, HandlerName, TraceContext};
use futures_util::stream::{FusedStream as _, SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::error::ProtocolError;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};

use super::WebsocketLimits;
use super::events::{Events, OpenRequest};
use super::outbox::{FRAME_BYTES_MAX, Outbox};
use crate::Context;
use crate::error::Failure;

/// Size of a read, which is most of the memory of an idle connection.
const READ_BYTES: usize = 4 << 10;
/// Time that a closing connection gets during a shutdown, and the silence that ends the rest of an invalid message.
const LINGER: Duration = Duration::from_secs(1);

type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// The chosen subprotocol, or the response to a request that is not upgraded, with the error of its call.
pub(crate) type Opened = Result<Option<String>, (Failure, Option<CallError>)>;

struct Session {
    events: Events,
    outbox: Arc<Outbox>,
    limits: WebsocketLimits,
    tasks: Tasks,
    /// True if the client is a program of the node's owner.
    is_owner: bool,
}

/// Asks a handler to accept a connection. If it does, a task serves the connection after the upgrade.
pub(crate) async fn open(
    context: &Arc<Context>,
    tasks: &Tasks,
    handler: HandlerName,
    request: OpenRequest,
    upgrade: OnUpgrade,
    trace: TraceContext,
    is_owner: bool,
) -> Opened {
    let websockets = &context.websockets;
    let slot = websockets.reserve().map_err(failed)?;
    let outbox = Arc::new(Outbox::new(websockets.limits.unsent_bytes_max as usize));
    let id = websockets.lock(&handler).add(Arc::clone(&outbox));
    let events = Events {
        context: Arc::clone(context),
        handler,
        id,
        data: String::new(),
    };
    let mut session = Session {
        events,
        outbox,
        limits: websockets.limits,
        tasks: tasks.clone(),
        is_owner,
    };
    let (respond, opened) = oneshot::channel();
    tasks.spawn("websocket", async move {
        let _slot = slot;
        if session.open(request, trace, respond).await {
            session.serve(upgrade).await;
        }
    });
    let opened = opened.await;
    opened.unwrap_or_else(|error| Err((Failure::internal(&error), None)))
}

fn failed(error: CallError) -> (Failure, Option<CallError>) {
    (Failure::from_call_error(&error), Some(error))
}

impl Session {
    /// Calls `on-open` and passes on its result. Returns true if the handler has accepted the connection.
    async fn open(
        &mut self,
        request: OpenRequest,
        trace: TraceContext,
        respond: oneshot::Sender<Opened>,
    ) -> bool {
        let decision = self.events.open(&request, trace).await;
        let is_accepted = matches!(decision, Ok(Ok(_)));
        let context = &self.events.context;
        let decision = decision.map_err(|error| {
            (
                Failure::from_request_error(&context.client_error(&error, self.is_owner)),
                Some(error),
            )
        });
        let opened = decision.and_then(|decision| match decision {
            Ok((Some(protocol), _)) if !request.protocols.contains(&protocol) => {
                let detail = "the handler chose a subprotocol that the client does not offer";
                Err((Failure::bad_gateway(detail), None))
            }
            Ok((protocol, data)) => self.events.set_data(data).map(|()| protocol).map_err(failed),
            Err((status, reason)) => Err((Failure::refused_websocket(status, reason), None)),
        });
        // If the client has left, the upgrade fails too.
        let _ = respond.send(opened);
        is_accepted
    }

    async fn serve(&mut self, upgrade: OnUpgrade) {
        let Ok(upgraded) = upgrade.await else {
            return self.events.close(CloseCode::Abnormal.into(), "").await;
        };
        let message_bytes_max = Some(self.limits.message_bytes_max as usize);
        let config = WebSocketConfig::default()
            .read_buffer_size(READ_BYTES)
            .write_buffer_size(0)
            // Limits the pongs for a client that sends pings and reads nothing.
            .max_write_buffer_size(2 * FRAME_BYTES_MAX)
            .max_message_size(message_bytes_max)
            .max_frame_size(message_bytes_max);
        let socket = Socket::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config));
        let (mut sink, mut stream) = socket.await.split();
        let outbox = Arc::clone(&self.outbox);
        let writing = async {
            if write(&mut sink, &outbox).await.is_err() {
                outbox.close(CloseCode::Abnormal, "");
            }
            // A call of the handler may still run.
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = writing => {}
            () = self.read(&mut stream) => {}
        }
        let end = outbox.closed().await;
        let closing = async {
            if end.code == CloseCode::Abnormal {
                return;
            }
            let shutdown = async {
                self.tasks.cancelled().await;
                tokio::time::sleep(LINGER).await;
            };
            tokio::select! {
                _ = timeout(self.limits.ping_interval, finish(sink, stream, &outbox)) => {}
                () = shutdown => {}
            }
        };
        tokio::join!(closing, self.events.close(end.code.into(), &end.reason));
    }

    /// Passes messages to the handler until the connection is closed.
    async fn read(&mut self, stream: &mut SplitStream<Socket>) {
        let mut is_pinged = false;
        loop {
            let next = async {
                self.outbox.room().await;
                stream.next().await
            };
            let next = tokio::select! {
                biased;
                _ = self.outbox.closed() => return,
                () = self.tasks.cancelled() => return self.outbox.close(CloseCode::Away, "the node is shutting down"),
                next = timeout(self.limits.ping_interval, next) => next,
            };
            let was_pinged = std::mem::replace(&mut is_pinged, next.is_err());
            match next {
                Err(_) if was_pinged => self
                    .outbox
                    .close(CloseCode::Abnormal, "the client does not respond to pings"),
                Err(_) => self.outbox.ping(),
                Ok(None) => self.outbox.close(CloseCode::Abnormal, ""),
                Ok(Some(Err(error))) => self.close_after(&error),
                Ok(Some(Ok(Message::Close(Some(end))))) => self.outbox.close(end.code, &end.reason),
                Ok(Some(Ok(Message::Close(None)))) => self.outbox.close(CloseCode::Status, ""),
                Ok(Some(Ok(Message::Ping(_) | Message::Pong(_)))) => {}
                Ok(Some(Ok(message))) => {
                    if let Err(error) = self.events.message(message).await {
                        self.outbox.close(
                            CloseCode::Error,
                            &self.events.context.client_error(&error, self.is_owner).message,
                        );
                    }
                    // Replies leave first, because nothing can be sent once the client's close is read.
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    fn close_after(&self, error: &Error) {
        let (code, reason) = match error {
            Error::Capacity(_) => {
                let bytes_max = self.limits.message_bytes_max;
                (
                    CloseCode::Size,
                    format!("a message must have at most {bytes_max} bytes"),
                )
            }
            Error::Utf8(_) => (CloseCode::Invalid, "the text is not UTF-8".to_owned()),
            Error::Protocol(error) if *error != ProtocolError::ResetWithoutClosingHandshake => {
                (CloseCode::Protocol, error.to_string())
            }
            _ => (CloseCode::Abnormal, String::new()),
        };
        self.outbox.close(code, &reason);
    }
}

/// Sends frames up to the close frame. Cancelling it loses none, because the flushed sink takes the next one at once.
async fn write(sink: &mut SplitSink<Socket, Message>, outbox: &Outbox) -> Result<(), Error> {
    loop {
        sink.flush().await?;
        match outbox.next().await {
            Some(frame) => sink.feed(frame).await?,
            None => return Ok(()),
        }
    }
}

/// Sends the rest and completes the closing handshake. The end of the connection is known, so errors do not matter.
async fn finish(mut sink: SplitSink<Socket, Message>, stream: SplitStream<Socket>, outbox: &Outbox) {
    let _ = write(&mut sink, outbox).await;
    let Ok(mut socket) = stream.reunite(sink) else {
        return;
    };
    if socket.is_terminated() {
        // Closing a socket with unread data resets the connection, and the client might miss the code.
        let mut unread = vec![0; READ_BYTES];
        while let Ok(Ok(1..)) = timeout(LINGER, socket.get_mut().read(&mut unread)).await {}
    }
    let _ = socket.flush().await;
    while let Some(Ok(_)) = socket.next().await {}
    let _ = socket.get_mut().shutdown().await;
}
