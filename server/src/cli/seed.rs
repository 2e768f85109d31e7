//! Chooses the seed of the requests that a command sends.

use super::error::{Error, usage};

/// Unlike `--seed`, it also reaches the load tests that a node starts for its web UI.
const VARIABLE: &str = "CLEAVE_LOAD_SEED";

/// Returns the seed of `--seed`, that of the environment, or a random one.
pub(super) fn choose(given: Option<u32>) -> Result<u64, Error> {
    let text = std::env::var_os(VARIABLE).unwrap_or_default();
    let seed = match given {
        Some(seed) => seed,
        None if text.is_empty() => rand::random(),
        None => text.to_string_lossy().parse().map_err(|_| {
            usage!(
                "{VARIABLE} is {text:?}, which is no seed; set it to a number from 0 to {}, or unset it",
                u32::MAX
            )
        })?,
    };
    Ok(seed.into())
}
