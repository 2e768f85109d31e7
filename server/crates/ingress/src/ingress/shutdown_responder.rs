//! Responds with 503 to new connections while the node shuts down, until the next process can listen on the port.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use cleave_common::shutdown::Tasks;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::header::{CONNECTION, HeaderValue};
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use tokio::net::{TcpListener, TcpStream};

use super::error_page;
use crate::connections::{self, Protocol};
use crate::error::Failure;

/// Maximum number of concurrent connections. Others wait.
const CONNECTIONS_MAX: usize = 64;
/// Maximum time for one connection.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Duplicates a listener, so that one copy can accept connections after the other is closed.
pub(crate) fn duplicate_listener(listener: TcpListener) -> (TcpListener, Option<TcpListener>) {
    let spare = std::os::fd::AsFd::as_fd(&listener)
        .try_clone_to_owned()
        .and_then(|spare| TcpListener::from_std(spare.into()));
    (listener, spare.ok())
}

/// Responds to every new connection that the node is shutting down.
pub(crate) async fn refuse_connections(listener: Option<TcpListener>, protocol: Protocol, tasks: &Tasks) {
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    let mut responses = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(()) = responses.next(), if !responses.is_empty() => {}
            accepted = listener.accept(), if responses.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => responses.push(serve_unavailable(stream, &protocol, tasks)),
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            },
        }
    }
}

async fn serve_unavailable(stream: TcpStream, protocol: &Protocol, tasks: &Tasks) {
    let service =
        hyper::service::service_fn(
            |request| async move { Ok::<_, Infallible>(unavailable_response(&request)) },
        );
    let serving = async {
        if let Some(connection) = protocol.open(stream).await {
            let never = std::future::pending();
            connections::serve_requests(connection, service, RESPONSE_TIMEOUT, never, tasks).await;
        }
    };
    // A client that sends no request is disconnected.
    let _ = tokio::time::timeout(RESPONSE_TIMEOUT, serving).await;
}

fn unavailable_response(request: &Request<Incoming>) -> Response<Full<Bytes>> {
    let failure = Failure::shutting_down();
    let mut response = error_page::problem_response(&failure);
    if error_page::wants_page(request.headers()) {
        *response.body_mut() = Full::from("This site is restarting. Try again in a moment.\n");
        let text = HeaderValue::from_static("text/plain; charset=utf-8");
        response.headers_mut().insert(http::header::CONTENT_TYPE, text);
    }
    response
        .headers_mut()
        .insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
