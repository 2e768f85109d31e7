//! `Samples`: sums up the time of the functions in the sampled stacks of one call, and selects the costliest.

use std::cmp::Reverse;
use std::time::Duration;

use cleave_protocol::profile::{Profile, SampledFunction};
use rustc_hash::FxHashMap;

use crate::names::{NO_NAMES, SYMBOL_BYTES_MAX};
use crate::{Frame, Interpreter};

/// Fewer samples say nothing about shares, unless they stand for a long time, as those of slow host calls do.
const SAMPLES_MIN: u32 = 5;
const LONG_TIME_US: u64 = 100_000;
/// Most functions that are counted. Those that take much time are among the first.
const COUNTED_MAX: usize = 2_000;
/// Most functions that are listed for their own time, and most for that of their callees.
const LISTED_MAX: usize = 8;
/// The longest value of an attribute.
const JSON_BYTES_MAX: usize = 4_096;

/// The samples of one call.
#[derive(Debug, Default)]
pub struct Samples {
    count: u32,
    time_us: u64,
    /// By the index of a function. Several modules of a component can have the same one.
    functions: FxHashMap<u32, Vec<Counts>>,
    pub interpreter: Option<Interpreter>,
}

#[derive(Debug, Default)]
struct Counts {
    symbol: Option<Box<str>>,
    own: u32,
    total: u32,
    own_us: u64,
    total_us: u64,
    /// The time in which it was the caller of the running function.
    direct_us: u64,
    /// The last sample that had the function, so that recursion counts once.
    last_sample: u32,
}

impl Samples {
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Adds a stack, whose innermost frame comes first, with the time that it stands for.
    pub fn add<'n>(&mut self, frames: impl IntoIterator<Item = Frame<'n>>, time: Duration) {
        let time_us = (time.as_micros() as u64).max(1);
        self.time_us += time_us;
        self.count += 1;
        let sample = self.count;
        for (depth, frame) in frames.into_iter().enumerate() {
            let Some(counts) = self.counts_of(frame) else {
                continue;
            };
            if depth == 0 {
                counts.own += 1;
                counts.own_us += time_us;
            }
            if depth == 1 {
                counts.direct_us += time_us;
            }
            if counts.last_sample != sample {
                counts.total += 1;
                counts.total_us += time_us;
            }
            counts.last_sample = sample;
        }
    }

    fn counts_of(&mut self, frame: Frame<'_>) -> Option<&mut Counts> {
        if self.functions.len() >= COUNTED_MAX && !self.functions.contains_key(&frame.index) {
            return None;
        }

        let symbol = frame
            .symbol
            .map(|symbol| &symbol[..symbol.floor_char_boundary(SYMBOL_BYTES_MAX)]);
        let same_index = self.functions.entry(frame.index).or_default();
        let known = same_index
            .iter()
            .position(|counts| counts.symbol.as_deref() == symbol);
        let at = known.unwrap_or_else(|| {
            same_index.push(Counts {
                symbol: symbol.map(Box::from),
                ..Counts::default()
            });
            same_index.len() - 1
        });
        same_index.get_mut(at)
    }

    /// Returns the functions with the most time of their own, and the callers that divide the time. `None` if there are
    /// too few samples.
    pub fn profile(&self) -> Option<Profile> {
        if self.count < SAMPLES_MIN && self.time_us < LONG_TIME_US {
            return None;
        }

        let by_index = self.functions.iter();
        let mut all =
            Vec::from_iter(by_index.flat_map(|(index, all)| all.iter().map(move |counts| (*index, counts))));
        all.sort_by_key(|(index, counts)| (Reverse(counts.own_us), *index));
        let is_costly = |time_us: u64, percent: u64| 100 * time_us >= percent * self.time_us;
        let running = all
            .iter()
            .take(LISTED_MAX)
            .filter(|(_, counts)| is_costly(counts.own_us, 1));
        let mut callers = all.split_off(running.count());
        // A caller that has nearly all the time says nothing, unless it is the innermost one.
        let divides_time = |counts: &Counts| is_costly(counts.total_us, 5) && !is_costly(counts.total_us, 95);
        callers.retain(|(_, counts)| divides_time(counts) || is_costly(counts.direct_us, 50));
        callers.sort_by_key(|(index, counts)| (Reverse(counts.total_us), *index));
        all.extend(callers.into_iter().take(LISTED_MAX));

        let unnamed = all.iter().filter(|(_, counts)| counts.symbol.is_none());
        let lacks_names = is_costly(unnamed.map(|(_, counts)| counts.own_us).sum(), 50);
        let function = |(index, counts): &(u32, &Counts)| {
            let (index, symbol) = (*index, counts.symbol.as_deref());
            SampledFunction {
                name: Frame {
                    index,
                    symbol,
                    offset: None,
                }
                .name(),
                own: counts.own,
                total: counts.total,
                own_us: counts.own_us,
                total_us: counts.total_us,
            }
        };
        let mut profile = Profile {
            samples: self.count,
            time_us: self.time_us,
            functions: all.iter().map(function).collect(),
            note: (self.interpreter.map(Interpreter::note))
                .or_else(|| lacks_names.then(|| NO_NAMES.to_owned())),
        };

        // The store would cut a longer text, which is then no JSON.
        while profile.to_json().len() > JSON_BYTES_MAX {
            profile.functions.pop();
        }
        Some(profile)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(1);

    /// Adds a stack so many times. All its functions have the same index, as if each had a module of its own.
    fn add(samples: &mut Samples, times: u32, symbols: &[&str]) {
        for _ in 0..times {
            samples.add(symbols.iter().map(|symbol| frame(symbol)), TICK);
        }
    }

    fn frame(symbol: &str) -> Frame<'_> {
        Frame {
            index: 1,
            symbol: Some(symbol),
            offset: None,
        }
    }

    #[test]
    fn one_long_sample_outweighs_many_short_ones() {
        let mut samples = Samples::default();
        samples.add([frame("make_keys")], 900 * TICK);
        assert!(samples.profile().is_some());
        add(&mut samples, 100, &["add_totals"]);

        let profile = samples.profile().unwrap();
        let rows = Vec::from_iter(
            profile
                .functions
                .iter()
                .map(|one| (one.name.as_str(), one.own_us)),
        );
        assert_eq!(rows, [("make_keys", 900_000), ("add_totals", 100_000)]);
        assert_eq!((profile.samples, profile.time_us), (101, 1_000_000));
    }

    #[test]
    fn callers_of_a_shared_function_get_their_shares() {
        let mut samples = Samples::default();
        add(&mut samples, 70, &["hash", "sign", "sign", "handle"]);
        add(&mut samples, 20, &["hash", "verify", "handle"]);
        add(&mut samples, 10, &["verify", "handle"]);

        let profile = samples.profile().unwrap();
        let rows = Vec::from_iter(
            profile
                .functions
                .iter()
                .map(|one| (one.name.as_str(), one.own, one.total)),
        );
        assert_eq!(rows, [("hash", 90, 90), ("verify", 10, 30), ("sign", 0, 70)]);
        assert_eq!((profile.samples, profile.note), (100, None));
    }

    #[test]
    fn only_the_innermost_caller_with_all_the_time_is_listed() {
        let mut samples = Samples::default();
        add(&mut samples, 10, &["random_get", "make_keys", "run", "main"]);

        let functions = samples.profile().unwrap().functions;
        assert_eq!(
            Vec::from_iter(functions.iter().map(|one| &one.name)),
            ["random_get", "make_keys"]
        );
    }

    #[test]
    fn short_call_has_no_profile_and_a_stripped_one_a_note() {
        let mut samples = Samples::default();
        for _ in 0..SAMPLES_MIN {
            assert_eq!(samples.profile(), None);
            samples.add(
                [Frame {
                    index: 3,
                    symbol: None,
                    offset: None,
                }],
                TICK,
            );
        }

        let profile = samples.profile().unwrap();
        assert_eq!(profile.functions[0].name, "function 3");
        assert_eq!(profile.note.as_deref(), Some(NO_NAMES));
    }

    #[test]
    fn profile_with_the_longest_names_fits_an_attribute() {
        let mut samples = Samples::default();
        for number in 0..LISTED_MAX {
            let name = |role| format!("{role}{number}{}", "\"".repeat(5_000));
            add(&mut samples, 10, &[&name("leaf"), &name("caller")]);
        }

        let profile = samples.profile().unwrap();
        assert!(profile.functions.len() >= LISTED_MAX && profile.to_json().len() <= JSON_BYTES_MAX);
    }
}
