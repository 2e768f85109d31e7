//! `cleave:queue/queue`: sends messages to the queues and topics that a handler is granted.
//!
//! Guests import the service itself, so its functions are linked like those of another handler (`imports.rs`).

use cleave_call::rejection::Rejection;
use cleave_protocol::builtin::queue::{Function, INTERFACE};
use cleave_protocol::{FunctionPath, Grants, HandlerName};

use super::{Capability, functions};
use crate::artifact::Artifact;
use crate::grants::ConfigSection;

pub(super) struct Queue;

impl Capability for Queue {
    fn check(&self, artifact: &Artifact, handler: &HandlerName, grants: &Grants) -> Result<(), Rejection> {
        if grants.allows_messages() || !artifact.uses(INTERFACE) {
            return Ok(());
        }
        let section = ConfigSection::of(handler, grants);
        Err(Rejection::new(
            format!("it imports `{INTERFACE}`, but has no grant for any queue or topic"),
            format!(
                "write `queues = [\"NAME\"]` or `topics = [\"NAME\"]`, with the names that it uses, under \
                 {section} in cleave.toml and deploy it again"
            ),
        ))
    }

    fn calls(&self, artifact: &Artifact, grants: &Grants) -> Vec<FunctionPath> {
        let imported = artifact.imported("cleave:queue/queue@");
        imported.filter(|_| grants.allows_messages()).cloned().collect()
    }

    fn service(&self) -> Vec<FunctionPath> {
        functions(INTERFACE, Function::ALL.map(Function::as_str))
    }
}
