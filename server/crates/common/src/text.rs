//! Untrusted text: reads it from any supported encoding and displays it without control characters.
//!
//! Promises: `decode` reads UTF-8, and UTF-16 with a byte-order mark. It refuses all other encodings.
//! Output of `escape` cannot move a terminal's cursor, change its colours or reverse the order of characters.

mod decode;
pub mod escape;
mod lines;
pub mod lookalike;

pub use decode::{Error, UNKNOWN_ENCODING, decode, read};
pub use escape::{escape, escape_json, escape_lines};
pub use lines::Lines;
pub use lookalike::lookalike;
