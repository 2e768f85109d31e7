//! Global keyboard shortcuts and the dialog that lists them.

use leptos::ev;
use leptos::html;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::{HtmlElement, KeyboardEvent};

use super::focus::{find, focus, focus_next, focused};
use super::navigation::Navigation;
use crate::global_search::pages;

/// Time to press the second key after `g`, in ms.
const SEQUENCE_TIMEOUT_MS: f64 = 1_200.0;
const ROWS: &str = "main [data-row]:not([hidden])";

/// The shortcuts besides those that open a page.
const KEYS: [(&str, &str); 14] = [
    ("Ctrl K", "Search everything"),
    ("/", "Filter the list"),
    ("j  k", "Next / previous row"),
    ("Enter", "Open or select row"),
    ("Esc", "Close a menu or the details of a call, cancel a drag"),
    ("x", "Select row (traces, messages)"),
    ("[  ]", "Previous / next span, search hit or tour step"),
    ("←  →", "Collapse / expand row, previous / next tab"),
    ("w  s  0", "Zoom in, zoom out, reset zoom"),
    ("a  d", "Pan left / right"),
    ("p", "Pause / resume a live list"),
    ("m", "Move the handler or service (map)"),
    ("l", "Back to live (map)"),
    ("?", "Show this help"),
];

/// Installs the listener for the whole window.
pub fn start(navigation: Navigation, help: RwSignal<bool>, search: RwSignal<bool>) {
    let prefix = StoredValue::new(f64::NEG_INFINITY);
    window_event_listener(ev::keydown, move |event| {
        // Also works while the user types.
        if (event.ctrl_key() || event.meta_key()) && event.key().eq_ignore_ascii_case("k") {
            event.prevent_default();
            search.update(|is_open| *is_open = !*is_open);
            return;
        }
        if should_ignore_key(&event) {
            return;
        }
        if move_between_tabs(&event.key()).is_some() {
            return event.prevent_default();
        }
        let key = event.key();
        let now = js_sys::Date::now();
        if now - prefix.get_value() < SEQUENCE_TIMEOUT_MS {
            prefix.set_value(f64::NEG_INFINITY);
            if let Some((.., route)) = pages().into_iter().find(|(_, own, _)| *own == key) {
                event.prevent_default();
                navigation.go(&route);
                return;
            }
        }
        let done = match key.as_str() {
            "g" => {
                prefix.set_value(now);
                true
            }
            "?" => {
                help.set(true);
                true
            }
            "/" => focus("[data-search]"),
            "j" => focus_next(ROWS, 1),
            "k" => focus_next(ROWS, -1),
            "p" => click("[data-action=pause]"),
            "m" => open_row_menu(),
            "x" => toggle_row_checkbox(),
            "l" => click("[data-action=present]"),
            "[" => click("[data-action=previous-span], [data-action=previous]"),
            "]" => click("[data-action=next-span], [data-action=next]"),
            "Enter" => activate_row(),
            _ => false,
        };
        if done {
            event.prevent_default();
        }
    });
}

/// Returns the dialog with the shortcuts. The browser closes it on Escape.
pub fn help_dialog(open: RwSignal<bool>) -> impl IntoView {
    let dialog = NodeRef::<html::Dialog>::new();
    Effect::new(move |_| {
        if let Some(dialog) = dialog.get()
            && open.get()
            && !dialog.open()
        {
            // Fails only if the dialog is already open.
            let _ = dialog.show_modal();
        }
    });
    let close = move || {
        if let Some(dialog) = dialog.get_untracked() {
            dialog.close();
        }
    };
    let pages = pages().map(|(name, key, _)| shortcut(&format!("g {key}"), name));
    view! {
        <dialog class="help" node_ref=dialog aria-labelledby="help-title" on:close=move |_| open.set(false)>
            <header class="help-head">
                <h2 id="help-title">"Shortcuts"</h2>
                <button class="btn small" on:click=move |_| close()>"Close"</button>
            </header>
            <dl class="keys">{pages} {KEYS.map(|(keys, what)| shortcut(keys, what))}</dl>
        </dialog>
    }
}

fn shortcut(keys: &str, what: &'static str) -> AnyView {
    let cap = |key: &str| view! { <kbd translate="no">{key.to_owned()}</kbd> };
    let caps: Vec<_> = keys.split_whitespace().map(cap).collect();
    view! { <div><dt>{caps}</dt><dd>{what}</dd></div> }.into_any()
}

/// Returns true if the key belongs to an input field or the browser, or if it was already handled.
pub fn should_ignore_key(event: &KeyboardEvent) -> bool {
    let modified = event.ctrl_key() || event.meta_key() || event.alt_key();
    modified || event.default_prevented() || is_typing(event)
}

fn is_typing(event: &KeyboardEvent) -> bool {
    let element = event
        .target()
        .and_then(|target| target.dyn_into::<web_sys::Element>().ok());
    element.is_some_and(|element| match element.tag_name().as_str() {
        // A slider uses the arrow keys, but no letters.
        "INPUT" => element.get_attribute("type").as_deref() != Some("range"),
        name => matches!(name, "SELECT" | "TEXTAREA"),
    })
}

fn click(selector: &str) -> bool {
    find(selector).map(|element| element.click()).is_some()
}

/// Selects another tab of the list that has the focus. The arrows wrap around. Returns `None` if the key is not for it.
fn move_between_tabs(key: &str) -> Option<()> {
    let current = focused()?;
    let list = current.closest("[role=tablist]").ok()??;
    let found = list.query_selector_all("[role=tab]").ok()?;
    let tabs: Vec<HtmlElement> = (0..found.length())
        .filter_map(|at| found.item(at)?.dyn_into().ok())
        .collect();

    let at = tabs.iter().position(|tab| *tab == current)?;
    let last = tabs.len() - 1;
    let next = match key {
        "ArrowLeft" => at.checked_sub(1).unwrap_or(last),
        "ArrowRight" => (at + 1) % tabs.len(),
        "Home" => 0,
        "End" => last,
        _ => return None,
    };
    tabs[next].click();
    tabs[next].focus().ok()
}

/// Toggles the checkbox of the focused row.
fn toggle_row_checkbox() -> bool {
    let row = focused_row().and_then(|row| row.closest("tr").ok().flatten());
    let field = row.and_then(|row| row.query_selector("[data-choose]").ok().flatten());
    field
        .and_then(|field| field.dyn_into::<HtmlElement>().ok())
        .map(|field| field.click())
        .is_some()
}

/// Opens the menu of the focused row.
fn open_row_menu() -> bool {
    let row = focused_row().and_then(|row| row.next_element_sibling());
    let button = row.and_then(|button| button.dyn_into::<HtmlElement>().ok());
    button
        .filter(|button| button.get_attribute("data-action").as_deref() == Some("menu"))
        .map(|button| button.click())
        .is_some()
}

fn focused_row() -> Option<HtmlElement> {
    focused().filter(|active| active.has_attribute("data-row"))
}

/// Activates the focused row. Links open on Enter without help; other rows are clicked.
fn activate_row() -> bool {
    focused_row()
        .filter(|row| row.tag_name() != "A")
        .map(|row| row.click())
        .is_some()
}
