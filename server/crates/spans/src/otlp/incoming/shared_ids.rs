//! `SharedIds`: separates spans that have the same id. In Zipkin's B3 format the client's and the server's span of a
//! call share one id, and Envoy and Spring follow that.
//!
//! The store identifies a span by its id, so the side that arrives second gets another one. That id is derived from the
//! first, so sending a span again changes nothing. Ids are remembered in two generations; when the newer one is full,
//! the older one is dropped.

use cleave_protocol::{SpanId, TraceId};
use rustc_hash::FxHashMap;

use crate::service_calls::SECOND_ID_MASK;

/// Maximum number of ids per generation: some seconds of busy senders.
const IDS_MAX: usize = 65_536;

type Id = (TraceId, SpanId);

/// Ids of recent calls, each with the side that arrived first: true for the server.
#[derive(Debug, Default)]
pub(super) struct SharedIds {
    newer: FxHashMap<Id, bool>,
    older: FxHashMap<Id, bool>,
}

impl SharedIds {
    /// Returns the span id for one side of a call: the given one, unless the other side arrived first.
    pub(super) fn id_for_side(&mut self, id: Id, is_server: bool) -> SpanId {
        let first_side = self.newer.get(&id).or_else(|| self.older.get(&id));
        match first_side {
            Some(first) if *first != is_server => SpanId((id.1.0 ^ SECOND_ID_MASK).max(1)),
            Some(_) => id.1,
            None => {
                if self.newer.len() >= IDS_MAX {
                    self.older = std::mem::take(&mut self.newer);
                }
                self.newer.insert(id, is_server);
                id.1
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_side_of_call_gets_its_own_id() {
        let mut shared = SharedIds::default();
        let id = (TraceId(1), SpanId(7));
        assert_eq!(shared.id_for_side(id, true), SpanId(7));
        let other = shared.id_for_side(id, false);
        assert_ne!(other, SpanId(7));
        // A repeated span keeps its id, and other traces are not affected.
        assert_eq!(
            (shared.id_for_side(id, true), shared.id_for_side(id, false)),
            (SpanId(7), other)
        );
        assert_eq!(shared.id_for_side((TraceId(2), SpanId(7)), false), SpanId(7));
        for at in 0..3 * IDS_MAX as u64 {
            shared.id_for_side((TraceId(3), SpanId(at + 1)), at % 2 == 0);
        }
        assert!(shared.newer.len() + shared.older.len() <= 2 * IDS_MAX);
    }
}
