//! `LayoutCache`: recent map layouts, so that a changed placement is laid out once for all clients.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::api::map::MapLayout;

use super::{LayoutInput, layout};

/// Maximum number of layouts: a few widths, each for the present and some past moments.
const CACHED_LAYOUTS_MAX: usize = 16;

/// Recent layouts with their input, last used first.
#[derive(Debug, Default)]
pub struct LayoutCache(Mutex<VecDeque<(LayoutInput, Arc<MapLayout>)>>);

impl LayoutCache {
    /// Returns the layout, computing it if necessary. Large ones take some hundred milliseconds, so do not call this on
    /// a thread that serves calls.
    pub fn get_or_compute(&self, input: LayoutInput) -> Arc<MapLayout> {
        if let Some(cached) = self.get(&input) {
            return cached;
        }
        let layout = Arc::new(layout(&input));
        let mut layouts = self.0.lock();
        layouts.truncate(CACHED_LAYOUTS_MAX - 1);
        layouts.push_front((input, Arc::clone(&layout)));
        layout
    }

    fn get(&self, input: &LayoutInput) -> Option<Arc<MapLayout>> {
        let mut layouts = self.0.lock();
        let at = layouts.iter().position(|(cached, _)| cached == input)?;
        // Move the entry to the front, so that it is evicted last.
        let entry = layouts.remove(at)?;
        let layout = Arc::clone(&entry.1);
        layouts.push_front(entry);
        Some(layout)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use protocol::{HandlerName, NodeName};

    use super::super::PlacedHandler;
    use super::*;

    fn layout_input(width: u32) -> LayoutInput {
        let handler = PlacedHandler {
            handler: HandlerName::parse("cart").unwrap(),
            node: NodeName::home(),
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
        assert_eq!(cache.0.lock().len(), CACHED_LAYOUTS_MAX);
        assert!(!Arc::ptr_eq(&first, &cache.get_or_compute(layout_input(800))));
    }
}
