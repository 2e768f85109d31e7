//! Repeats a call of a public function at this node's ingress, with the clients of the load generator.
//!
//! The client has a thread of its own, so that it and the server wake each other as two processes do. The calls are made
//! twice: directly for their times, and through a relay that counts their bytes.

use std::cell::Cell;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_grpc::public::PublicFunction;
use http::Request;
use http::header::CONTENT_TYPE;
use load::generator::client::{Connection, GrpcConnection, Target, describe_status};
use load::generator::worker_thread::WorkerThread;
use protocol::FunctionPath;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OwnedMutexGuard;

use super::{CALLS, Sample, TIMEOUT, WARMUP_CALLS, new_trace};
use crate::Context;
use crate::error::Failure;

/// Bytes to the server and from it.
type ByteCounters = [Cell<u64>; 2];

/// An encoded call.
pub(super) struct IngressCall {
    /// Address of the ingress.
    address: String,
    is_grpc: bool,
    path: String,
    payload: Bytes,
}

impl IngressCall {
    pub(super) fn grpc(context: &Context, path: &FunctionPath, args: &[u8]) -> Result<Self, Failure> {
        let function = find_public(context, path)?;
        let binding = function.binding.as_ref();
        let binding =
            binding.map_err(|reason| Failure::not_found(format!("`{path}` has no gRPC method: {reason}")))?;
        let mut message = Vec::new();
        let encoded = binding.encode_request(args, &mut message);
        encoded.map_err(|error| {
            Failure::invalid(format!("the arguments do not fit the gRPC method: {error}"))
        })?;
        Ok(Self {
            address: context.home.status().ingress,
            is_grpc: true,
            path: binding.path().to_owned(),
            payload: message.into(),
        })
    }

    pub(super) fn json(
        context: &Context,
        path: &FunctionPath,
        args: &serde_json::Value,
    ) -> Result<Self, Failure> {
        find_public(context, path)?;
        Ok(Self {
            address: context.home.status().ingress,
            is_grpc: false,
            path: format!("/~ingress/{}/{}", path.interface.unversioned(), path.function),
            payload: args.to_string().into(),
        })
    }

    /// Makes all calls. `running` is held until the last one, even if nobody waits for the result.
    pub(super) async fn repeat(
        self,
        deadline: Instant,
        running: OwnedMutexGuard<()>,
    ) -> Result<Vec<Sample>, Failure> {
        let path = self.path.clone();
        let failed = |reason: String| Failure::bad_gateway(format!("cannot measure `{path}`: {reason}"));
        let thread = WorkerThread::spawn(0, move || async move {
            let _running = running;
            let measured = tokio::time::timeout_at(deadline.into(), self.time_and_count(deadline)).await;
            Ok(measured.unwrap_or_else(|_| Err(format!("the calls take more than {TIMEOUT:?}"))))
        });
        let thread = thread.map_err(|error| failed(error.to_string()))?;
        let measured = thread.join().await.map_err(|error| failed(error.to_string()))?;
        measured.map_err(failed)
    }

    async fn time_and_count(&self, deadline: Instant) -> Result<Vec<Sample>, String> {
        let counters = ByteCounters::default();
        let timed = self.send_all(&self.address, deadline, &counters).await?;
        let relay_error = |error: io::Error| format!("cannot count the bytes: {error}");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .map_err(relay_error)?;
        let relay_address = listener.local_addr().map_err(relay_error)?.to_string();
        let mut counted = tokio::select! {
            counted = self.send_all(&relay_address, deadline, &counters) => counted?,
            Err(error) = relay(listener, &self.address, &counters) => return Err(relay_error(error)),
        };
        for (sample, timed) in counted.iter_mut().zip(timed) {
            sample.duration = timed.duration;
        }
        Ok(counted)
    }

    async fn send_all(
        &self,
        address: &str,
        deadline: Instant,
        counters: &ByteCounters,
    ) -> Result<Vec<Sample>, String> {
        let target = Target::resolve(&format!("http://{address}")).await;
        let target = target.map_err(|error| error.to_string())?;
        let grpc = GrpcConnection::new(&target).map_err(|failure| failure.to_string())?;
        let (mut connection, mut body, mut samples) = (None, Vec::new(), Vec::new());
        let media_type = if self.is_grpc { "application/grpc" } else { "application/json" };
        for _ in 0..WARMUP_CALLS + CALLS {
            let request = Request::post(&self.path)
                .header(CONTENT_TYPE, media_type)
                .header("traceparent", new_trace().to_header());
            let request = request
                .body(self.payload.clone())
                .map_err(|error| error.to_string())?;
            let began = Instant::now();
            let response = if self.is_grpc {
                grpc.send(&request, deadline, &mut body).await
            } else {
                Connection::send(&mut connection, &target, &request, &mut body).await
            };
            let duration = began.elapsed();
            let code = response.map_err(|failure| failure.to_string())?.code();
            if !matches!(code, 0 | 200..300) {
                return Err(format!(
                    "the answer has {}; only a call that succeeds is measured",
                    describe_status(code)
                ));
            }
            samples.push(Sample {
                duration,
                payload_bytes: [self.payload.len() as u64, body.len() as u64],
                framed_bytes: counters.each_ref().map(Cell::take),
            });
        }
        Ok(samples)
    }
}

fn find_public(context: &Context, path: &FunctionPath) -> Result<Arc<PublicFunction>, Failure> {
    let api = context.home.public_api();
    let mut functions = api.interfaces.iter().flat_map(|interface| &interface.functions);
    functions.find(|function| *function.path == *path).cloned().ok_or_else(|| {
        let name = path.interface.unversioned();
        Failure::not_found(format!(
            "`{name}` is not public; add the line `[public.\"{name}\"]` to cleave.toml, and start Cleave again"
        ))
    })
}

/// Forwards one connection to the server.
async fn relay(listener: TcpListener, server: &str, [sent, received]: &ByteCounters) -> io::Result<()> {
    let (mut client, _) = listener.accept().await?;
    drop(listener);
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::select! {
        copied = copy(from_client, to_server, sent) => copied,
        copied = copy(from_server, to_client, received) => copied,
    }
}

async fn copy(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, counter: &Cell<u64>) -> io::Result<()> {
    let mut buffer = vec![0; 16 << 10];
    while let length @ 1.. = from.read(&mut buffer).await? {
        counter.update(|bytes| bytes + length as u64);
        to.write_all(&buffer[..length]).await?;
    }
    Ok(())
}
