//! `Error`: the reason why a request to a node failed, with the remedy.

use std::fmt::Display;

use cleave_common::connector::TlsError;
use cleave_common::text::escape;
use cleave_protocol::api::problem::Problem;
use hyper_util::client::legacy;

/// Reason for a failed request.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection failed.
    #[error(
        "no node is running at {server} ({reason}); start one with `cleave up`, or set CLEAVE_SERVER to its URL"
    )]
    NotRunning { server: String, reason: String },
    /// No node was named, and none or several fit.
    #[error("{0}")]
    NoNode(String),
    /// The node rejected the request.
    #[error("{}", format_problem(.0))]
    Refused(Box<Problem>),
    /// The response was malformed or incomplete, so the server is perhaps not a node.
    #[error("unexpected response from {server}: {what}; is it a node of this version?")]
    UnexpectedResponse { server: String, what: String },
    /// The URL or the token is invalid.
    #[error("{0}")]
    Invalid(String),
    /// Any other failure.
    #[error("{0}")]
    Failed(String),
}

impl Error {
    pub(crate) fn unexpected(server: &str, what: &dyn Display) -> Self {
        let server = server.to_owned();
        let what = what.to_string();
        Self::UnexpectedResponse { server, what }
    }

    pub(crate) fn from_connection(server: &str, error: &legacy::Error) -> Self {
        let mut cause: &(dyn std::error::Error + 'static) = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        if let Some(tls) = cause.downcast_ref::<TlsError>() {
            Self::Failed(match tls {
                TlsError::Certificate(reason) => format!(
                    "cannot connect to {server}: its certificate is not trusted ({reason}); set CLEAVE_TOKEN to a \
                     token of this node, or SSL_CERT_FILE to the certificate of its authority"
                ),
                _ => format!("cannot connect to {server}: TLS failed: {tls}"),
            })
        } else if error.is_connect() {
            let server = server.to_owned();
            let reason = cause.to_string();
            Self::NotRunning { server, reason }
        } else {
            Self::Failed(format!(
                "no response from {server}: {cause}; check that a node runs there, and whether the request took effect"
            ))
        }
    }
}

fn format_problem(problem: &Problem) -> String {
    let mut text = problem.detail.clone();
    if let Some(pointer) = problem.pointer.as_deref().filter(|pointer| !pointer.is_empty()) {
        text.push_str(&format!(" (at `{pointer}`)"));
    }
    text.push_str(&format!(" [{}]", problem.code));
    for line in problem.stack.iter().flat_map(|stack| stack.lines()) {
        text.push_str(&format!("\n  {}", escape(&line.replace('\t', "    "))));
    }
    if let Some(trace) = problem.trace_id {
        text.push_str(&format!("\n  see `cleave trace {trace}`"));
    }
    text
}
