//! Describes results: a `report` has the `plan` and the numbers of a run, and a `document` formats them as text,
//! Markdown or HTML.

pub mod calls;
pub mod changed_answers;
pub mod diff;
pub mod experiment;
pub mod faults;
pub mod focus;
pub mod peak;
pub mod plan;
pub mod rehearsal;
pub mod report;
pub mod scale;
pub mod shared_tables;
pub mod sizes;
pub mod threshold;
