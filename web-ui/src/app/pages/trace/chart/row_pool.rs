//! `RowPool`: elements of the visible rows, from top to bottom.
//!
//! A row keeps its element while it is visible. Elements that leave at one end are reused at the other. Scrolling by
//! one row therefore changes one element.

mod row_element;

use std::collections::VecDeque;

use leptos::prelude::*;
use web_sys::{Element, HtmlElement};

use self::row_element::{RowElement, element_id};
use super::{Chart, ROW_HEIGHT};

pub struct RowPool {
    parent: HtmlElement,
    rows: VecDeque<RowElement>,
    /// Number of elements that were created. It provides unique IDs.
    created: usize,
    /// Index of the first visible row.
    first: u64,
    /// Number of rows and index of the focused one, as last set in the DOM.
    announced: (u64, Option<usize>),
}

impl RowPool {
    pub fn new(parent: HtmlElement) -> Self {
        Self {
            parent,
            rows: VecDeque::new(),
            created: 0,
            first: 0,
            announced: (0, None),
        }
    }

    /// Shows `count` rows from `first` on. Creates elements only if the pool is too small.
    fn show_from(&mut self, first: u64, count: usize) {
        let by = first.abs_diff(self.first);
        if by < self.rows.len() as u64 {
            for _ in 0..by {
                if first > self.first {
                    self.recycle_first();
                } else {
                    self.recycle_last();
                }
            }
        }
        self.first = first;
        while self.rows.len() < count {
            let Some(slot) = RowElement::new(&self.parent, self.created) else {
                return;
            };
            self.created += 1;
            self.rows.push_back(slot);
        }
        for slot in self.rows.drain(count..) {
            slot.row.remove();
        }
    }

    /// Moves the first element to the end. The DOM order matches the row order for screen readers. The call cannot
    /// fail, because the parent does not change.
    fn recycle_first(&mut self) {
        if let Some(slot) = self.rows.pop_front() {
            let _ = self.parent.append_child(&slot.row);
            self.rows.push_back(slot);
        }
    }

    fn recycle_last(&mut self) {
        if let (Some(slot), Some(first)) = (self.rows.pop_back(), self.rows.front()) {
            let _ = self.parent.insert_before(&slot.row, Some(&first.row));
            self.rows.push_front(slot);
        }
    }

    /// Updates the total number of rows and the focused row for screen readers.
    fn update_totals(&mut self, total: u64, cursor: u64) {
        let active = cursor
            .checked_sub(self.first)
            .and_then(|at| usize::try_from(at).ok())
            .and_then(|at| self.rows.get(at))
            .map(|slot| slot.number);
        if self.announced == (total, active) {
            return;
        }
        self.announced = (total, active);
        set_attribute(&self.parent, "aria-rowcount", &total.to_string());
        let active = active.map(element_id);
        set_or_remove_attribute(&self.parent, "aria-activedescendant", active.as_deref());
    }
}

impl Chart {
    /// Updates the content of all elements.
    pub(super) fn fill_rows(&mut self, first: u64) {
        let Some(mut dom) = self.dom.take() else { return };
        let seen = (self.height / ROW_HEIGHT).ceil() as u64 + 1;
        let count = seen.min(self.rows.total.saturating_sub(first));
        dom.row_pool.show_from(first, count as usize);
        let chosen = self.state.and_then(|state| state.selected.get_untracked());
        for (place, slot) in (first..).zip(&mut dom.row_pool.rows) {
            slot.set_position(place as f64 * ROW_HEIGHT - self.offset);
            match self.rows.get(place) {
                Some(row_ref) => {
                    let is_chosen = chosen.is_some_and(|span| row_ref.is(span));
                    slot.update(place, row_ref, is_chosen, place == self.cursor);
                }
                None => slot.show_loading(place),
            }
        }
        dom.row_pool.update_totals(self.rows.total, self.cursor);
        self.dom = Some(dom);
    }
}

/// Sets an attribute. It fails only for an invalid name.
fn set_attribute(element: &Element, name: &str, value: &str) {
    let _ = element.set_attribute(name, value);
}

fn set_or_remove_attribute(element: &Element, name: &str, value: Option<&str>) {
    match value {
        Some(value) => set_attribute(element, name, value),
        None => {
            let _ = element.remove_attribute(name);
        }
    }
}
