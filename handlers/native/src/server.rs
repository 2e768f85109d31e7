//! Serves the pages of a native shop over HTTP/1.1 with hyper and complete bodies, like Cleave.

use std::convert::Infallible;

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper_util::rt::TokioIo;
use sdk::http::{REQUEST_BYTES_MAX, Request, Response};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

/// Resolves when standard input closes, so that a server ends with the program that has started it.
pub async fn stdin_closed() {
    let mut input = tokio::io::stdin();
    let mut bytes = [0; 64];
    while matches!(input.read(&mut bytes).await, Ok(1..)) {}
}

/// Answers all requests with `handle`.
pub async fn serve<F: Future<Output = Response> + Send + 'static>(
    listener: TcpListener,
    handle: impl Fn(Request) -> F + Clone + Send + 'static,
) -> std::io::Result<()> {
    let mut connections = tokio::task::JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let handle = handle.clone();
        let service = hyper::service::service_fn(move |request| {
            let handle = handle.clone();
            async move {
                let response = match read(request).await {
                    Some(request) => handle(request).await,
                    None => Response::text(413, "the body is too large\n"),
                };
                Ok::<_, Infallible>(respond(response))
            }
        });
        connections.spawn(
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
        );
        // Removes finished connections.
        while connections.try_join_next().is_some() {}
    }
}

async fn read(request: http::Request<Incoming>) -> Option<Request> {
    let (parts, body) = request.into_parts();
    let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await.ok()?;
    let headers = parts.headers.iter();
    Some(Request {
        method: parts.method.as_str().to_owned(),
        path: parts.uri.path().to_owned(),
        query: parts.uri.query().unwrap_or_default().to_owned(),
        headers: headers
            .map(|(name, value)| {
                (
                    name.as_str().to_owned(),
                    String::from_utf8_lossy(value.as_bytes()).into_owned(),
                )
            })
            .collect(),
        body: body.to_bytes().to_vec(),
    })
}

fn respond(response: Response) -> http::Response<Full<Bytes>> {
    let mut builder = http::Response::builder().status(response.status);
    for (name, value) in &response.headers {
        builder = builder.header(name, value);
    }
    builder
        .body(Full::new(response.body.into()))
        .unwrap_or_else(|_| http::Response::new(Full::new(Bytes::from_static(b"a header is malformed"))))
}
