//! Sends gRPC steps, and finds their methods by the target's reflection.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use cleave_grpc::Code;
use common::toml_document::Problem;
use http::Request;

use super::Workload;
use crate::generator::client::{Failure, GrpcConnection, Response, Target};
use crate::generator::session::Session;
use crate::model::scenario::grpc::{GrpcCall, suggest};
use crate::model::scenario::{Problems, Scenario, Step};

/// Time limit for the descriptors of one service.
const REFLECTION_TIMEOUT: Duration = Duration::from_secs(10);

impl Workload {
    /// Binds the gRPC steps that no `.proto` file describes. Fails with the problems of all of them.
    pub async fn bind_by_reflection(scenario: &Scenario, target: &Target) -> anyhow::Result<()> {
        let mut by_service: BTreeMap<&str, Vec<&GrpcCall>> = BTreeMap::new();
        let operations = scenario.operations.iter().flat_map(|operation| &operation.steps);
        let calls = scenario
            .setup
            .iter()
            .chain(operations)
            .filter_map(|step| step.grpc.as_deref());
        for call in calls.filter(|call| !call.is_bound()) {
            by_service.entry(&call.service).or_default().push(call);
        }
        let (url, mut problems) = (target.url(), Vec::new());
        for (name, calls) in by_service {
            let connection = GrpcConnection::new(target).map_err(|failure| anyhow!("`{url}`: {failure}"))?;
            let pool = connection
                .descriptors(name, Instant::now() + REFLECTION_TIMEOUT)
                .await;
            let pool =
                pool.map_err(|reason| anyhow!("cannot ask `{url}` for the methods of `{name}`: {reason}"))?;
            let service = pool.get_service_by_name(name);
            for call in calls {
                if let Some(service) = &service {
                    problems.extend(call.bind(service));
                    continue;
                }
                let known = pool.services().map(|known| known.full_name().to_owned());
                let reason = format!("the target has no service `{name}`; {}", suggest(name, known));
                problems.push(Problem::new(call.line, reason));
            }
        }
        if !problems.is_empty() {
            problems.sort();
            bail!(
                "the scenario `{}` does not fit `{url}`:\n{}",
                scenario.name,
                Problems(problems)
            );
        }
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
