//! Stopped handlers. The consumers of their queues lease nothing, so the messages wait without attempts.

use std::collections::BTreeSet;
use std::sync::Arc;

use cleave_protocol::{HandlerName, QueueName};

use super::{Consumers, Queues};

impl Consumers {
    /// Sets the handlers that are stopped. The queues of all others continue at once.
    pub fn set_stopped_handlers(&self, stopped: BTreeSet<HandlerName>) {
        let stopped = Arc::new(stopped);
        if self.queues.shared.stopped_handlers.swap(Arc::clone(&stopped)) != stopped {
            self.routes_changed();
        }
    }
}

impl Queues {
    /// Returns the handler of a queue's messages, if it is stopped.
    pub(super) fn stopped_handler(&self, queue: &QueueName) -> Option<HandlerName> {
        let stopped = self.shared.stopped_handlers.load();
        if stopped.is_empty() {
            return None;
        }

        // A queue of calls can outlive its edge, but its name still has the callee.
        let handler = if self.watched(queue).is_some_and(|watched| watched.calls) {
            queue.as_str().rsplit_once('.')?.1
        } else {
            self.settings().handler(queue)?.as_str()
        };
        stopped.iter().find(|name| name.as_str() == handler).cloned()
    }
}
