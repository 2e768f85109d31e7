//! Colour theme: light, dark or the system's. The browser stores the selection.

use leptos::ev;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use wasm_bindgen::prelude::Closure;

use super::browser_storage;

const KEY: &str = "cleave.theme";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Theme {
    System,
    Light,
    Dark,
}

impl Theme {
    fn stored() -> Self {
        match browser_storage::stored(KEY).as_str() {
            "light" => Self::Light,
            "dark" => Self::Dark,
            _ => Self::System,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::Light => "light",
            Self::Dark => "dark",
        }
    }

    fn next(self) -> Self {
        match self {
            Self::System => Self::Light,
            Self::Light => Self::Dark,
            Self::Dark => Self::System,
        }
    }

    fn apply(self) {
        if let Some(root) = document().document_element() {
            // The name is constant and valid, so this cannot fail.
            let _ = root.set_attribute("data-theme", self.name());
        }
        notify_canvases();
        browser_storage::store(KEY, self.name());
    }
}

/// Canvases read their colours from the stylesheet and have to be redrawn.
fn notify_canvases() {
    if let Ok(event) = web_sys::Event::new("themechange") {
        let _ = window().dispatch_event(&event);
    }
}

/// Notifies the canvases when the system theme changes.
fn follow_system() {
    let Ok(Some(query)) = window().match_media("(prefers-color-scheme: dark)") else {
        return;
    };
    let callback = Closure::<dyn FnMut()>::new(notify_canvases);
    // Fails only if the browser does not support events. The listener lives as long as the page.
    let _ = query.add_event_listener_with_callback("change", callback.as_ref().unchecked_ref());
    callback.forget();
}

/// Returns the button that switches between the three themes.
pub fn theme_button() -> impl IntoView {
    let theme = RwSignal::new(Theme::stored());
    Effect::new(move |_| theme.get().apply());
    follow_system();
    // Another tab selected a theme. The browser sends storage events to all other tabs.
    window_event_listener(ev::storage, move |event| {
        if event.key().as_deref() == Some(KEY) && theme.get_untracked() != Theme::stored() {
            theme.set(Theme::stored());
        }
    });
    view! {
        <button
            class="rail-button"
            data-action="theme"
            data-repeats=""
            title="Theme: system, light or dark"
            on:click=move |_| theme.update(|theme| *theme = theme.next())
        >
            <span class="theme-glyph" aria-hidden="true"></span>
            <span class="rail-word">{move || format!("Theme: {}", theme.get().name())}</span>
        </button>
    }
}
