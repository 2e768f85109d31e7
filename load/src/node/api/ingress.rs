//! Finds out if an API belongs to the server behind a target. The figures of another server say nothing about the
//! target, and changes of its placement have no effect there.

use anyhow::{Context, bail};
use bytes::Bytes;
use cleave_load_generator::client::{Connection, Target};
use cleave_protocol::api::{START_ID_HEADER, Status};
use cleave_protocol::{SpanId, TraceContext, TraceId};
use http::Request;

use super::{Api, TIMEOUT};

impl Api {
    /// Fails if requests to the target do not reach this Cleave. `target` is a URL.
    pub async fn check_target(&self, target: &str) -> anyhow::Result<()> {
        let status = self.status().await.context("read the status")?;
        let target = Target::resolve(target).await.context("find the target")?;
        if !serves(&status, &target).await {
            let public = status.ingress_url.filter(|_| self.is_remote());
            let ingress = public.unwrap_or_else(|| format!("http://{}", status.ingress));
            bail!(
                "requests to `{}` do not reach the Cleave at `{}`, so its placement has no effect on them; name the API \
                 of the target with --server, or send the requests to `{ingress}` with --target",
                target.url(),
                self.client.server(),
            );
        }
        Ok(())
    }
}

/// Returns true if requests to the target reach the Cleave with this status.
///
/// Addresses would not prove that: behind a proxy or a tunnel, the target has another one than the ingress, and every
/// machine has the same ones on loopback. So the ingress is recognised by the random id of its start.
pub async fn serves(status: &Status, target: &Target) -> bool {
    let trace = TraceContext {
        trace_id: TraceId(1),
        span_id: SpanId(1),
        sampled: false,
    };
    let request = Request::get(format!("/~ingress/traces/{}", trace.trace_id))
        .header("traceparent", trace.to_header())
        .body(Bytes::new());
    let Ok(request) = request else {
        return false;
    };
    let mut connection = None;
    let mut body = Vec::new();
    let sending = Connection::send(&mut connection, target, &request, &mut body, true);
    let Ok(Ok(response)) = tokio::time::timeout(TIMEOUT, sending).await else {
        return false;
    };
    let start_id = response.headers.get(START_ID_HEADER);
    start_id.is_some_and(|start_id| *start_id == status.start_id)
}
