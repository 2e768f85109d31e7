//! The seed of property tests and load tests. `.cargo/config.toml` sets it, unless the environment has another one.

use std::ffi::OsStr;
use std::ops::Range;
use std::process::Command;

/// Returns the seed of this test run. proptest reads the same variable.
pub fn seed() -> u32 {
    let given = std::env::var("PROPTEST_RNG_SEED");
    given.map_or(1, |seed| {
        seed.parse().expect("PROPTEST_RNG_SEED is a number below 2^32")
    })
}

/// Returns the seeds for a test that generates its own cases. Runs with different seeds share none of them.
pub fn seeds(count: u64) -> Range<u64> {
    let first = u64::from(seed().wrapping_sub(1)) * count;
    first..first + count
}

/// Returns a command whose load tests have the seed of this test run, also those of the processes that it starts.
pub fn seeded_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env("CLEAVE_LOAD_SEED", seed().to_string());
    command
}
