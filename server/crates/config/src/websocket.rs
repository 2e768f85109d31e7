//! The section `[websocket]`: the limits and guards of the WebSocket connections of the ingress.

use std::time::Duration;

use cleave_common::toml_document::Section;
use cleave_common::toml_document::values::{integer, text};
use cleave_protocol::HandlerName;

use super::Config;
use super::grpc::guard_name;
use super::quantity::{bytes, duration};
use super::sections::HOUR;

pub(super) fn read(section: &mut Section<'_, '_>, config: &mut Config) {
    for (name, guard) in section.entries("guards", text(|name| guard_name(name, config))) {
        if let Some(handler) = section.check(HandlerName::parse(&name.value)) {
            config.handler_refs.push(name.with(handler.clone()));
            config.websocket_guards.insert(handler, guard);
        }
    }
    let limits = &mut config.websocket;
    section.set(
        "max_connections",
        &mut limits.connections_max,
        integer(0..=1_000_000),
    );
    // A message must fit into the arguments of a call.
    section.set(
        "max_message",
        &mut limits.message_bytes_max,
        bytes(1 << 10..=8 << 20),
    );
    section.set(
        "max_unsent",
        &mut limits.unsent_bytes_max,
        bytes(64 << 10..=1 << 30),
    );
    section.set("max_groups", &mut limits.groups_max, integer(1..=1_000));
    section.set(
        "ping",
        &mut limits.ping_interval,
        duration(Duration::from_secs(1)..=HOUR),
    );
}
