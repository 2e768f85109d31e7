//! `GrpcConnection`: the HTTP/2 connection of one user for its gRPC steps.
//!
//! Only a status from the server is a response. So a step that expects `unavailable` fails if the server is down.

use std::convert::Infallible;
use std::fmt;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_grpc::channel::{self, Channel, Stage};
use cleave_grpc::prost_reflect::DescriptorPool;
use cleave_grpc::{Code, frame, reflection_client, status};
use http::{Request, StatusCode};

use super::{Failure, Response, Target};

/// The server knows the deadline too, and its rounded timer can end the call this much earlier.
const SERVER_TIMER_ERROR: Duration = Duration::from_millis(2);

/// A connection that opens when it is needed. Dropping it closes it.
pub struct GrpcConnection(Box<Channel>);

impl GrpcConnection {
    /// Creates a connection without opening it.
    pub fn new(target: &Target) -> Result<Self, Failure> {
        let address = target
            .url
            .to_ascii_lowercase()
            .parse()
            .map_err(|_| Failure::Connect)?;
        let tls = target.tls.as_ref().map(super::Tls::config);
        Ok(Self(Box::new(Channel::new(address, tls))))
    }

    /// Opens a connection to the target.
    pub async fn open(target: &Target) -> Result<Self, Failure> {
        let connection = Self::new(target)?;
        connection.0.open().await.map_err(|_| Failure::Connect)?;
        Ok(connection)
    }

    /// Asks the server for the descriptors of a service. Without such a service, they are those of all others.
    pub async fn descriptors(&self, service: &str, deadline: Instant) -> Result<DescriptorPool, String> {
        let found = reflection_client::descriptors(&self.0, Some(service), deadline).await;
        found.map_err(|channel::Failure { status, stage }| match stage {
            Stage::Answered => format!(
                "its reflection answers `{}`; name its .proto file in the scenario with `proto = \"FILE\"`",
                status::name(status.code())
            ),
            _ => status.message().to_owned(),
        })
    }

    /// Sends a request whose body is a protobuf message. `body` gets the message of the response, or the text of a status
    /// other than `ok`.
    pub async fn send(
        &self,
        request: &Request<Bytes>,
        deadline: Instant,
        body: &mut Vec<u8>,
    ) -> Result<Response, Failure> {
        let Ok(message) = frame::encode(|out| {
            out.extend_from_slice(request.body());
            Ok::<_, Infallible>(())
        });
        let answer = self
            .0
            .unary(request.uri().path(), request.headers(), message, deadline)
            .await;
        body.clear();
        let (code, headers) = match answer {
            Ok(response) => {
                body.extend_from_slice(&response.message);
                (Code::Ok, response.metadata)
            }
            Err(_) if Instant::now() + SERVER_TIMER_ERROR >= deadline => return Err(Failure::Timeout),
            Err(channel::Failure { status, stage }) => match stage {
                Stage::Unsent => return Err(Failure::Connect),
                Stage::Unanswered => return Err(Failure::Broken),
                Stage::Answered => {
                    body.extend_from_slice(status.message().as_bytes());
                    (status.code(), status.metadata().clone().into_headers())
                }
            },
        };
        Ok(Response {
            status: StatusCode::OK,
            grpc_status: Some(code),
            headers,
        })
    }
}

impl fmt::Debug for GrpcConnection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("GrpcConnection").field(self.0.address()).finish()
    }
}
