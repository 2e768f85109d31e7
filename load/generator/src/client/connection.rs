//! One keep-alive HTTP/1.1 connection that sends one request after the other.
//!
//! A request is never sent twice: a retry would hide a failure and count a request that was not scheduled. The only
//! exception is a request of which nothing was sent, because the server had closed the idle connection.
//!
//! The caller reads and writes the socket itself. General clients have another task for each connection. To wake it for
//! every request costs CPU time, which a load generator takes from its target.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use cleave_common::connector::{HTTP_1_1, Stream};
use http::header::{CONTENT_LENGTH, HOST};
use http::{Method, Request};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::body::Body;
use super::response::{Head, Malformed, Response};
use super::{Failure, Target};

/// Largest response body that is examined, in bytes.
const BODY_BYTES_MAX: u64 = 16 << 20;
/// Bytes that are kept of a body that is not examined.
pub const START_BYTES_MAX: usize = 64 << 10;
/// Least free space for a read, in bytes. A read that leaves some of it free has emptied the socket.
const READ_BYTES_MIN: usize = 8 << 10;
/// Most free space for a read of a long body, in bytes.
const READ_BYTES_MAX: usize = 256 << 10;
/// Longest body that is copied behind the head, so that one system call sends both.
const COPIED_BYTES_MAX: usize = 64 << 10;

/// An open connection. Dropping it closes it.
#[derive(Debug)]
pub struct Connection {
    stream: Box<dyn Stream>,
    /// Bytes of the request.
    output: Vec<u8>,
    /// Bytes that were received but not yet parsed.
    input: Vec<u8>,
}

/// How much of a request was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sent {
    Nothing,
    /// The server answered or closed the connection before the end of the request.
    Part,
    All,
}

impl Connection {
    /// Opens a connection to the target.
    pub async fn open(target: &Target) -> Result<Self, Failure> {
        let stream = target.connect().await?;
        stream.set_nodelay(true).map_err(|_| Failure::Connect)?;
        let stream: Box<dyn Stream> = match &target.tls {
            Some(tls) => {
                let session = tls.client.connect(stream, &tls.host, &[HTTP_1_1]).await;
                session.map_err(|_| Failure::Connect)?
            }
            None => Box::new(stream),
        };
        Ok(Self {
            stream,
            output: Vec::new(),
            input: Vec::new(),
        })
    }

    /// Sends one request over the connection in `slot` and reads the whole response. Opens a connection if the slot is
    /// empty, and empties the slot if the connection cannot be reused. Unless `is_examined`, the body can have any size,
    /// and only its start is kept.
    pub async fn send(
        slot: &mut Option<Self>,
        target: &Target,
        request: &Request<Bytes>,
        body: &mut Vec<u8>,
        is_examined: bool,
    ) -> Result<Response, Failure> {
        let idle =
            poll_fn(|cx| Poll::Ready(slot.take().and_then(|mut open| open.is_idle(cx).then_some(open))));
        let mut connection = match idle.await {
            Some(connection) => connection,
            None => Self::open(target).await?,
        };
        let mut sent = connection.write(target, request).await;
        if sent == Sent::Nothing {
            connection = Self::open(target).await?;
            sent = connection.write(target, request).await;
        }
        let head = connection.read(request.method(), body, is_examined).await?;
        if head.keeps_alive && sent == Sent::All && connection.input.is_empty() {
            *slot = Some(connection);
        }
        Ok(head.response)
    }

    /// Returns true if the server has neither closed the connection nor sent anything. This is a system call only if
    /// something was received.
    fn is_idle(&mut self, cx: &mut Context<'_>) -> bool {
        let stream = Pin::new(&mut self.stream);
        stream.poll_read(cx, &mut ReadBuf::new(&mut [0])).is_pending()
    }

    /// Sends a request until its end, or until the server answers or closes the connection.
    async fn write(&mut self, target: &Target, request: &Request<Bytes>) -> Sent {
        let mut output = std::mem::take(&mut self.output);
        output.clear();
        encode_head(target, request, &mut output);
        let mut body: &[u8] = request.body();
        if body.len() <= COPIED_BYTES_MAX {
            output.extend_from_slice(std::mem::take(&mut body));
        }
        let mut rest = Buf::chain(output.as_slice(), body);
        let mut sent = Sent::Nothing;
        let writing = poll_fn(|cx| {
            loop {
                let stream = Pin::new(&mut self.stream);
                let written = if rest.has_remaining() {
                    stream.poll_write(cx, rest.chunk()).map_ok(Some)
                } else {
                    // TLS keeps what the socket has not taken.
                    stream.poll_flush(cx).map_ok(|()| None)
                };
                match written {
                    Poll::Ready(Ok(None)) => return Poll::Ready(Sent::All),
                    Poll::Ready(Ok(Some(bytes @ 1..))) => rest.advance(bytes),
                    Poll::Ready(_) => return Poll::Ready(sent),
                    Poll::Pending => return self.poll_answer(cx, request.method()).map(|()| Sent::Part),
                }
                sent = Sent::Part;
            }
        });
        let sent = writing.await;
        self.output = output;
        sent
    }

    /// Is ready when the server has answered or closed the connection.
    fn poll_answer(&mut self, cx: &mut Context<'_>, method: &Method) -> Poll<()> {
        loop {
            let received = ready!(pin!(self.receive(0)).poll(cx));
            if !matches!(received, Ok(1..)) || !matches!(self.parse_head(method), Ok(None)) {
                return Poll::Ready(());
            }
        }
    }

    /// Reads a response. Leaves what follows it in the input.
    async fn read(
        &mut self,
        method: &Method,
        body: &mut Vec<u8>,
        is_examined: bool,
    ) -> Result<Head, Failure> {
        let mut head = loop {
            if let Some(head) = self.parse_head(method)? {
                break head;
            }
            if self.receive(0).await? == 0 {
                return Err(Failure::Broken);
            }
        };
        self.input.drain(..head.bytes);
        body.clear();
        loop {
            let kept = body.len();
            let used = head.body.decode(&self.input, body)?;
            self.input.drain(..used);
            head.response.body_bytes += (body.len() - kept) as u64;
            if !is_examined {
                body.truncate(START_BYTES_MAX);
            } else if head.response.body_bytes > BODY_BYTES_MAX {
                return Err(Failure::TooLarge);
            }
            if head.body == Body::End {
                return Ok(head);
            }
            if self.receive(head.body.expected_bytes()).await? == 0 {
                return if head.body == Body::UntilClose { Ok(head) } else { Err(Failure::Broken) };
            }
        }
    }

    /// Parses the next head in the input, if it is complete. Removes interim responses before it.
    fn parse_head(&mut self, method: &Method) -> Result<Option<Head>, Malformed> {
        loop {
            match Head::parse(&self.input, method)? {
                Some(head) if head.is_interim() => drop(self.input.drain(..head.bytes)),
                next => return Ok(next),
            }
        }
    }

    /// Receives some bytes, or none if the server has closed the connection. `expected` is the number of bytes that are
    /// known to follow.
    async fn receive(&mut self, expected: u64) -> Result<usize, Failure> {
        let expected = usize::try_from(expected).unwrap_or(READ_BYTES_MAX);
        self.input.reserve(expected.clamp(READ_BYTES_MIN, READ_BYTES_MAX));
        match self.stream.read_buf(&mut self.input).await {
            // Many servers close a connection without the closing message of TLS.
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(0),
            received => received.map_err(|_| Failure::Broken),
        }
    }
}

impl From<Malformed> for Failure {
    fn from(_: Malformed) -> Self {
        Self::Broken
    }
}

/// Appends the head of a request.
fn encode_head(target: &Target, request: &Request<Bytes>, out: &mut Vec<u8>) {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    for part in [request.method().as_str(), " ", path, " HTTP/1.1\r\n"] {
        out.extend_from_slice(part.as_bytes());
    }
    let mut header = |name: &str, value: &[u8]| {
        for part in [name.as_bytes(), b": ", value, b"\r\n"] {
            out.extend_from_slice(part);
        }
    };
    if !request.headers().contains_key(HOST) {
        header(HOST.as_str(), target.host.as_bytes());
    }
    for (name, value) in request.headers() {
        header(name.as_str(), value.as_bytes());
    }
    let body = request.body();
    // Without a length, a server cannot know that a POST has no body.
    let may_have_body = !matches!(*request.method(), Method::GET | Method::HEAD);
    if may_have_body || !body.is_empty() {
        header(CONTENT_LENGTH.as_str(), body.len().to_string().as_bytes());
    }
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests;
