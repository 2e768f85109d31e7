//! `SourcePlaces`: the files and lines of the instructions of a version, if its modules have DWARF.
//!
//! Compiled code has no DWARF, so neither compiling nor sampling pays for it. The component is read when a call fails at
//! an instruction for the first time.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use cleave_stacks::{Places, find_places};
use parking_lot::Mutex;

/// The name of the section with the lines, behind its length.
const LINE_SECTION: &[u8] = b"\x0b.debug_line";
/// The longest search for one stack, and for all stacks of a version. A search occupies the thread of its call.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);
const TOTAL_TIME_MAX: Duration = Duration::from_secs(30);
/// The most instructions whose places are remembered.
const KNOWN_MAX: usize = 4_096;

/// The places of one version. The default knows none.
#[derive(Debug, Default)]
pub(super) struct SourcePlaces {
    component: Option<PathBuf>,
    searched: Mutex<Searched>,
}

#[derive(Debug, Default)]
struct Searched {
    places: Places,
    time: Duration,
}

/// Returns false if no module of a component has lines.
pub(super) fn may_have_dwarf(component: &[u8]) -> bool {
    memchr::memmem::find(component, LINE_SECTION).is_some()
}

impl SourcePlaces {
    /// Creates the places of the component in this file.
    pub(super) fn of(component: PathBuf) -> Self {
        Self {
            component: Some(component),
            searched: Mutex::default(),
        }
    }

    /// Returns the places of the instructions at these offsets of the component.
    pub(super) fn find(&self, offsets: &[usize]) -> Places {
        let Some(path) = &self.component else {
            return Places::default();
        };
        let searched = self.searched.lock();
        let known = |offset: &usize| Some((*offset, searched.places.get(offset)?.clone()));
        let mut places = Places::from_iter(offsets.iter().filter_map(known));
        let new = Vec::from_iter(
            offsets
                .iter()
                .copied()
                .filter(|offset| !places.contains_key(offset)),
        );
        if new.is_empty() || searched.time > TOTAL_TIME_MAX {
            return places;
        }
        drop(searched);

        let began = Instant::now();
        let component = std::fs::read(path).unwrap_or_default();
        places.extend(new.iter().map(|offset| (*offset, Vec::new())));
        places.extend(find_places(&component, &new, Instant::now() + SEARCH_TIME_MAX));

        let mut searched = self.searched.lock();
        searched.time += began.elapsed();
        if searched.places.len() > KNOWN_MAX {
            searched.places.clear();
        }
        searched.places.extend(places.clone());
        places
    }
}
