//! `LayoutCache`: recent map layouts, so that a changed placement is laid out once for all clients, and so that a new
//! handler moves no other one.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::Arc;

use cleave_protocol::api::map::MapLayout;
use parking_lot::Mutex;

use super::{LayoutInput, Scene, arrange, draw, wide};

/// Maximum number of layouts: a few widths, each for the present and some past moments.
const CACHED_LAYOUTS_MAX: usize = 16;

/// Recent layouts, the last used first.
#[derive(Debug, Default)]
pub struct LayoutCache(Mutex<VecDeque<Arc<Entry>>>);

#[derive(Debug)]
struct Entry {
    input: LayoutInput,
    scene: Scene,
    layout: Arc<MapLayout>,
}

impl LayoutCache {
    /// Returns the layout, computing it if necessary. Large ones take some hundred milliseconds, so do not call this on
    /// a thread that serves calls.
    pub fn get_or_compute(&self, input: LayoutInput) -> Arc<MapLayout> {
        let recent = Vec::from(self.0.lock().clone());
        let cached = recent.iter().find(|entry| entry.input == input).cloned();
        let entry = cached.unwrap_or_else(|| {
            let scene = extend(recent, &input).unwrap_or_else(|| arrange(&input));
            let layout = Arc::new(draw(&input, scene.clone()));
            Arc::new(Entry { input, scene, layout })
        });

        let mut entries = self.0.lock();
        entries.retain(|other| other.input != entry.input);
        entries.push_front(Arc::clone(&entry));
        entries.truncate(CACHED_LAYOUTS_MAX);
        Arc::clone(&entry.layout)
    }
}

/// Extends the recent layout that has the most handlers of `input`.
fn extend(mut recent: Vec<Arc<Entry>>, input: &LayoutInput) -> Option<Scene> {
    // The narrow layout is a list, and the graphs of clients have nothing to do with each other.
    let is_wide_map = |input: &LayoutInput| !input.is_narrow() && !input.has_short_labels;
    if !is_wide_map(input) {
        return None;
    }

    recent.retain(|entry| is_wide_map(&entry.input) && entry.input.width == input.width);
    recent.sort_by_key(|entry| Reverse(entry.input.handlers.len()));
    recent
        .iter()
        .find_map(|entry| wide::extended_scene(input, &entry.input, &entry.scene))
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
