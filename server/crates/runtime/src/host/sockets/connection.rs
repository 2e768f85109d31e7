//! `Connection`: counts the use of one socket on its edge, and records its spans.
//!
//! The attempt to connect is one call of the edge, and each *exchange* is another: what the guest sends, and what it
//! then receives until it sends again or its call ends. Only that shows that an exchange is complete, so it is recorded
//! late, with the time of its last byte as its end.

use std::sync::Arc;

use cleave_call::telemetry::fields;
use cleave_protocol::external::TCP_INTERFACE;
use cleave_protocol::span::{Attribute, Value};
use cleave_protocol::{ErrorCode, HandlerName, HostGrant, InterfaceName, SpanStatus};

use crate::host::external::{ActiveExternalCall, ExternalCallee, ExternalCaller};

/// A connection, from the attempt to open it.
pub(super) struct Connection {
    callee: ExternalCallee,
    exchange_name: Arc<str>,
    attributes: [Attribute; 3],
    /// The attempt or the exchange that is not recorded yet.
    active: Option<ActiveExternalCall>,
}

impl Connection {
    pub(super) fn begin(grant: &HostGrant, host: &str, port: u16, caller: &ExternalCaller) -> Self {
        let name = HandlerName::tcp(&grant.to_string());
        let interface = InterfaceName::parse(TCP_INTERFACE).expect("the constant is an interface name");
        let mut connection = Self {
            callee: ExternalCallee { name, interface },
            exchange_name: format!("exchange {grant}").into(),
            attributes: [
                (fields::SERVER_ADDRESS.into(), Value::Text(host.into())),
                (fields::SERVER_PORT.into(), Value::Int(port.into())),
                (fields::NETWORK_TRANSPORT.into(), Value::Text("tcp".into())),
            ],
            active: None,
        };
        connection.active = Some(connection.begin_call(&format!("connect {grant}").into(), caller));
        connection
    }

    fn begin_call(&self, name: &Arc<str>, caller: &ExternalCaller) -> ActiveExternalCall {
        let mut call = caller.clone().begin(&self.callee, name);
        if let Some(span) = call.span_mut() {
            span.attributes.extend(self.attributes.iter().cloned());
        }
        call
    }

    pub(super) fn count(&mut self, sent: usize, received: usize, caller: &ExternalCaller) {
        if sent + received == 0 {
            return;
        }
        let active = self
            .active
            .take()
            .filter(|call| sent == 0 || call.bytes_received == 0);
        let mut exchange = active.unwrap_or_else(|| self.begin_call(&self.exchange_name, caller));
        exchange.bytes_sent += sent as u64;
        exchange.bytes_received += received as u64;
        exchange.pause();
        self.active = Some(exchange);
    }

    /// Notes that the guest waits for bytes. An exchange then fails if it gets none.
    pub(super) fn expect_answer(&mut self) {
        if let Some(exchange) = self.active.as_mut().filter(|call| call.bytes_received == 0) {
            exchange.resume();
        }
    }

    /// Ends the attempt, or an exchange without an answer.
    pub(super) fn end(&mut self, failure: Option<&str>) {
        if let Some(call) = self.active.take_if(|call| call.bytes_received == 0) {
            call.end(failure.map_or(SpanStatus::Ok, |message| SpanStatus::Failed {
                code: ErrorCode::Unreachable,
                message: message.to_owned(),
            }));
        }
    }

    /// Records the last exchange of a call.
    pub(super) fn end_call(&mut self) {
        self.active = None;
    }
}
