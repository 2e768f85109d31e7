//! `RowElement`: DOM element of a visible row. Only changed content is written.

use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::{HtmlElement, Text};

use super::super::class;
use super::{set_attribute, set_or_remove_attribute};
use crate::format;
use crate::waterfall::row_cache::RowRef;

/// Text node that is written only when the text changes.
struct TextNode {
    node: Text,
    text: String,
}

pub struct RowElement {
    pub number: usize,
    pub row: HtmlElement,
    indent: HtmlElement,
    handler: TextNode,
    label: (HtmlElement, TextNode),
    times: TextNode,
    fold_toggle: (HtmlElement, TextNode),
    node: TextNode,
    figure: TextNode,
    /// Current content. An unchanged row is not written again.
    content: Option<Content>,
    top: f64,
}

/// Everything that the content of an element depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Content {
    place: u64,
    /// Response with the row, or `None` while it is being loaded.
    response: Option<u64>,
    /// CSS class of the handler's colour.
    hue: &'static str,
    is_chosen: bool,
    is_cursor: bool,
}

impl TextNode {
    fn append_to(parent: &HtmlElement) -> Option<Self> {
        let node = document().create_text_node("");
        parent.append_child(&node).ok()?;
        Some(Self {
            node,
            text: String::new(),
        })
    }

    /// Changes the text of the existing node, which is faster than replacing the node.
    fn set_text(&mut self, text: &str) {
        if self.text != text {
            text.clone_into(&mut self.text);
            self.node.set_data(text);
        }
    }
}

impl RowElement {
    /// Appends a new element to the parent.
    pub fn new(parent: &HtmlElement, number: usize) -> Option<Self> {
        let row = append_element(parent, "div", "wf-row")?;
        let name = append_element(&row, "span", "wf-name")?;
        let indent = append_element(&name, "span", "wf-indent")?;
        append_element(&name, "i", "dot")?;
        let words = append_element(&name, "span", "wf-words")?;
        let handler = TextNode::append_to(&append_element(&words, "b", "")?)?;
        let label = append_element(&words, "span", "soft wf-label")?;
        let times = TextNode::append_to(&append_element(&name, "span", "wf-times num")?)?;
        let toggle = append_element(&name, "button", "twist")?;
        let node = append_element(&row, "span", "wf-node num faint")?;
        let lane = append_element(&row, "span", "wf-lane")?;
        let figure = TextNode::append_to(&append_element(&lane, "span", "by-ear")?)?;
        row.set_id(&element_id(number));
        set_attribute(&row, "role", "row");
        set_attribute(&row, "translate", "no");
        set_attribute(&name, "role", "rowheader");
        set_attribute(&node, "role", "gridcell");
        set_attribute(&lane, "role", "gridcell");
        set_attribute(&toggle, "tabindex", "-1");
        set_attribute(&toggle, "data-twist", "");
        Some(Self {
            number,
            row,
            indent,
            handler,
            label: (label.clone(), TextNode::append_to(&label)?),
            times,
            fold_toggle: (toggle.clone(), TextNode::append_to(&toggle)?),
            node: TextNode::append_to(&node)?,
            figure,
            content: None,
            top: f64::NAN,
        })
    }

    /// Moves the row, without changing its content.
    pub fn set_position(&mut self, top: f64) {
        if self.top != top {
            self.top = top;
            set_style(&self.row, "transform", &format!("translateY({top:.1}px)"));
        }
    }

    /// Shows that the row is being loaded.
    pub fn show_loading(&mut self, place: u64) {
        let content = Content {
            place,
            response: None,
            hue: "",
            is_chosen: false,
            is_cursor: false,
        };
        if self.content.replace(content) == Some(content) {
            return;
        }
        self.row.set_class_name("wf-row waiting");
        for name in [
            "data-span",
            "data-handler",
            "data-node",
            "data-outcome",
            "data-repeats",
            "aria-expanded",
        ] {
            let _ = self.row.remove_attribute(name);
        }
        for part in [
            &mut self.handler,
            &mut self.times,
            &mut self.node,
            &mut self.figure,
        ] {
            part.set_text("");
        }
        self.label.1.set_text("…");
        set_style(&self.fold_toggle.0, "display", "none");
        set_attribute(&self.row, "aria-rowindex", &(place + 1).to_string());
    }

    /// Updates the content of the row.
    pub fn update(&mut self, place: u64, row_ref: RowRef<'_>, is_chosen: bool, is_cursor: bool) {
        let row = row_ref.row;
        let hue = class(row_ref.handler());
        let content = Content {
            place,
            response: Some(row_ref.response_number()),
            hue,
            is_chosen,
            is_cursor,
        };
        if self.content.replace(content) == Some(content) {
            return;
        }
        let mut classes = format!("wf-row {hue}");
        for (name, is_so) in [
            ("chosen", is_chosen),
            ("cursor", is_cursor),
            ("failing", row_ref.outcome().is_failure()),
            ("repeats", row.repeats.is_some()),
            ("orphan", row.orphan),
        ] {
            if is_so {
                classes.push(' ');
                classes.push_str(name);
            }
        }
        self.row.set_class_name(&classes);
        let key = row.key.span.to_string();
        let count = row.repeats.as_ref().map(|repeats| repeats.count);
        set_or_remove_attribute(&self.row, "data-span", count.is_none().then_some(key.as_str()));
        set_or_remove_attribute(
            &self.row,
            "data-repeats",
            count.map(|count| count.to_string()).as_deref(),
        );
        set_attribute(&self.row, "data-handler", row_ref.handler());
        set_attribute(&self.row, "data-node", row_ref.node());
        set_attribute(&self.row, "data-outcome", row_ref.outcome().as_str());
        set_attribute(&self.row, "aria-rowindex", &(place + 1).to_string());
        set_attribute(&self.row, "aria-level", &(row.depth + 1).to_string());
        set_attribute(
            &self.row,
            "aria-selected",
            if is_chosen { "true" } else { "false" },
        );
        let expanded = (row.below > 0).then_some(if row.folded { "false" } else { "true" });
        set_or_remove_attribute(&self.row, "aria-expanded", expanded);
        set_style(
            &self.indent,
            "width",
            &format!("calc(8px + {} * var(--indent))", row.depth.min(12)),
        );
        self.handler.set_text(row_ref.handler());
        let (label, words) = &mut self.label;
        if words.text != row_ref.label() {
            words.set_text(row_ref.label());
            set_attribute(label, "title", row_ref.label());
        }
        let times = count.map(|count| format!("× {}", format::count(count)));
        self.times.set_text(times.as_deref().unwrap_or_default());
        self.node.set_text(row_ref.node());
        self.figure.set_text(&row_ref.description());
        self.update_fold_toggle(row.folded, row.below);
    }

    fn update_fold_toggle(&mut self, is_folded: bool, below: u32) {
        let (button, words) = &mut self.fold_toggle;
        set_style(button, "display", if below > 0 { "" } else { "none" });
        if below == 0 {
            return;
        }
        if is_folded {
            words.set_text(&format!("+{}", format::count(below.into())));
        } else {
            words.set_text("−");
        }
        set_attribute(button, "aria-label", if is_folded { "Unfold" } else { "Fold" });
    }
}

/// Returns the ID of an element. The focused row is announced by it.
pub fn element_id(number: usize) -> String {
    format!("wf-row-{number}")
}

fn append_element(parent: &HtmlElement, tag: &str, classes: &str) -> Option<HtmlElement> {
    let element: HtmlElement = document().create_element(tag).ok()?.dyn_into().ok()?;
    element.set_class_name(classes);
    parent.append_child(&element).ok()?;
    Some(element)
}

/// Sets a style property through CSSOM. It fails only for an unknown property.
fn set_style(element: &HtmlElement, name: &str, value: &str) {
    let _ = element.style().set_property(name, value);
}
