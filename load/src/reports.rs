//! Describes results: a `report` has the numbers, and a `document` formats them as text, Markdown or HTML.

pub mod document;
pub mod levels;
pub mod report;
pub mod threshold;
