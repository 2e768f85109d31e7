//! Accepts the calls of a connection, and decides which task runs each of them.
//!
//! A handler can compute for long, so its call gets a task of its own. The services of home, such as queues and state,
//! only wait for other threads. Their small calls on a multiplexed connection stay in the task of that connection. As
//! separate tasks they would move between cores, which costs more than their work.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;

use cleave_call::dispatch::boxed_in_place;
use cleave_protocol::frame;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::task::unconstrained;

use super::call_connection::{CallConnection, Receiver};
use super::incoming_call::IncomingCall;
use super::peer_connection::PeerConnection;
use super::{PeerTransport, driver};

impl PeerTransport {
    /// Serves the calls on a call connection until it closes.
    pub(super) async fn serve_calls(
        self: &Arc<Self>,
        peer_connection: &Arc<PeerConnection>,
        call_connection: &CallConnection,
    ) {
        let incoming_calls = &peer_connection.incoming_calls;
        let accept = || async {
            let (accepted, woken) = driver::catch(call_connection.accept()).await;
            let streams = accepted.ok()?;
            // quinn wakes the driver for each accepted stream. As a second task, it would wake a second thread.
            woken.run_unless(incoming_calls.count() > 0);
            // Each connection limits its streams. This limits the calls on all of them together.
            Some((streams, incoming_calls.enter_below(self.streams_max).await))
        };
        let mut service_calls = FuturesUnordered::new();
        while let Some(((send, recv), in_flight)) = run_until(&mut service_calls, pin!(accept())).await {
            let stays = self.is_small_service_call(&recv);
            let call = IncomingCall {
                quic: Arc::clone(self),
                connection: Arc::clone(peer_connection),
                call_connection: call_connection.clone(),
                send,
            };
            let serving = boxed_in_place(|| call.run(recv, in_flight));
            if stays {
                // The calls share tokio's cooperative budget. Once it is used up, the others would be polled in vain.
                service_calls.push(AssertUnwindSafe(unconstrained(serving)).catch_unwind());
            } else {
                self.tasks.spawn_boxed("quic call", serving);
            }
        }
    }

    /// Returns true if a stream has received a whole small call of a service. It is not authorized yet.
    fn is_small_service_call(&self, recv: &Receiver) -> bool {
        let Receiver::Mux(recv) = recv else { return false };
        let Some(Ok(Some((head, _)))) = recv.peek_whole(frame::decode_call) else {
            return false;
        };
        let exports = self.exports.load();
        let entry = exports.get(head.function);
        entry.is_some_and(|entry| entry.exported.handler.is_reserved())
    }
}

/// Runs calls until `event` has happened. A panic ends only its own call, as in a task.
async fn run_until<F: Future>(
    calls: &mut FuturesUnordered<impl Future<Output = std::thread::Result<()>>>,
    mut event: Pin<&mut F>,
) -> F::Output {
    poll_fn(|context| {
        let polled = event.as_mut().poll(context);
        while polled.is_pending()
            && !calls.is_empty()
            && let Poll::Ready(Some(ended)) = calls.poll_next_unpin(context)
        {
            if ended.is_err() {
                tracing::error!("the call of a service panicked");
            }
        }
        polled
    })
    .await
}
