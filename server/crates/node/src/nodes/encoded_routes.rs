//! `EncodedRoutes`: routes as messages. Nodes that start together get the same ones, which take milliseconds to encode.

use std::sync::Arc;

use cleave_protocol::control::{Control, Routes};
use cleave_protocol::frame::FrameError;
use cleave_transport::ControlMessage;
use parking_lot::Mutex;

/// Generation of routes, with their message.
type Encoded = (u64, Arc<ControlMessage>);

/// The last routes of each kind.
#[derive(Debug, Default)]
pub(super) struct EncodedRoutes {
    /// Routes by which nodes call each other.
    current: Mutex<Option<Encoded>>,
    /// Routes for which nodes only load their handlers.
    next: Mutex<Option<Encoded>>,
}

impl EncodedRoutes {
    /// Returns the message with which a node uses the routes.
    pub(super) fn current(&self, routes: &Routes) -> Result<Arc<ControlMessage>, FrameError> {
        // No node prepares for those any more. They could stay for long, and can have many handlers that are gone.
        self.next
            .lock()
            .take_if(|(generation, _)| *generation < routes.generation);
        encode(&self.current, routes, Control::Routes)
    }

    /// Returns the message with which a node loads its handlers for the routes.
    pub(super) fn next(&self, routes: &Routes) -> Result<Arc<ControlMessage>, FrameError> {
        encode(&self.next, routes, Control::Prepare)
    }
}

fn encode(
    last: &Mutex<Option<Encoded>>,
    routes: &Routes,
    kind: fn(Box<Routes>) -> Control,
) -> Result<Arc<ControlMessage>, FrameError> {
    let mut last = last.lock();
    if let Some((generation, message)) = &*last
        && *generation == routes.generation
    {
        return Ok(Arc::clone(message));
    }
    let message = Arc::new(ControlMessage::new(&kind(Box::new(routes.clone())))?);
    *last = Some((routes.generation, Arc::clone(&message)));
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepared_routes_are_dropped_when_newer_ones_apply() {
        let routes = |generation| Routes {
            generation,
            ..Routes::default()
        };
        let encoded = EncodedRoutes::default();
        let prepared = Arc::downgrade(&encoded.next(&routes(2)).unwrap());

        encoded.current(&routes(1)).unwrap();
        assert!(prepared.upgrade().is_some());
        encoded.current(&routes(3)).unwrap();
        assert!(prepared.upgrade().is_none());
    }
}
