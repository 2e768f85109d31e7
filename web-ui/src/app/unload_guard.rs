//! `UnloadGuard`: has the browser ask before a reload, a close or another address cancels a request.
//!
//! Links between the pages of the UI cancel nothing, and need no question.

use leptos::prelude::{WindowListenerHandle, window_event_listener_untyped};

/// The browser asks for as long as this exists.
pub struct UnloadGuard(Option<WindowListenerHandle>);

impl UnloadGuard {
    pub fn new() -> Self {
        let listener = window_event_listener_untyped("beforeunload", |event| event.prevent_default());
        Self(Some(listener))
    }
}

impl Drop for UnloadGuard {
    fn drop(&mut self) {
        if let Some(listener) = self.0.take() {
            listener.remove();
        }
    }
}
