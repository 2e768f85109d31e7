//! `CountedStream`: a stream of a socket of WASI 0.2 that counts its bytes, and its waits as outgoing time.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use wasmtime::Trap;
use wasmtime_wasi::async_trait;
use wasmtime_wasi::p2::{
    DynInputStream, DynOutputStream, InputStream, OutputStream, Pollable, StreamError, StreamResult,
};

use super::connection::Connection;
use crate::host::external::ExternalCaller;
use crate::store_state::MovingDeadline;

const CLOSED: &str = "the connection was closed before a response";

/// The call that uses WASI, and its deadline if the store cannot enforce that.
pub(super) type CurrentCall = Arc<Mutex<(ExternalCaller, Option<MovingDeadline>)>>;

/// Waits for `future`, and traps at the deadline.
pub(super) async fn before<T>(
    deadline: Option<MovingDeadline>,
    future: impl Future<Output = T>,
) -> Result<T, Trap> {
    let Some(deadline) = deadline else {
        return Ok(future.await);
    };
    tokio::select! {
        output = future => Ok(output),
        () = deadline.passed() => Err(Trap::Interrupt),
    }
}

pub(super) struct CountedStream<S> {
    inner: S,
    connection: Arc<Mutex<Connection>>,
    call: CurrentCall,
    /// The result of the last wait. A pollable cannot trap, so the next operation does.
    waited: Result<(), Trap>,
}

impl<S: Pollable> CountedStream<S> {
    pub(super) fn new(inner: S, connection: &Arc<Mutex<Connection>>, call: &CurrentCall) -> Box<Self> {
        Box::new(Self {
            inner,
            connection: Arc::clone(connection),
            call: Arc::clone(call),
            waited: Ok(()),
        })
    }

    async fn wait(&mut self) {
        let (caller, deadline) = self.call.lock().clone();
        let _waiting = caller.wait();
        self.waited = before(deadline, self.inner.ready()).await;
    }
}

#[async_trait]
impl Pollable for CountedStream<DynInputStream> {
    async fn ready(&mut self) {
        self.connection.lock().expect_answer();
        self.wait().await;
    }
}

impl InputStream for CountedStream<DynInputStream> {
    fn read(&mut self, size: usize) -> StreamResult<Bytes> {
        self.waited.map_err(|trap| StreamError::Trap(trap.into()))?;
        let mut connection = self.connection.lock();
        let bytes = self
            .inner
            .read(size)
            .inspect_err(|_| connection.end(Some(CLOSED)))?;
        connection.count(0, bytes.len(), &self.call.lock().0);
        Ok(bytes)
    }
}

#[async_trait]
impl Pollable for CountedStream<DynOutputStream> {
    async fn ready(&mut self) {
        self.wait().await;
    }
}

#[async_trait]
impl OutputStream for CountedStream<DynOutputStream> {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        let mut connection = self.connection.lock();
        connection.count(bytes.len(), 0, &self.call.lock().0);
        self.inner
            .write(bytes)
            .inspect_err(|_| connection.end(Some(CLOSED)))
    }

    fn flush(&mut self) -> StreamResult<()> {
        self.inner.flush()
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        self.waited.map_err(|trap| StreamError::Trap(trap.into()))?;
        self.inner.check_write()
    }

    /// Lets the last write finish.
    async fn cancel(&mut self) {
        self.wait().await;
    }
}
