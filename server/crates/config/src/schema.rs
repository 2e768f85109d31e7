//! The JSON Schema of `cleave.toml`, with which editors complete and check the file.
//!
//! A test generates it from the reader and from the comments of `examples/cleave.toml`. It has keys, types, choices and
//! the ranges of numbers. Not here: the formats of strings, and rules that concern several keys.

#[cfg(test)]
mod tests;

pub const JSON_SCHEMA: &str = include_str!("../cleave.schema.json");
