//! `LayoutCache`: recent map layouts, so that a changed placement is laid out once for all clients.

use std::sync::Arc;

use cleave_common::lru::Lru;
use cleave_protocol::api::map::MapLayout;
use parking_lot::Mutex;

use super::{LayoutInput, layout};

/// Maximum number of layouts: a few widths, each for the present and some past moments.
const CACHED_LAYOUTS_MAX: usize = 16;

/// Recent layouts by their input.
#[derive(Debug, Default)]
pub struct LayoutCache(Mutex<Lru<LayoutInput, Arc<MapLayout>, CACHED_LAYOUTS_MAX>>);

impl LayoutCache {
    /// Returns the layout, computing it if necessary. Large ones take some hundred milliseconds, so do not call this on
    /// a thread that serves calls.
    pub fn get_or_compute(&self, input: LayoutInput) -> Arc<MapLayout> {
        if let Some(cached) = self.0.lock().get(&input) {
            return Arc::clone(cached);
        }
        let layout = Arc::new(layout(&input));
        self.0.lock().insert(input, Arc::clone(&layout), 1);
        layout
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use cleave_protocol::{HandlerName, NodeName};

    use super::super::PlacedHandler;
    use super::*;

    fn layout_input(width: u32) -> LayoutInput {
        let handler = PlacedHandler {
            handler: HandlerName::parse("cart").unwrap(),
            node: Some(NodeName::home()),
            is_entry: false,
        };
        LayoutInput::new(vec![handler], &BTreeMap::new(), width)
    }

    #[test]
    fn layout_is_computed_once_and_cache_is_bounded() {
        let cache = LayoutCache::default();
        let first = cache.get_or_compute(layout_input(800));
        assert!(Arc::ptr_eq(&first, &cache.get_or_compute(layout_input(800))));
        for width in 1_000..1_100 {
            cache.get_or_compute(layout_input(width));
        }
        assert!(!Arc::ptr_eq(&first, &cache.get_or_compute(layout_input(800))));
    }
}
