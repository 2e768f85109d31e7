//! `EncodedRoutes`: routes as messages. Nodes that start together get the same ones, which take milliseconds to encode.

use std::sync::Arc;

use cleave_transport::ControlMessage;
use parking_lot::Mutex;
use protocol::control::{Control, Routes};
use protocol::frame::FrameError;

/// Generation of the last routes, with their message.
#[derive(Debug, Default)]
pub(super) struct EncodedRoutes(Mutex<Option<(u64, Arc<ControlMessage>)>>);

impl EncodedRoutes {
    /// Returns the message with these routes. `kind` must be the same each time.
    pub(super) fn encode(
        &self,
        routes: &Routes,
        kind: fn(Box<Routes>) -> Control,
    ) -> Result<Arc<ControlMessage>, FrameError> {
        let mut last = self.0.lock();
        if let Some((generation, message)) = &*last
            && *generation == routes.generation
        {
            return Ok(Arc::clone(message));
        }
        let message = Arc::new(ControlMessage::new(&kind(Box::new(routes.clone())))?);
        *last = Some((routes.generation, Arc::clone(&message)));
        Ok(message)
    }
}
