//! Makes a double click on a button count once.
//!
//! Its second half would repeat a call, undo a pause, or hit whatever has moved under the pointer, such as the button of
//! the next row. A button that is meant to be pressed in quick succession has the attribute `data-repeats`.

use leptos::prelude::window;
use wasm_bindgen::JsCast;
use wasm_bindgen::prelude::Closure;
use web_sys::{Element, MouseEvent};

/// Installs the listener for the whole window. It sees each click before any button does.
pub fn start() {
    let listener = Closure::<dyn Fn(MouseEvent)>::new(|event: MouseEvent| {
        if event.detail() > 1
            && pressed_button(&event).is_some_and(|button| !button.has_attribute("data-repeats"))
        {
            event.prevent_default();
            event.stop_propagation();
        }
    });
    // Fails only for a value that is no function.
    let _ = window().add_event_listener_with_callback_and_bool(
        "click",
        listener.into_js_value().unchecked_ref(),
        true,
    );
}

fn pressed_button(event: &MouseEvent) -> Option<Element> {
    let target: Element = event.target()?.dyn_into().ok()?;
    target.closest("button").ok()?
}
