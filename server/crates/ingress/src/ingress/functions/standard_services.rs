//! The services that gRPC tools expect of every server: reflection and health checks.

use std::pin::Pin;
use std::sync::Arc;

use cleave_grpc::Status;
use cleave_grpc::public::PublicApi;
use futures_util::{Stream, StreamExt as _, stream};
use http::Response;
use tokio_util::sync::CancellationToken;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::codegen::Service as _;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_server::{self, HealthServer};
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_reflection::server::Builder;

use super::Exchange;
use crate::application::Application;
use crate::ingress::request::ClientBody;
use crate::ingress::response::ResponseBody;

const REFLECTION: &str = "grpc.reflection.v1.ServerReflection";
const REFLECTION_ALPHA: &str = "grpc.reflection.v1alpha.ServerReflection";
/// Maximum size of a request in bytes. It has only a name.
const REQUEST_BYTES_MAX: usize = 4 << 10;

/// Answers a request to one of these services. Returns `None` for all others.
pub(super) async fn respond(
    exchange: &Exchange<'_>,
    api: &PublicApi,
    body: ClientBody,
) -> Option<Response<ResponseBody>> {
    let service = exchange.request.uri().path().split('/').nth(1)?;
    let request = exchange.request.clone().map(|()| body);
    let mut descriptors = Vec::new();
    let Ok(response) = match service {
        health_server::SERVICE_NAME => {
            let health = Health {
                home: Arc::clone(&exchange.context.home),
                shutdown: exchange.tasks.token(),
            };
            let server = HealthServer::new(health).accept_compressed(Gzip);
            server
                .max_decoding_message_size(REQUEST_BYTES_MAX)
                .call(request)
                .await
        }
        REFLECTION => {
            let server = reflection(api, service, &mut descriptors).build_v1().ok()?;
            server
                .accept_compressed(Gzip)
                .max_decoding_message_size(REQUEST_BYTES_MAX)
                .call(request)
                .await
        }
        REFLECTION_ALPHA => {
            let server = reflection(api, service, &mut descriptors).build_v1alpha().ok()?;
            server
                .accept_compressed(Gzip)
                .max_decoding_message_size(REQUEST_BYTES_MAX)
                .call(request)
                .await
        }
        _ => return None,
    };
    Some(response.map(ResponseBody::grpc_stream))
}

/// Describes the public services, and not the others of their files. It is built for each request, because a deployment
/// can change them.
fn reflection<'d>(api: &PublicApi, own_name: &str, descriptors: &'d mut Vec<u8>) -> Builder<'d> {
    *descriptors = api.descriptors();
    let mut builder = Builder::configure();
    for (_, service) in api.services() {
        builder = builder.with_service_name(service.full_name());
    }
    builder
        .register_encoded_file_descriptor_set(descriptors)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .with_service_name(health_server::SERVICE_NAME)
        .with_service_name(own_name)
}

/// The health of the node, which has the empty name, and of the handler behind each service.
#[derive(Clone)]
struct Health {
    home: Arc<dyn Application>,
    shutdown: CancellationToken,
}

impl Health {
    fn status(&self, name: &str) -> ServingStatus {
        if self.shutdown.is_cancelled() || !self.home.is_ready() {
            return ServingStatus::NotServing;
        }
        let api = self.home.public_api();
        match api.services().find(|(_, service)| service.full_name() == name) {
            Some((interface, _)) => match self.home.is_serving(&interface.handler) {
                Some(true) => ServingStatus::Serving,
                _ => ServingStatus::NotServing,
            },
            None if name.is_empty() => ServingStatus::Serving,
            None => ServingStatus::ServiceUnknown,
        }
    }
}

#[tonic::async_trait]
impl health_server::Health for Health {
    async fn check(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<HealthCheckResponse>, Status> {
        match self.status(&request.get_ref().service) {
            ServingStatus::ServiceUnknown => {
                Err(Status::not_found("there is no public service of this name"))
            }
            status => Ok(HealthCheckResponse {
                status: status.into(),
            }
            .into()),
        }
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    /// Sends the status and each change of it. The stream ends with the shutdown.
    async fn watch(
        &self,
        request: tonic::Request<HealthCheckRequest>,
    ) -> Result<tonic::Response<Self::WatchStream>, Status> {
        let state = (
            self.clone(),
            request.into_inner().service,
            self.home.changes(),
            None,
        );
        let statuses = stream::unfold(state, |(health, name, mut changes, last)| async move {
            loop {
                let status = health.status(&name);
                if last != Some(status) {
                    return Some((status, (health, name, changes, Some(status))));
                }
                if health.shutdown.is_cancelled() {
                    return None;
                }
                health
                    .shutdown
                    .run_until_cancelled(changes.changed())
                    .await
                    .transpose()
                    .ok()?;
            }
        });
        let responses = statuses.map(|status| {
            Ok(HealthCheckResponse {
                status: status.into(),
            })
        });
        Ok(tonic::Response::new(Box::pin(responses)))
    }
}
