//! Untrusted text: reads it from any supported encoding and displays it without control characters.
//!
//! Promises: `decode` reads encodings that can be detected reliably, and names the encoding in the error for others.
//! Output of `escape` cannot move a terminal's cursor, change its colours or reverse the order of characters.

mod decode;
pub mod escape;
mod lines;
pub mod lookalike;

pub use decode::{Error, decode, read, read_named, to_utf_8};
pub use escape::{escape, escape_json, escape_lines};
pub use lines::Lines;
pub use lookalike::lookalike;
