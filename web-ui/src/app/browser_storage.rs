//! Texts that the browser stores. Pages also work in browsers that block storage.

use leptos::prelude::window;
use web_sys::Storage;

/// Returns a stored text, or an empty one.
pub fn stored(key: &str) -> String {
    read(window().local_storage().ok().flatten(), key)
}

/// Stores a text. An empty one is removed.
pub fn store(key: &str, text: &str) {
    write(window().local_storage().ok().flatten(), key, text);
}

/// Like [`stored`], for a text that only this tab has.
pub fn stored_in_tab(key: &str) -> String {
    read(window().session_storage().ok().flatten(), key)
}

/// Like [`store`], until this tab is closed.
pub fn store_in_tab(key: &str, text: &str) {
    write(window().session_storage().ok().flatten(), key, text);
}

fn read(storage: Option<Storage>, key: &str) -> String {
    let text = storage.and_then(|storage| storage.get_item(key).ok().flatten());
    text.unwrap_or_default()
}

fn write(storage: Option<Storage>, key: &str, text: &str) {
    if let Some(storage) = storage {
        let _ = if text.is_empty() {
            storage.remove_item(key)
        } else {
            storage.set_item(key, text)
        };
    }
}
