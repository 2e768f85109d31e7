//! Describes what a handler was doing: its stack at a failure, the exception that it has printed, and the functions in
//! which it has spent its time. Pure.
//!
//! Invariant: names, DWARF and output are foreign input. Any of them gives a text of limited length.
//!
//! Not here: capturing a stack (`cleave-runtime`).

mod dwarf;
mod error_output;
mod exception;
mod interpreter;
mod names;
mod samples;
mod stack;

pub use dwarf::{Place, Places, find_places};
pub use error_output::ErrorOutput;
pub use exception::GuestException;
pub use interpreter::Interpreter;
pub use samples::Samples;
pub use stack::{Frame, Stack};
