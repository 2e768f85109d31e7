//! `Channel`: a client for unary calls to one address. All its calls share one HTTP/2 connection.
//!
//! It connects when a call needs it, so the server may start later or restart. A request is sent again only if the
//! server is known not to have processed it.

use std::error::Error;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use cleave_common::connector::{HTTP_2, Stream, TlsClient};
use cleave_common::shutdown::Tasks;
use cleave_protocol::frame::BODY_BYTES_MAX;
use cleave_protocol::url;
use http::header::{CONTENT_TYPE, TE};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Request, StatusCode};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::{frame, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without any answer after which new calls get a new connection, because the server's machine may be gone. Pings
/// would tell, but gRPC servers close the connections of clients that ping often.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Maximum number of times that a request is sent. A server that shuts down refuses the first attempt.
const ATTEMPTS_MAX: usize = 3;
/// Maximum size of the headers of a response in bytes. The text of a status can be a whole stack trace.
const HEADERS_BYTES_MAX: u32 = 1 << 20;
const REMEDY: &str = "check that it runs and serves gRPC, and whether it needs TLS";

type Sender = SendRequest<Full<Bytes>>;

/// The address of a server: `http://HOST:PORT` or `https://HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// The address as it is written, without a slash at the end.
    pub url: String,
    /// The name or IP address, without brackets.
    pub host: String,
    pub port: u16,
    pub is_tls: bool,
}

/// A text that is not an [`Address`].
#[derive(Debug, thiserror::Error)]
#[error("write `http://HOST:PORT`, or `https://HOST:PORT` for TLS, without user and path")]
pub struct InvalidAddress;

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let url = text.strip_suffix('/').unwrap_or(text).to_owned();
        let Some((scheme @ ("http" | "https"), rest)) = url.split_once("://") else {
            return Err(InvalidAddress);
        };
        let is_tls = scheme == "https";
        let authority = Authority::from_str(rest).or(Err(InvalidAddress))?;
        let default_port = (authority == authority.host()).then_some(if is_tls { 443 } else { 80 });
        let port = authority.port_u16().or(default_port);
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        Ok(Self {
            port: port.filter(|_| !rest.contains('@')).ok_or(InvalidAddress)?,
            url,
            host,
            is_tls,
        })
    }
}

/// The answer to a call that succeeded.
#[derive(Debug)]
pub struct Response {
    /// The message, without its frame and not compressed.
    pub message: Bytes,
    /// Headers and trailers. The status of a failure has them too.
    pub metadata: HeaderMap,
}

/// A call that failed.
#[derive(Debug, Clone)]
pub struct Failure {
    pub status: Status,
    pub stage: Stage,
}

/// How far a failed call came.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The server did not get the request, or refused it unread.
    Unsent,
    /// The server may have processed the request, but there is no valid answer.
    Unanswered,
    /// The status is that of the server.
    Answered,
}

impl Stage {
    /// Returns a failure at this stage.
    pub fn failure(self, code: Code, message: impl ToString) -> Failure {
        let status = Status::new(code, message.to_string());
        Failure { status, stage: self }
    }

    /// Returns the failure of a call whose deadline passed at this stage.
    pub fn timeout(self) -> Failure {
        self.failure(Code::DeadlineExceeded, "no response by the deadline")
    }
}

/// A client for one server.
pub struct Channel {
    address: Address,
    tls: Option<TlsClient>,
    sender: Mutex<Option<Sender>>,
    /// The start of the first call since the last answer.
    silent_since: Mutex<Option<Instant>>,
    /// The number of connections so far.
    connections: AtomicU64,
    /// Locked by the call that connects.
    connecting: tokio::sync::Mutex<()>,
}

impl Channel {
    /// Creates a channel without connecting. `tls` is given exactly if the address is one with TLS.
    pub fn new(address: Address, tls: Option<TlsClient>) -> Self {
        Self {
            address,
            tls,
            sender: Mutex::default(),
            silent_since: Mutex::default(),
            connections: AtomicU64::default(),
            connecting: tokio::sync::Mutex::default(),
        }
    }

    /// Calls the method at `path`, which is `/package.Service/Method`. `body` is the result of [`frame::encode`].
    /// Dropping the future cancels the call.
    pub async fn unary(
        &self,
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Response, Failure> {
        let mut stage = Stage::Unsent;
        let exchange = async {
            for _ in 0..ATTEMPTS_MAX {
                let mut sender = match self.open_sender() {
                    Some(sender) => sender,
                    None => Box::pin(self.open()).await?,
                };
                let request = Request::post([&self.address.url, path].concat())
                    .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
                    .header(TE, HeaderValue::from_static("trailers"))
                    .header("grpc-accept-encoding", HeaderValue::from_static("gzip"))
                    .header(timeout::HEADER, timeout::format(deadline - Instant::now()))
                    .body(Full::new(body.clone()));
                let mut request = request.map_err(|error| stage.failure(Code::InvalidArgument, error))?;
                request.headers_mut().extend(headers.clone());
                self.silent_since.lock().get_or_insert_with(Instant::now);
                stage = Stage::Unanswered;
                match sender.try_send_request(request).await {
                    Ok(response) => {
                        *self.silent_since.lock() = None;
                        return read_response(response).await;
                    }
                    Err(error) if error.message().is_some() || is_refused(error.error()) => {}
                    Err(error) => return Err(broken(error.error())),
                }
                stage = Stage::Unsent;
            }
            Err(stage.failure(
                Code::Unavailable,
                format!("the server refuses requests; {REMEDY}"),
            ))
        };
        let outcome = tokio::time::timeout_at(deadline.into(), exchange).await;
        outcome.unwrap_or_else(|_| Err(stage.timeout()))
    }

    /// Returns the number of the connection that the next call would use, or `None` if it needs a new one.
    pub(crate) fn connection_number(&self) -> Option<u64> {
        self.open_sender()
            .map(|_| self.connections.load(Ordering::Relaxed))
    }

    fn open_sender(&self) -> Option<Sender> {
        let is_silent = self
            .silent_since
            .lock()
            .is_some_and(|since| since.elapsed() > SILENCE_MAX);
        self.sender
            .lock()
            .clone()
            .filter(|sender| !sender.is_closed() && !is_silent)
    }

    /// Connects, unless there is a connection. The first call then does not wait.
    pub async fn open(&self) -> Result<Sender, Failure> {
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, self.connect())
            .await
            .unwrap_or_else(|_| Err(format!("no response in {CONNECT_TIMEOUT:?}").into()));
        opened.map_err(|error| {
            let message = format!("cannot connect to {}: {error}", self.address.url);
            Stage::Unsent.failure(Code::Unavailable, message)
        })
    }

    async fn connect(&self) -> Result<Sender, Box<dyn Error + Send + Sync>> {
        let _connecting = self.connecting.lock().await;
        if let Some(sender) = self.open_sender() {
            return Ok(sender);
        }
        let Address { host, port, .. } = self.address.clone();
        let stream = TcpStream::connect((host.as_str(), port)).await?;
        stream.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match &self.tls {
            None => Box::new(stream),
            Some(tls) => tls.connect(stream, &host, &[HTTP_2]).await?,
        };
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .max_header_list_size(HEADERS_BYTES_MAX)
            // Late answers to cancelled calls count as errors of the server, which must not end the connection.
            .max_local_error_reset_streams(None)
            .handshake(TokioIo::new(stream))
            .await?;
        // It ends when the channel and its calls have dropped their senders.
        Tasks::new().spawn("grpc-connection", connection);
        self.connections.fetch_add(1, Ordering::Relaxed);
        *self.sender.lock() = Some(sender.clone());
        *self.silent_since.lock() = None;
        Ok(sender)
    }
}

/// Returns true if HTTP/2 guarantees that the server has not processed the request.
fn is_refused(error: &hyper::Error) -> bool {
    let error: Option<&h2::Error> = error.source().and_then(|source| source.downcast_ref());
    error.is_some_and(|error| {
        error.is_remote() && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}

fn broken(error: &(dyn Error + 'static)) -> Failure {
    let cause = error.source().unwrap_or(error);
    let reset = cause.downcast_ref::<h2::Error>().filter(|error| error.is_reset());
    if let Some(reason) = reset.and_then(h2::Error::reason) {
        // The table "Errors" in gRPC's PROTOCOL-HTTP2.md.
        let code = match reason {
            h2::Reason::REFUSED_STREAM => Code::Unavailable,
            h2::Reason::CANCEL => Code::Cancelled,
            h2::Reason::ENHANCE_YOUR_CALM => Code::ResourceExhausted,
            h2::Reason::INADEQUATE_SECURITY => Code::PermissionDenied,
            _ => Code::Internal,
        };
        return Stage::Unanswered.failure(code, format!("the call was reset with {reason:?}"));
    }
    let message = format!("the connection to the server failed: {cause}; {REMEDY}");
    Stage::Unanswered.failure(Code::Unavailable, message)
}

async fn read_response(response: http::Response<Incoming>) -> Result<Response, Failure> {
    let (head, body) = response.into_parts();
    let body = match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(body) => body,
        Err(error) if error.is::<LengthLimitError>() => {
            let message = format!("the response is larger than {} MiB", BODY_BYTES_MAX >> 20);
            return Err(Stage::Unanswered.failure(Code::Internal, message));
        }
        Err(error) => return Err(broken(&*error)),
    };
    // A response without a message has its status in the headers.
    let mut metadata = head.headers;
    metadata.extend(body.trailers().cloned().unwrap_or_default());
    let Some(status) = take_status(&mut metadata) else {
        let message = format!("the response has HTTP status {} and no gRPC status", head.status);
        return Err(Stage::Unanswered.failure(code_of_http(head.status), message));
    };
    if status.code() != Code::Ok {
        let stage = Stage::Answered;
        return Err(Failure { status, stage });
    }
    let message = frame::decode(body.to_bytes(), metadata.get(frame::ENCODING))
        .map_err(|invalid| Stage::Unanswered.failure(Code::Internal, invalid.message()))?;
    Ok(Response { message, metadata })
}

fn take_status(headers: &mut HeaderMap) -> Option<Status> {
    // tonic panics if the details are not base64, and loses the code if the text is cut inside a letter.
    let mut take = |name| Some(String::from_utf8_lossy(headers.remove(name)?.as_bytes()).into_owned());
    let number = take("grpc-status")?;
    let mut message = url::decode_literal(&take("grpc-message").unwrap_or_default());
    let details = take("grpc-status-details-bin").unwrap_or_default();
    let details = STANDARD_NO_PAD
        .decode(details.trim_end_matches('='))
        .unwrap_or_default();
    let code = Code::from_bytes(number.as_bytes());
    if code == Code::Unknown && number != "2" {
        message += &format!(" (invalid status {number:?})");
    }
    let metadata = MetadataMap::from_headers(headers.clone());
    Some(Status::with_details_and_metadata(
        code,
        message,
        details.into(),
        metadata,
    ))
}

/// Returns the status that gRPC's specification gives to the answer of a proxy.
fn code_of_http(status: StatusCode) -> Code {
    match status.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    }
}
