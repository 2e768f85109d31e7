//! `Colours`: the colours of the stylesheet in a form that a canvas accepts.
//!
//! Scripts cannot resolve custom properties. Therefore, each colour is set on a test element and read from it. This is
//! repeated when the theme changes.

use std::cell::Cell;
use std::collections::HashMap;

use cleave_protocol::HandlerName;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::HtmlElement;

use crate::app::live::live;
use crate::palette::Palette;

#[derive(Debug, Default, Clone)]
pub struct Colours {
    pub surface: String,
    pub ink: String,
    pub soft: String,
    pub hairline: String,
    pub critical_path: String,
    pub error: String,
    pub focus: String,
    pub travel: String,
    pub queue: String,
    /// Handler colours by class. `hue-none` is the last one.
    hues: Vec<String>,
    by_handler: HashMap<String, usize>,
}

const NO_HUE: usize = 10;

impl Colours {
    /// Reads the colours that apply at an element.
    pub fn read(within: &HtmlElement) -> Self {
        let Some(probe) = probe(within) else {
            return Self::default();
        };
        let read = |name: &str| {
            // Fails for none of the stylesheet's colours.
            let _ = probe.style().set_property("color", &format!("var({name})"));
            let style = window().get_computed_style(&probe).ok().flatten();
            style
                .and_then(|style| style.get_property_value("color").ok())
                .unwrap_or_default()
        };
        let mut colours = Self {
            surface: read("--surface"),
            ink: read("--ink"),
            soft: read("--soft"),
            hairline: read("--hair"),
            critical_path: read("--seam"),
            error: read("--bad"),
            focus: read("--focus"),
            travel: read("--st-travel"),
            queue: read("--st-queue"),
            hues: Vec::with_capacity(NO_HUE + 1),
            by_handler: HashMap::new(),
        };
        for hue in 0..=NO_HUE {
            let class = if hue == NO_HUE { "hue-none".to_owned() } else { format!("hue-{hue}") };
            probe.set_class_name(&class);
            colours.hues.push(read("--hue"));
        }
        probe.remove();
        colours
    }

    /// Returns the colour of a handler.
    pub fn for_handler(&mut self, handler: &str) -> &str {
        let hue = match self.by_handler.get(handler) {
            Some(hue) => *hue,
            None => {
                let hue = hue(handler);
                self.by_handler.insert(handler.to_owned(), hue);
                hue
            }
        };
        self.hues.get(hue).map_or("", String::as_str)
    }
}

thread_local! {
    /// Palette of this page, for code that runs outside of the reactive system, such as frames and responses.
    static PALETTE: Cell<Option<Memo<Palette>>> = const { Cell::new(None) };
}

/// Stores the palette. Every page that draws has to call it first.
pub fn capture_palette() {
    PALETTE.set(Some(live().palette));
}

/// Returns the CSS class of a handler's colour.
pub fn class(handler: &str) -> &'static str {
    let Ok(name) = HandlerName::parse_traced(handler) else {
        return "hue-none";
    };
    let class = |palette: Memo<Palette>| palette.try_with_untracked(|palette| palette.class(&name));
    PALETTE.get().and_then(class).unwrap_or("hue-none")
}

fn hue(handler: &str) -> usize {
    let number = class(handler)
        .strip_prefix("hue-")
        .and_then(|hue| hue.parse().ok());
    number.unwrap_or(NO_HUE)
}

fn probe(within: &HtmlElement) -> Option<HtmlElement> {
    let probe: HtmlElement = document().create_element("i").ok()?.dyn_into().ok()?;
    within.append_child(&probe).ok()?;
    Some(probe)
}
