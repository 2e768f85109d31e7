//! Timers and listeners on the window that end when the current view is closed.

use std::time::Duration;

use leptos::ev::EventDescriptor;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use wasm_bindgen::prelude::Closure;
use web_sys::KeyboardEvent;

/// Calls `tick` after each interval.
pub fn repeat(interval: Duration, tick: impl Fn() + 'static) {
    if let Ok(ticks) = set_interval_with_handle(tick, interval) {
        on_cleanup(move || ticks.clear());
    }
}

/// Handles an event of the window.
pub fn listen<E: EventDescriptor<EventType: JsCast> + 'static>(
    event: E,
    handle: impl Fn(E::EventType) + 'static,
) {
    let listener = window_event_listener(event, handle);
    on_cleanup(move || listener.remove());
}

/// Handles an event of the window by its name, such as `themechange`, for which Leptos has no type.
pub fn listen_by_name(name: &str, handle: impl Fn(web_sys::Event) + 'static) {
    let listener = window_event_listener_untyped(name, handle);
    on_cleanup(move || listener.remove());
}

/// Offers Escape to `cancel` before the page sees it, wherever the focus is. If that returns true, nothing else gets the key.
pub fn on_escape(cancel: impl Fn() -> bool + 'static) {
    let listener = Closure::<dyn Fn(KeyboardEvent)>::new(move |event: KeyboardEvent| {
        if event.key() == "Escape" && cancel() {
            event.prevent_default();
            event.stop_propagation();
        }
    });

    // Adding and removing fail only for a value that is no function.
    let _ = window().add_event_listener_with_callback_and_bool(
        "keydown",
        listener.as_ref().unchecked_ref(),
        true,
    );
    let listener = StoredValue::new_local(listener);
    on_cleanup(move || {
        listener.try_with_value(|listener| {
            let _ = window().remove_event_listener_with_callback_and_bool(
                "keydown",
                listener.as_ref().unchecked_ref(),
                true,
            );
        });
    });
}
