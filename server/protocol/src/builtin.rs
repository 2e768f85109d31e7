//! Requests and replies of the built-in interfaces, encoded like calls between guests. Pure.
//!
//! The home node serves these calls behind the router, like those of any handler. The runtime translates
//! `wasi:keyvalue` and `wasi:messaging` to them, and loads the settings of a handler in this way. Fields and cases have
//! the order of `handlers/wit/state.wit` and `queue.wit`. `settings` has no WIT, because no guest calls it.
//!
//! The bytes are the component model's value encoding (`crate::value`).

pub mod messaging;
pub mod program;
pub mod queue;
pub mod settings;
pub mod state;
pub mod websocket;

use std::sync::LazyLock;

use crate::error::{CallError, ErrorCode};
use crate::name::HandlerName;
use crate::value::{Reader, ValueError, put_leb, put_str};

/// Returns the reserved handler that serves a built-in interface on home. Every service except the queue and the
/// WebSocket connections has its interface in the package `cleave:state`, so routes and permissions need no list of them.
pub fn provider(interface: &str) -> Option<&'static HandlerName> {
    static STATE: LazyLock<HandlerName> = LazyLock::new(HandlerName::state);
    static QUEUE: LazyLock<HandlerName> = LazyLock::new(HandlerName::queue);
    if interface.starts_with("cleave:state/") || interface.starts_with("cleave:websocket/connections@") {
        Some(&STATE)
    } else {
        interface.starts_with("cleave:queue/queue@").then_some(&QUEUE)
    }
}

/// Writes a `call-error` record of WIT.
pub(crate) fn encode_call_error(out: &mut Vec<u8>, error: &CallError) {
    put_leb(out, u64::from(error.code as u16));
    put_str(out, &error.message);
    out.push(u8::from(error.is_retryable()));
}

/// Reads a `call-error` record of WIT.
pub(crate) fn decode_call_error(reader: &mut Reader<'_>) -> Result<CallError, ValueError> {
    let code = reader.unsigned()?;
    let message = reader.string()?;
    reader.bool()?;
    Ok(CallError::new(ErrorCode::from_number(code), message))
}
