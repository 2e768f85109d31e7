//! Error pages, which name the problem and the handler that failed.

use sdk::CallError;
use sdk::http::Response;

use super::trace_link;
use crate::Backends;
use crate::markup::{escape, layout};
use crate::session::Session;

/// Code of a call that was refused because of an overload.
const OVERLOADED: u16 = 7;

#[derive(Debug)]
pub(crate) enum Failure {
    /// The requested object does not exist.
    NotFound(String),
    /// The request is invalid.
    Invalid(String),
    /// The page does not support this method. Contains the supported methods.
    MethodNotAllowed(&'static str),
    /// A handler that the page needs did not respond.
    HandlerUnavailable(&'static str, CallError),
    /// A handler responded with an error.
    HandlerFailed(&'static str, String),
}

/// Renders a page without calls to other handlers, because those may be the ones that fail.
pub(crate) fn failure(world: &impl Backends, session: &Session, failure: &Failure) -> Response {
    let (status, title, text, handler) = match failure {
        Failure::NotFound(what) => (404, "Not found", format!("{what}."), None),
        Failure::Invalid(why) => (422, "Invalid request", format!("{why}."), None),
        Failure::MethodNotAllowed(allowed) => (
            405,
            "Method not allowed",
            format!("This page supports {allowed}."),
            None,
        ),
        Failure::HandlerUnavailable(handler, error) => {
            let again = if error.retryable { " Please try again in a moment." } else { "" };
            // The checkout passes on the errors of the handlers that it calls.
            let others = if *handler == "checkout" { ", or one that it calls," } else { "" };
            // Proxies and load tests recognize a shed request by its status.
            let status = if error.code == OVERLOADED { 503 } else { 502 };
            (
                status,
                "Service unavailable",
                format!("The {handler} handler{others} does not respond.{again}"),
                Some(*handler),
            )
        }
        Failure::HandlerFailed(handler, why) => (
            502,
            "Service unavailable",
            format!("The {handler} handler failed: {why}."),
            Some(*handler),
        ),
    };
    if let Failure::HandlerUnavailable(_, error) = failure {
        world.error(&format!("page failed: {}", error.message));
    }
    let hook = handler
        .map(|name| format!(" data-handler=\"{}\"", escape(name)))
        .unwrap_or_default();
    let detail = match failure {
        Failure::HandlerUnavailable(_, error) => {
            format!("<p class=\"detail\"><code>{}</code></p>", escape(&error.message))
        }
        _ => String::new(),
    };
    let text = escape(&text);
    let here = escape(&session.return_path);
    // A visitor's own mistake needs no trace.
    let trace = trace_link(handler.and(session.trace_id.as_deref()), "request");
    let main = format!(
        "<section class=\"failure\"><img src=\"/pictures/tern.svg\" alt=\"\" width=\"96\" height=\"96\">\
         <h1>{title}</h1><p id=\"failure\" data-status=\"{status}\"{hook}>{text}</p>{detail}\
         <p><a class=\"button\" href=\"{here}\">Try again</a> <a href=\"/\">Back to the shop</a></p>{trace}</section>"
    );
    let page = layout(title, "", "Cart", &main);
    let response = Response::html(status, page);
    if let Failure::MethodNotAllowed(allowed) = failure {
        response.with_header("allow", *allowed)
    } else {
        response
    }
}
