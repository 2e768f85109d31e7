//! Calls and replies for nodes of earlier versions, which know no streamed bodies.
//!
//! The body of an HTTP message is received completely and becomes part of the message, without its trailers. So its size
//! is limited like that of other arguments and results. Calls of other functions fail with the reason.

use bytes::Bytes;
use cleave_core::dispatch::{BodyError, BodyStream, Call, Reply};
use protocol::frame::{BODY_BYTES_MAX, Version};
use protocol::{CallError, ErrorCode, FunctionPath, http_call};

use super::peer_connection::PeerConnection;

/// Additional length of a message that gets its body.
const LENGTH_BYTES_MAX: usize = 8;

impl PeerConnection {
    /// Returns true if calls and replies on this connection can have a streamed body.
    pub(super) fn can_stream_bodies(&self) -> bool {
        self.version >= Version::V4 as u32
    }

    /// Returns the error of a call or a reply that needs a streamed body.
    fn streaming_error(&self, what: &str) -> CallError {
        let message = format!(
            "{what}; the connection uses version {} of the wire protocol, and bodies are streamed since version {}, so \
             install the same release of Cleave on both machines",
            self.version,
            Version::V4 as u32
        );
        CallError::new(ErrorCode::Rejected, message)
    }
}

/// Returns a call with its streamed body in the arguments.
pub(super) async fn buffer_call(
    call: &Call,
    body: &BodyStream,
    peer: &PeerConnection,
) -> Result<Call, CallError> {
    check_function(&call.function, peer)?;
    let mut request = http_call::Request::decode(&call.args).map_err(|error| {
        CallError::new(
            ErrorCode::Invalid,
            format!("the request is not valid HTTP: {error}"),
        )
    })?;
    request.body = append_body(&request.body, call.args.len(), body, peer).await?;
    Ok(Call {
        args: request.encode(),
        // Receiving the body has moved the deadline.
        deadline: body.progress().deadline(),
        body: None,
        ..call.clone()
    })
}

/// Returns a reply with its streamed body in the result.
pub(super) async fn buffer_reply(
    mut reply: Reply,
    function: &FunctionPath,
    peer: &PeerConnection,
) -> Result<Reply, CallError> {
    let Some(body) = reply.body.take() else {
        return Ok(reply);
    };
    check_function(function, peer)?;
    let mut response = http_call::Response::decode(&reply.value).map_err(|error| {
        CallError::new(
            ErrorCode::Trapped,
            format!("the response is not valid HTTP: {error}"),
        )
    })?;
    response.body = append_body(&response.body, reply.value.len(), &body, peer).await?;
    reply.value = response.encode();
    Ok(reply)
}

fn check_function(function: &FunctionPath, peer: &PeerConnection) -> Result<(), CallError> {
    if function.interface.as_str() == http_call::INTERFACE {
        return Ok(());
    }
    let node = &peer.peer.node;
    Err(peer.streaming_error(&format!(
        "`{function}` needs a streamed body, which cannot be exchanged with node `{node}`"
    )))
}

/// Receives the rest of a body and appends it to its first bytes. The message has `message_bytes` without it.
async fn append_body(
    first: &Bytes,
    message_bytes: usize,
    body: &BodyStream,
    peer: &PeerConnection,
) -> Result<Bytes, CallError> {
    let rest = tokio::select! {
        biased;
        rest = body.collect(BODY_BYTES_MAX.saturating_sub(message_bytes + LENGTH_BYTES_MAX)) => rest,
        () = body.progress().stalled() => Err(BodyError::Stalled),
    };
    let rest = rest.map_err(|error| match error {
        BodyError::TooLarge { bytes_max } => peer.streaming_error(&format!(
            "the body has more than the {bytes_max} bytes that can be exchanged with node `{}`",
            peer.peer.node
        )),
        BodyError::Stalled => CallError::new(ErrorCode::Deadline, error.to_string()),
        error => CallError::new(ErrorCode::Cancelled, error.to_string()),
    })?;
    Ok(match first.is_empty() {
        true => rest,
        false => [&first[..], &rest[..]].concat().into(),
    })
}
