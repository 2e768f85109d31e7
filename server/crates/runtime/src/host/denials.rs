//! `Denials`: what a version of a handler was denied. Each is logged once, because a guest may repeat its attempts.

use std::collections::{HashMap, HashSet};
use std::panic::Location;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::grants::ConfigSection;

/// The maximum number of entries of one kind.
const ENTRIES_MAX: usize = 64;
/// The time after its last new entry at which a full kind starts again.
const SILENCE: Duration = Duration::from_secs(10 * 60);
/// The maximum length of an object's name, which the guest chooses.
pub(crate) const OBJECT_BYTES_MAX: usize = 200;

/// The logged problems of one kind, and the time of the last one.
type Entries = (HashSet<String>, Instant);

/// The objects that a version was denied, and those that could not be used.
#[derive(Debug, Default)]
pub(crate) struct Denials(Mutex<HashMap<&'static Location<'static>, Entries>>);

impl Denials {
    /// Returns true if a problem is new, and should be logged. Its kind is the place in the code that reports it, so
    /// that many problems of one kind hide no other.
    #[track_caller]
    pub(crate) fn insert(&self, problem: &str) -> bool {
        let mut kinds = self.0.lock();
        let now = Instant::now();
        let (logged, last) = kinds
            .entry(Location::caller())
            .or_insert_with(|| (HashSet::new(), now));
        if logged.len() == ENTRIES_MAX && now >= *last + SILENCE {
            logged.clear();
        }
        let is_new = logged.len() < ENTRIES_MAX && logged.insert(problem.to_owned());
        if is_new {
            *last = now;
        }
        is_new
    }
}

/// Returns the remedy for the denial of `HOST:PORT` on a node whose grants depend on its command line.
pub(crate) fn remedy_of_trial(address: &str) -> String {
    format!("a temporary node or a copy reaches it only if it is started with `--allow {address}`")
}

/// Returns the remedy for a denial. `line` is the line of `cleave.toml` that allows it.
pub(crate) fn remedy(section: &ConfigSection, line: &str) -> String {
    format!("to allow it, write `{line}` under {section} in cleave.toml and deploy it again")
}
