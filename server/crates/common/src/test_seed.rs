//! The seed of property tests and load tests. `.cargo/config.toml` sets it, unless the environment has another one.

use std::ffi::OsStr;
use std::process::Command;

/// Returns the seed of this test run. proptest reads the same variable.
pub fn seed() -> u32 {
    let given = std::env::var("PROPTEST_RNG_SEED");
    given.map_or(1, |seed| {
        seed.parse().expect("PROPTEST_RNG_SEED is a number below 2^32")
    })
}

/// Returns a command whose load tests have the seed of this test run, also those of the processes that it starts.
pub fn seeded_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env("CLEAVE_LOAD_SEED", seed().to_string());
    command
}
