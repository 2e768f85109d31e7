//! Versions of the wire protocol that this build offers to other nodes.

use cleave_protocol::frame::{VERSION, Version};

/// Environment variable with a lower version to offer instead of the highest: `CLEAVE_WIRE_VERSION=5`. So tests run two
/// neighbouring versions with one build. Children inherit it.
const VARIABLE: &str = "CLEAVE_WIRE_VERSION";

/// Returns the highest version that this process offers.
pub(super) fn offered() -> Version {
    let Ok(wanted) = std::env::var(VARIABLE) else {
        return VERSION;
    };
    let number = wanted.parse::<u32>().ok();
    let known = Version::SUPPORTED
        .into_iter()
        .find(|version| Some(*version as u32) == number);
    known.unwrap_or_else(|| {
        tracing::warn!(
            "`{VARIABLE}={wanted}` is not a version of this build; offering {}",
            VERSION as u32
        );
        VERSION
    })
}

/// Returns the lowest and the highest version that this process offers.
pub fn wire_versions() -> (u32, u32) {
    let highest = offered() as u32;
    let lowest = Version::SUPPORTED.map(|version| version as u32).into_iter().min();
    (lowest.unwrap_or(highest), highest)
}
