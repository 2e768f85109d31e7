//! Writes reports: a [`document::Document`] becomes one screen, full text, an HTML page or Markdown.
//!
//! Invariants:
//! - All formats have the same facts, and [`format`] writes a number alike in each.
//! - Text from users stays text: each format escapes it.
//!
//! Not here: what a report says (`cleave-load` and `cleave-load-predict`).

pub mod document;
pub mod format;
pub mod waterfall;
