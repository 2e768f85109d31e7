//! Repeats a call of a public function at this node's ingress, with the clients of the load generator.
//!
//! The calls are made twice: directly for their times, and through a relay that counts their bytes.

use std::cell::Cell;
use std::time::Instant;

use anyhow::ensure;
use bytes::Bytes;
use cleave_call::telemetry::unsampled_context;
use cleave_load_generator::client::{Connection, GrpcConnection, Target, describe_status};
use cleave_protocol::api::calls::Measurement;
use http::Request;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::io::{InspectReader, InspectWriter};

use super::{CALLS, Sample, WARMUP_CALLS, summarize};

/// Bytes to the server and from it.
type ByteCounters = [Cell<usize>; 2];

/// An encoded call.
pub(super) struct IngressCall {
    pub(super) is_grpc: bool,
    pub(super) path: String,
    pub(super) payload: Bytes,
    pub(super) deadline: Instant,
}

impl IngressCall {
    pub(super) async fn measure(&self, ingress: &str) -> anyhow::Result<Measurement> {
        let counters = ByteCounters::default();
        let Measurement { median_ns, .. } = self.repeat(ingress, &counters).await?;
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        tokio::select! {
            counted = self.repeat(&address, &counters) => Ok(Measurement { median_ns, ..counted? }),
            Err(error) = relay(listener, ingress, &counters) => Err(error.into()),
        }
    }

    async fn repeat(&self, address: &str, counters: &ByteCounters) -> anyhow::Result<Measurement> {
        let target = Target::resolve(&format!("http://{address}")).await?;
        let grpc = GrpcConnection::new(&target)?;
        let mut connection = None;
        let media_type = if self.is_grpc { "application/grpc" } else { "application/json" };
        let mut body = Vec::new();
        let mut samples = Vec::new();
        for _ in 0..WARMUP_CALLS + CALLS {
            let request = Request::post(&self.path)
                .header("content-type", media_type)
                .header("traceparent", unsampled_context().to_header())
                .body(self.payload.clone())?;
            let began = Instant::now();
            let response = if self.is_grpc {
                grpc.send(&request, self.deadline, &mut body).await?
            } else {
                Connection::send(&mut connection, &target, &request, &mut body, true).await?
            };
            samples.push(Sample {
                duration: began.elapsed(),
                payload_bytes: [self.payload.len(), body.len()],
                framed_bytes: counters.each_ref().map(Cell::take),
            });
            let code = response.code();
            ensure!(matches!(code, 0 | 200..300), "it has {}", describe_status(code));
        }
        Ok(summarize(&samples))
    }
}

/// Forwards one connection to the server.
async fn relay(listener: TcpListener, server: &str, [sent, received]: &ByteCounters) -> std::io::Result<()> {
    let (client, _) = listener.accept().await?;
    drop(listener);
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let client = InspectReader::new(client, |bytes| sent.set(sent.get() + bytes.len()));
    let mut client = InspectWriter::new(client, |bytes| received.set(received.get() + bytes.len()));
    tokio::io::copy_bidirectional(&mut client, &mut server).await?;
    Ok(())
}
