//! The probes of the kubelet, in plain HTTP.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context as _;
use bytes::Bytes;
use cleave_common::shutdown::Tasks;
use cleave_ingress::connections::{self, ClientKind, Protocol};
use cleave_ingress::error::Failure;
use cleave_kubernetes::names::{LIVE_PATH, READY_PATH};
use http::{Request, Response, StatusCode};
use http_body_util::Empty;
use hyper::body::Incoming;
use hyper::service::service_fn;
use tokio::net::TcpListener;

/// Whether the pod is ready. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Readiness {
    has_begun: Arc<AtomicBool>,
    is_held: Arc<AtomicBool>,
    has_ended: Arc<AtomicBool>,
}

impl Readiness {
    /// The pod has loaded the handlers of its first routes.
    pub(crate) fn begin(&self) {
        self.has_begun.store(true, Ordering::SeqCst);
    }

    /// The ingress of the pod cannot serve yet, or now can.
    pub(crate) fn set_held(&self, is_held: bool) {
        self.is_held.store(is_held, Ordering::SeqCst);
    }

    /// The pod was told to end.
    pub(crate) fn end(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
    }

    fn status(&self, path: &str) -> StatusCode {
        match path {
            READY_PATH if self.has_ended.load(Ordering::SeqCst) => Failure::shutting_down().status(),
            READY_PATH if !self.has_begun.load(Ordering::SeqCst) => Failure::not_ready().status(),
            READY_PATH if self.is_held.load(Ordering::SeqCst) => Failure::not_ready().status(),
            READY_PATH | LIVE_PATH => StatusCode::OK,
            _ => Failure::not_found(path).status(),
        }
    }
}

/// Answers probes until `tasks` end. The pod is not ready yet.
pub(crate) async fn serve(address: SocketAddr, tasks: &Tasks) -> anyhow::Result<Readiness> {
    let socket = TcpListener::bind(address).await;
    let socket = socket.with_context(|| format!("cannot listen on {address} for probes"))?;
    let readiness = Readiness::default();
    let answering = readiness.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let mut response = Response::new(Empty::<Bytes>::new());
        *response.status_mut() = answering.status(request.uri().path());
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let sockets = vec![(socket, Protocol::Plain)];
    tasks.spawn(
        "probes",
        connections::serve(sockets, service, ClientKind::Operator, tasks.clone()),
    );
    Ok(readiness)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pod_is_always_alive_and_never_ready_after_its_end() {
        let readiness = Readiness::default();
        let probes = || [LIVE_PATH, READY_PATH].map(|path| readiness.status(path).is_success());
        assert_eq!(probes(), [true, false]);
        readiness.set_held(true);
        readiness.begin();
        assert_eq!(probes(), [true, false]);
        readiness.set_held(false);
        assert_eq!(probes(), [true, true]);
        readiness.end();
        readiness.begin();
        assert_eq!(probes(), [true, false]);
    }
}
