//! Follows pages of the manual as a reader would: in a shell, with a copy of the binary in a temporary directory.
//!
//! The tests read the pages, so they run each new command. Only the addresses differ. They are a program of their own,
//! so that the tutorial does not measure while other tests run.

#![expect(clippy::print_stdout, reason = "a failed test shows its terminals")]

mod first_pages;
mod page;
mod reader;
mod terminal;
mod tutorial;
