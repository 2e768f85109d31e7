//! `Denials`: what a version of a handler was denied. Each is logged once, because a guest may repeat its attempts.

use std::collections::HashSet;

use parking_lot::Mutex;
use protocol::HandlerName;

/// The maximum number of entries of one version.
const ENTRIES_MAX: usize = 64;
/// The maximum length of an object's name, which the guest chooses.
pub(crate) const OBJECT_BYTES_MAX: usize = 200;

/// The objects that a version was denied, and those that could not be used.
#[derive(Debug, Default)]
pub(crate) struct Denials(Mutex<HashSet<String>>);

impl Denials {
    /// Returns true if a problem is new, and should be logged.
    pub(crate) fn insert(&self, problem: &str) -> bool {
        let mut logged = self.0.lock();
        logged.len() < ENTRIES_MAX && logged.insert(problem.to_owned())
    }
}

/// Returns the remedy for a denial. `line` is the line of `cleave.toml` that allows it.
pub(crate) fn remedy(handler: &HandlerName, line: &str) -> String {
    format!("to allow it, write `{line}` under [handler.{handler}] in cleave.toml and restart Cleave")
}
