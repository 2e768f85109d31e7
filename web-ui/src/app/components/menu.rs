//! `Menu`: a box that opens beside an element, above the rest of the page.
//!
//! It stays on the screen and takes the focus. Escape, Back, and a press or the focus elsewhere close it.
//! Not here: the choice of its place (`menu_position.rs`).

use leptos::ev::{self, KeyboardEvent};
use leptos::html;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::{Element, Event};

use crate::app::{focus, keyboard, while_shown};
use crate::menu_position::{Anchor, Size, position};

/// What the arrow keys reach.
const ITEMS: &str = ".menu :is(a[href], button:enabled)";
/// Button of the open menu. It closes the menu itself.
const OPENER: &str = "[aria-haspopup][aria-expanded=true]";

/// Content of a menu.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Only elements with the role `menuitem`.
    Actions,
    /// Links with headings, texts or fields.
    Mixed,
}

pub struct Menu {
    pub kind: Kind,
    pub label: String,
    pub class: &'static str,
    /// Selector of the element beside which the menu opens, and to which the focus returns.
    pub anchor: String,
    /// Removes the menu from the page.
    pub close: Callback<()>,
}

/// A menu while it is on the page.
#[derive(Clone, Copy)]
struct OpenMenu {
    kind: Kind,
    frame: NodeRef<html::Div>,
    anchor: StoredValue<String>,
    close: Callback<()>,
    /// Left and top edge in the window, in px.
    corner: RwSignal<(f64, f64)>,
}

impl Menu {
    /// Returns the open menu.
    pub fn view(self, content: AnyView) -> AnyView {
        let menu = OpenMenu {
            kind: self.kind,
            frame: NodeRef::new(),
            anchor: StoredValue::new(self.anchor),
            close: self.close,
            corner: RwSignal::new((0.0, 0.0)),
        };
        Effect::new(move |_| {
            if menu.frame.get().is_some() {
                menu.show();
            }
        });

        while_shown::on_escape(move || {
            menu.leave();
            true
        });
        while_shown::listen(ev::popstate, move |_| menu.close.run(()));
        while_shown::listen_by_name("pointerdown", move |event| menu.close_if_elsewhere(&event));
        while_shown::listen_by_name("focusin", move |event| menu.close_if_elsewhere(&event));

        let role = if self.kind == Kind::Actions { "menu" } else { "dialog" };
        let class = format!("menu {}", self.class);
        let left = move || format!("{:.0}px", menu.corner.get().0);
        let top = move || format!("{:.0}px", menu.corner.get().1);
        view! {
            <div class=class popover="manual" role=role aria-label=self.label tabindex="-1" node_ref=menu.frame
                style:left=left style:top=top on:keydown=move |event| menu.handle_key(&event)>
                {content}
            </div>
        }
        .into_any()
    }
}

/// Returns a button with its menu. `content` runs each time that the menu opens.
pub fn dropdown(
    action: &'static str,
    label: &'static str,
    (class, caption): (&'static str, AnyView),
    is_open: RwSignal<bool>,
    content: impl Fn() -> AnyView + Send + Sync + 'static,
) -> AnyView {
    let close = Callback::new(move |()| is_open.set(false));
    let is_shown = Memo::new(move |_| is_open.get());
    let open = move || {
        let menu = Menu {
            kind: Kind::Mixed,
            label: label.to_owned(),
            class: "menu-mixed",
            anchor: format!("[data-action='{action}']"),
            close,
        };
        is_shown.get().then(|| menu.view(untrack(&content)))
    };

    view! {
        <button class=class data-action=action aria-haspopup="dialog" aria-expanded=move || is_shown.get().to_string()
            on:click=move |_| is_open.update(|is_open| *is_open = !*is_open)>
            {caption}
        </button>
        {open}
    }
    .into_any()
}

impl OpenMenu {
    fn show(self) {
        let Some(frame) = self.frame.get_untracked() else {
            return;
        };

        // Both fail only if the element has left the page.
        let _ = frame.show_popover();
        self.follow_anchor();
        if self.kind == Kind::Mixed || !focus::focus(ITEMS) {
            let _ = frame.focus();
        }
    }

    /// Places the menu in each frame, because scrolling, a new layout of the map and late content all move it.
    fn follow_anchor(self) {
        let Some(frame) = self.frame.try_get_untracked().flatten() else {
            return;
        };
        let Some(anchor) = focus::find(&self.anchor.get_value()) else {
            return self.close.run(());
        };

        let anchor = anchor.get_bounding_client_rect();
        let anchor = Anchor {
            left: anchor.left(),
            top: anchor.top(),
            bottom: anchor.bottom(),
        };
        let own = frame.get_bounding_client_rect();
        let own = Size {
            width: own.width(),
            height: own.height(),
        };
        let corner = position(anchor, own, screen());
        if corner != self.corner.get_untracked() {
            self.corner.set(corner);
        }

        request_animation_frame(move || self.follow_anchor());
    }

    /// Closes the menu, and returns the focus.
    fn leave(self) {
        focus::focus(&self.anchor.get_value());
        self.close.run(());
    }

    fn close_if_elsewhere(self, event: &Event) {
        let own = format!(".menu, {OPENER}, {}", self.anchor.get_value());
        let target = event
            .target()
            .and_then(|target| target.dyn_into::<Element>().ok());
        if target.is_some_and(|target| matches!(target.closest(&own), Ok(None))) {
            self.close.run(());
        }
    }

    fn handle_key(self, event: &KeyboardEvent) {
        if keyboard::should_ignore_key(event) {
            return;
        }

        match event.key().as_str() {
            "ArrowDown" | "j" => _ = focus::focus_next(ITEMS, 1),
            "ArrowUp" | "k" => _ = focus::focus_next(ITEMS, -1),
            "Tab" if self.kind == Kind::Actions => self.leave(),
            _ => return,
        }
        event.prevent_default();
    }
}

/// Returns the size of the window without its scroll bars.
fn screen() -> Size {
    let root = document().document_element();
    let side = |read: fn(&Element) -> i32| f64::from(root.as_ref().map_or(0, read));
    Size {
        width: side(Element::client_width),
        height: side(Element::client_height),
    }
}
