//! gRPC with tonic: HTTP/2 over TLS on one TCP connection. Messages are plain bytes without a schema. The client sends
//! a deadline as `grpc-timeout`, and both sides enforce it.

use std::convert::Infallible;
use std::future::ready;
use std::net::Ipv4Addr;
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes};
use cleave_common::shutdown::Tasks;
use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use http::uri::PathAndQuery;
use tokio::net::TcpListener;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::server::NamedService;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};
use tower::{Service, service_fn};

use super::tls::SERVER_NAME;
use super::{EchoTransport, TIMEOUT};

/// A channel to a server.
pub struct Grpc {
    client: tonic::client::Grpc<Channel>,
}

/// A message of plain bytes.
#[derive(Clone, Copy, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}

/// A service that answers each call with a function of its path and its message.
#[derive(Clone)]
struct RawService<F>(F);

impl<F> NamedService for RawService<F> {
    const NAME: &'static str = "bench.Service";
}

impl<F, A> Service<http::Request<Body>> for RawService<F>
where
    F: Fn(&str, Bytes) -> A + Clone + Send + 'static,
    A: Future<Output = Result<Bytes, Status>> + Send + 'static,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let answer = self.0.clone();
        let uri = request.uri().clone();
        let unary = service_fn(move |request: Request<Bytes>| {
            answer(uri.path(), request.into_inner()).map_ok(Response::new)
        });
        Box::pin(async move { Ok(tonic::server::Grpc::new(Raw).unary(unary, request).await) })
    }
}

/// A self-signed certificate and its key, which clients and servers share.
#[derive(Clone)]
pub struct Credentials {
    pub certificate: String,
    pub key: String,
}

impl Credentials {
    pub fn generate() -> Self {
        let key = rcgen::generate_simple_self_signed([SERVER_NAME.to_owned()]).expect("a certificate");
        Self {
            certificate: key.cert.pem(),
            key: key.signing_key.serialize_pem(),
        }
    }

    /// Serves the paths below `/bench.Service/`.
    pub async fn serve<A: Future<Output = Result<Bytes, Status>> + Send + 'static>(
        self,
        listener: TcpListener,
        answer: impl Fn(&str, Bytes) -> A + Clone + Send + Sync + 'static,
    ) {
        let tls = ServerTlsConfig::new()
            .identity(Identity::from_pem(&self.certificate, &self.key))
            .client_ca_root(Certificate::from_pem(&self.certificate));
        Server::builder()
            .tls_config(tls)
            .expect("a server's settings")
            .add_service(RawService(answer))
            .serve_with_incoming(TcpIncoming::from(listener).with_nodelay(Some(true)))
            .await
            .expect("the server runs");
    }

    /// Returns a channel that connects at its first call.
    pub fn channel(&self, address: &str) -> Grpc {
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(&self.certificate))
            .identity(Identity::from_pem(&self.certificate, &self.key))
            .domain_name(SERVER_NAME);
        let channel = Channel::from_shared(format!("https://{address}"))
            .expect("a valid address")
            .tls_config(tls)
            .expect("a client's settings")
            .connect_lazy();
        Grpc {
            client: tonic::client::Grpc::new(channel),
        }
    }
}

impl Grpc {
    /// Starts an echo server, and returns a channel to it.
    pub async fn start(tasks: &Tasks) -> Self {
        let credentials = Credentials::generate();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a port");
        let channel = credentials.channel(&listener.local_addr().expect("its address").to_string());
        tasks.spawn("grpc", credentials.serve(listener, |_, body| ready(Ok(body))));
        channel
    }

    pub async fn call(&self, path: &'static str, body: Bytes) -> Result<Bytes, Status> {
        let mut client = self.client.clone();
        client.ready().await.expect("a connection");
        let mut request = Request::new(body);
        request.set_timeout(TIMEOUT);
        let response = client.unary(request, PathAndQuery::from_static(path), Raw).await;
        response.map(Response::into_inner)
    }
}

impl EchoTransport for Grpc {
    async fn echo(&self, body: Bytes) -> Bytes {
        self.call("/bench.Service/Echo", body).await.expect("an echo")
    }
}
