//! Texts that the browser stores. Pages also work in browsers that block storage.

use leptos::prelude::window;

/// Returns a stored text, or an empty one.
pub fn stored(key: &str) -> String {
    let store = window().local_storage().ok().flatten();
    store
        .and_then(|store| store.get_item(key).ok().flatten())
        .unwrap_or_default()
}

/// Stores a text. An empty one is removed.
pub fn store(key: &str, text: &str) {
    if let Some(store) = window().local_storage().ok().flatten() {
        let _ = if text.is_empty() { store.remove_item(key) } else { store.set_item(key, text) };
    }
}
