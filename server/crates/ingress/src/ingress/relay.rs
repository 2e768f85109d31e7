//! Passes the requests that a pod cannot answer on to home's ingress, which traces and counts them.
//!
//! Each one gets its own connection with the client's version of HTTP. So an upgrade, trailers and the headers of the
//! connection need no translation.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use cleave_common::shutdown::Tasks;
use cleave_protocol::Outcome;
use cleave_protocol::api::experiments::SIDE_HEADER;
use cleave_protocol::api::load_requests::CALL_TOKEN_HEADER;
use http::header::UPGRADE;
use http::{Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{copy, split};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::error_page;
use super::request::request_authority;
use super::response::ResponseBody;
use super::routes::Target;
use crate::Context;
use crate::connections::TokioSpawner;
use crate::error::Failure;

/// Maximum time for a connection to home.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Returns what a request needs of home, in the plural.
pub(crate) fn need_of_home<B>(
    context: &Context,
    missing_folders: &[PathBuf],
    request: &Request<B>,
) -> Option<&'static str> {
    let headers = request.headers();
    if headers.contains_key(SIDE_HEADER) || headers.contains_key(CALL_TOKEN_HEADER) {
        return Some("requests of measurements");
    }
    if headers
        .get(UPGRADE)
        .is_some_and(|wanted| wanted.as_bytes().eq_ignore_ascii_case(b"websocket"))
    {
        return Some("WebSockets");
    }
    if missing_folders.is_empty() {
        return None;
    }

    let authority = request_authority(request).ok()?.unwrap_or_default();
    match context.ingress_routes.resolve(request.uri(), authority, "") {
        Ok(Target::File { folder, .. }) if missing_folders.contains(&folder) => {
            Some("the files of this folder")
        }
        _ => None,
    }
}

/// Returns home's response, or 503 with `need`.
pub(crate) async fn pass_on(
    context: &Context,
    tasks: &Tasks,
    home: SocketAddr,
    need: &str,
    mut request: Request<Incoming>,
) -> Response<ResponseBody> {
    let began = Instant::now();
    let client = request.extensions_mut().remove::<OnUpgrade>();
    // Longer than home's own limit, whose response says more.
    let limit = context.ingress_timeout + 2 * CONNECT_TIMEOUT;
    let sent = timeout(limit, send(tasks, home, request)).await;

    match sent.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(mut response) => {
            if let Some(client) = client.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
                let tunnel = tunnel(client, hyper::upgrade::on(&mut response));
                tasks.spawn("tunnel", tasks.token().run_until_cancelled_owned(tunnel));
            }
            response.map(ResponseBody::relayed)
        }
        Err(error) => {
            tracing::debug!(%error, "cannot pass a request on to the home node");
            context.count_request(began.elapsed(), Outcome::Refused);
            let detail = format!("{need} need the home node, which does not answer; try again in a moment");
            error_page::problem_response(&Failure::unavailable(detail)).map(ResponseBody::from)
        }
    }
}

async fn send(
    tasks: &Tasks,
    home: SocketAddr,
    request: Request<Incoming>,
) -> Result<Response<Incoming>, Error> {
    let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(home)).await??;
    stream.set_nodelay(true)?;
    let stream = TokioIo::new(stream);

    // A connection ends with its response, or when the client gives up.
    if request.version() == Version::HTTP_2 {
        let (mut sender, connection) =
            http2::handshake::<_, _, Incoming>(TokioSpawner(tasks.clone()), stream).await?;
        tasks.spawn("relay", connection);
        Ok(sender.send_request(request).await?)
    } else {
        let (mut sender, connection) = http1::handshake::<_, Incoming>(stream).await?;
        tasks.spawn("relay", connection.with_upgrades());
        Ok(sender.send_request(request).await?)
    }
}

/// Copies in both directions until one ends. Home limits the number of WebSockets, and closes silent ones.
async fn tunnel(client: OnUpgrade, home: OnUpgrade) {
    let Ok((client, home)) = tokio::try_join!(client, home) else {
        return;
    };
    let (mut from_client, mut to_client) = split(TokioIo::new(client));
    let (mut from_home, mut to_home) = split(TokioIo::new(home));
    tokio::select! {
        _ = copy(&mut from_client, &mut to_home) => {}
        _ = copy(&mut from_home, &mut to_client) => {}
    }
}
