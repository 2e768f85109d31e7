//! A report in a frame, because it is a complete page with its own styles.

use leptos::html;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use wasm_bindgen::closure::Closure;
use web_sys::DragEvent;

use crate::app::files::files;
use crate::app::while_shown;

/// Returns the frame. It gets the height of its content, so that only the page scrolls.
pub fn report_frame(title: String, source: String) -> AnyView {
    let frame = NodeRef::<html::Iframe>::new();
    let follow_theme = move || {
        let root = frame
            .get_untracked()
            .and_then(|frame| frame.content_document()?.document_element());
        let theme = document()
            .document_element()
            .and_then(|root| root.get_attribute("data-theme"));
        if let Some((root, theme)) = root.zip(theme) {
            // The name is constant and valid, so this cannot fail.
            let _ = root.set_attribute("data-theme", &theme);
        }
    };
    while_shown::listen_by_name("themechange", move |_| follow_theme());
    let fit = move || {
        let height = frame.get_untracked().and_then(|frame| {
            let content = frame.content_document()?.body()?;
            Some((frame, content.offset_height()))
        });
        if let Some((frame, height)) = height {
            // The height of the content is rounded, and a frame that is too low gets a scroll bar.
            frame.set_height(&(height + 2).to_string());
        }
    };
    while_shown::listen_by_name("resize", move |_| fit());
    let toggled = StoredValue::new_local(Closure::<dyn Fn()>::new(fit));
    let files = files();
    let dragged = StoredValue::new_local(Closure::<dyn Fn(DragEvent)>::new(move |event| {
        files.drag_over(&event)
    }));
    let start = move |_| {
        follow_theme();
        if let Some(content) = frame.get_untracked().and_then(|frame| frame.content_document()) {
            if let Some(root) = content.document_element() {
                // The report then leaves the logo and the margins to this page.
                let _ = root.set_attribute("data-embedded", "");
            }
            fit();
            // The window does not get the events of a frame. Once it knows of a drag, the frame lets the pointer through.
            let _ = dragged.with_value(|listener| {
                content.add_event_listener_with_callback("dragenter", listener.as_ref().unchecked_ref())
            });
            // A folded part has opened or closed. This event does not bubble, so it is captured.
            let _ = toggled.with_value(|listener| {
                content.add_event_listener_with_callback_and_bool(
                    "toggle",
                    listener.as_ref().unchecked_ref(),
                    true,
                )
            });
        }
    };
    view! {
        <iframe class="card load-report" style:border="0" style:border-radius="0" style:background="none"
            node_ref=frame title=title src=source sandbox="allow-same-origin" on:load=start></iframe>
    }
    .into_any()
}
