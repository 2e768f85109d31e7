//! `ConnectionUse`: returns a connection to its pool when the bodies of request and response have ended.
//!
//! That happens before the guest sees the end of the response, so its next request finds the connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use cleave_common::shutdown::Tasks;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use wasmtime_wasi_http::{Error, WasiBody};

use super::connect::Connection;
use super::pool::ConnectionPool;

/// The use of a connection by one request. Its two bodies own this value.
pub(super) struct ConnectionUse {
    pub(super) pool: ConnectionPool,
    pub(super) tasks: Tasks,
    /// Set when the head of the response has arrived. The sender gets the error of a connection that has failed.
    pub(super) connection: Mutex<Option<(Connection, oneshot::Sender<hyper::Error>)>>,
}

impl ConnectionUse {
    /// Returns a body that keeps the connection in use until it ends or is dropped.
    pub(super) fn attach(self: &Arc<Self>, body: WasiBody) -> WasiBody {
        let usage = (!body.is_end_stream()).then(|| Arc::clone(self));
        AttachedBody { body, usage }.boxed_unsync()
    }

    /// Closes the connection.
    pub(super) fn abort(&self) {
        self.connection.lock().take();
    }
}

impl Drop for ConnectionUse {
    fn drop(&mut self) {
        if let Some((mut connection, failed)) = self.connection.get_mut().take() {
            match connection.error.try_recv() {
                Ok(error) => _ = failed.send(error),
                Err(_) => self.pool.put(connection, &self.tasks),
            }
        }
    }
}

struct AttachedBody {
    body: WasiBody,
    usage: Option<Arc<ConnectionUse>>,
}

impl Body for AttachedBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        match &frame {
            Some(Ok(frame)) if frame.is_data() && !self.body.is_end_stream() => {}
            Some(Err(_)) => self.usage.iter().for_each(|usage| usage.abort()),
            _ => self.usage = None,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
