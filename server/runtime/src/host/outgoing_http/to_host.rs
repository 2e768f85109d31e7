//! `HostRequest`: a request to another host, on a connection of its own.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::FusedFuture as _;
use http_body_util::BodyExt as _;
use protocol::HostGrant;
use wasmtime_wasi_http::{Error, WasiBody};

use super::connect::{Connection, connect};
use super::limits::RequestLimits;
use super::{RequestError, ResponseWithIo};
use crate::settings::Settings;

/// A request to another host that passed the checks.
pub(super) struct HostRequest {
    pub(super) grant: HostGrant,
    pub(super) host: String,
    pub(super) port: u16,
    /// The settings with the TLS client. `None` for a plain connection.
    pub(super) settings: Option<Arc<Settings>>,
    pub(super) limits: RequestLimits,
}

impl HostRequest {
    pub(super) async fn send(self, request: http::Request<WasiBody>) -> Result<ResponseWithIo, RequestError> {
        let tls = self.settings.as_ref().map(|settings| settings.tls());
        let connecting = connect(&self.grant, (&self.host, self.port), tls);
        let limits = self.limits;
        let connected = limits.complete_within(limits.connect, connecting).await;
        let Connection { sender, driver } = connected.ok_or(Error::ConnectionTimeout)??;
        let answer = sender.send(request);
        let mut driver = driver.fuse();
        let answered = async {
            tokio::pin!(answer);
            // The response arrives through the connection, so the first of the two to end determines the result.
            tokio::select! {
                biased;
                answer = &mut answer => answer,
                ended = &mut driver => match ended {
                    Ok(()) => answer.await,
                    Err(error) => Err(error.into()),
                },
            }
        };
        let answered = limits.complete_within(limits.first_byte, answered).await;
        let response = answered.ok_or(Error::HttpResponseTimeout)??;
        let response = response.map(|body| limits.limit_pauses(body.map_err(Error::from).boxed_unsync()));
        let RequestLimits { deadline, permit, .. } = limits;
        let rest = async move {
            let _permit = permit;
            if driver.is_terminated() {
                return Ok(());
            }
            tokio::select! {
                biased;
                ended = driver => ended.map_err(Error::from),
                // The call has ended, so nothing reads the rest of the response.
                () = deadline.passed() => Ok(()),
            }
        };
        Ok((response, Box::new(rest)))
    }
}

#[cfg(test)]
mod tests;
