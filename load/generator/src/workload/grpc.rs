//! Sends gRPC steps, and finds their methods by the target's reflection.

use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use bytes::Bytes;
use cleave_grpc::channel::Stage;
use cleave_grpc::{Code, reflection_client, status};
use cleave_load_model::scenario::grpc::GrpcCall;
use cleave_load_model::scenario::{Problems, Scenario, Step};
use http::Request;

use super::Workload;
use crate::client::{Failure, GrpcConnection, Response, Target};
use crate::session::Session;

/// Time limit for the descriptors of one service.
const REFLECTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Workload {
    /// Binds the gRPC steps that no `.proto` file describes. Fails with the problems of all of them.
    pub async fn bind_by_reflection(scenario: &Scenario, target: &Target) -> anyhow::Result<()> {
        let url = target.url();
        let mut problems = Vec::new();
        let mut connection = None;
        let steps = scenario.setup.iter().chain(scenario.steps());
        let calls: Vec<_> = steps.filter_map(|step| step.grpc.as_deref()).collect();
        for call in calls.into_iter().filter(|call| call.method.get().is_none()) {
            let channel = &connection.get_or_insert(GrpcConnection::new(target)?).0;
            let service = call.name.0.split('/').next();
            let deadline = Instant::now() + REFLECTION_TIMEOUT;
            let pool = reflection_client::descriptors(channel, &Default::default(), service, deadline).await;
            problems.extend(call.bind(&pool.map_err(|failure| match failure.stage {
                Stage::Answered => anyhow!(
                    "the reflection of `{url}` responds with `{}`; name its .proto file with the key `proto`",
                    status::name(failure.status.code())
                ),
                _ => anyhow!("cannot ask `{url}` for its methods: {}", failure.status.message()),
            })?));
        }
        let problems = Problems(problems);
        ensure!(
            problems.0.is_empty(),
            "the scenario does not fit `{url}`:\n{problems}"
        );
        Ok(())
    }

    /// Sends a request whose body is the JSON of a message. The response stays protobuf unless `needs_json` is true.
    pub(super) async fn send_grpc(
        &self,
        session: &mut Session,
        (step, call): (&Step, &GrpcCall),
        mut request: Request<Bytes>,
        needs_json: bool,
    ) -> Result<Response, Failure> {
        let unfit = |reason| Failure::Step(format!("the message of {}: {reason}", step.label).into());
        *request.body_mut() = call.encode(request.body()).map_err(unfit)?.into();
        let connection = match &mut session.grpc_connection {
            Some(connection) => connection,
            empty => empty.insert(GrpcConnection::new(&self.target)?),
        };
        let deadline = Instant::now() + self.scenario.timeout;
        let response = connection.send(&request, deadline, &mut session.body).await?;
        if needs_json && response.grpc_status == Some(Code::Ok) {
            call.decode(&mut session.body).ok_or(Failure::Body)?;
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests;
