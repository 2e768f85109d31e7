//! Records a program in Python or Node.js with a tracer, and finds its modules.
//!
//! [`tracers`] prepares the [`program`], which writes to a [`folder`] and to a [`log`]. After its end, [`completion`] adds the
//! [`modules`] and the cost of a call. A [`baseline`] compares the result with an earlier one.
//!
//! Invariants:
//! - A recording replaces the earlier one only when it is complete.
//! - Nothing here prints. Notices go to a [`Say`].
//!
//! To see how:
//! - the modules are chosen: `load/predict/src/systems/survey.rs`, then `modules/parts.rs` and `modules/features.rs`.
//!
//! Not here: the tracers (`server/tracers`), and the estimates and verdicts (`cleave-load-predict`).

pub mod baseline;
pub mod completion;
mod dispatchers;
pub mod folder;
mod lines;
pub mod log;
pub mod modules;
pub mod peer;
pub mod probes;
pub mod program;
mod sources;
pub mod tracer_plan;
pub mod tracers;

/// Tells the user something while the work goes on.
pub type Say = fn(&str);
