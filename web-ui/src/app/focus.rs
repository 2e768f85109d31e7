//! Moves the keyboard focus and the scroll position to an element.

use leptos::prelude::document;
use wasm_bindgen::JsCast;
use web_sys::{Element, HtmlElement, ScrollIntoViewOptions, ScrollLogicalPosition};

/// Returns the first element that matches the selector.
pub fn find(selector: &str) -> Option<HtmlElement> {
    document().query_selector(selector).ok()??.dyn_into().ok()
}

/// Returns the element that has the focus.
pub fn focused() -> Option<HtmlElement> {
    document().active_element()?.dyn_into().ok()
}

/// Moves the focus to the first element that matches the selector. Returns false if there is none.
pub fn focus(selector: &str) -> bool {
    find(selector).is_some_and(|element| element.focus().is_ok())
}

/// Moves the focus by `by` of the elements that match the selector, or to the first if none has it. Returns false if
/// there is no such element.
pub fn focus_next(selector: &str, by: i32) -> bool {
    let Ok(list) = document().query_selector_all(selector) else {
        return false;
    };
    let item = |at| list.item(at)?.dyn_into::<HtmlElement>().ok();
    let at = (0..list.length()).find(|at| item(*at) == focused());
    item(at.map_or(0, |at| at.saturating_add_signed(by))).is_some_and(|next| next.focus().is_ok())
}

/// Scrolls as little as possible until the element is visible.
pub fn scroll_to(element: &Element) {
    let options = ScrollIntoViewOptions::new();
    options.set_block(ScrollLogicalPosition::Nearest);
    options.set_inline(ScrollLogicalPosition::Nearest);
    element.scroll_into_view_with_scroll_into_view_options(&options);
}
