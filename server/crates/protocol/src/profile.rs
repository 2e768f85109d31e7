//! `Profile`: the functions in which a call has spent its own time, from samples of its stack.
//!
//! A span has it as JSON in one attribute. So it is stored, searched and exported like any other.

use serde::{Deserialize, Serialize};

use crate::Span;

/// Attribute of a server span with its profile.
pub const PROFILE: &str = "cleave.profile";

/// The costliest functions of a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Number of samples. A running call gets about one in each millisecond.
    pub samples: u32,
    /// The function with the most samples of its own comes first.
    pub functions: Vec<SampledFunction>,
    /// Why the names say little about the handler's code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A function with its numbers of samples.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampledFunction {
    pub name: String,
    /// Samples in which it was running itself.
    pub own: u32,
    /// Samples in which it or a function that it had called was running.
    pub total: u32,
}

impl Profile {
    /// Returns the profile of a span, if it has one.
    pub fn of(span: &Span) -> Option<Self> {
        serde_json::from_str(span.text_attribute(PROFILE)?).ok()
    }

    /// Returns the value of the attribute.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a profile is text and numbers")
    }

    /// Returns a number of samples as a share of all: `70 %`.
    pub fn share(&self, samples: u32) -> String {
        format!(
            "{:.0} %",
            f64::from(samples) * 100.0 / f64::from(self.samples.max(1))
        )
    }
}
