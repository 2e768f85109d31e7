//! `Profile`: the functions in which a call has spent its own time, from samples of its stack.
//!
//! A span has it as JSON in one attribute. So it is stored, searched and exported like any other.

use serde::{Deserialize, Serialize};

use crate::{Span, format};

/// Attribute of a server span with its profile.
pub const PROFILE: &str = "cleave.profile";

/// The costliest functions of a call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Profile {
    /// Number of samples. A running call gets about one in each millisecond.
    pub samples: u32,
    /// The time that they stand for. It is 0 in the profiles of earlier versions, whose samples all weigh the same.
    #[serde(default)]
    pub time_us: u64,
    /// The function with the most time of its own comes first.
    pub functions: Vec<SampledFunction>,
    /// Why the names say little about the handler's code.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
}

/// A function with its samples, and the time that they stand for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SampledFunction {
    pub name: String,
    /// Samples in which it was running itself.
    pub own: u32,
    /// Samples in which it or a function that it had called was running.
    pub total: u32,
    #[serde(default)]
    pub own_us: u64,
    #[serde(default)]
    pub total_us: u64,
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

    /// Says what the shares are based on: `2.70 s in 104 samples`.
    pub fn basis(&self) -> String {
        let samples = format::plural(self.samples.into(), "sample", "samples");
        match self.time_us {
            0 => samples,
            time_us => format!("{} in {samples}", duration(time_us)),
        }
    }

    /// Returns the time in which a function was running itself.
    pub fn own_time(&self, function: &SampledFunction) -> String {
        if self.time_us == 0 {
            "not known".to_owned()
        } else {
            duration(function.own_us)
        }
    }

    /// Returns that time as a share of all: `70 %`.
    pub fn own_share(&self, function: &SampledFunction) -> String {
        self.share(function.own_us, function.own)
    }

    /// Returns the share of a function with those that it has called.
    pub fn total_share(&self, function: &SampledFunction) -> String {
        self.share(function.total_us, function.total)
    }

    fn share(&self, time_us: u64, samples: u32) -> String {
        let share = match self.time_us {
            0 => f64::from(samples) / f64::from(self.samples.max(1)),
            all_us => time_us as f64 / all_us as f64,
        };
        format!("{:.0} %", share * 100.0)
    }
}

fn duration(us: u64) -> String {
    format::duration(us.saturating_mul(1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(json: &str) -> [String; 4] {
        let profile: Profile = serde_json::from_str(json).unwrap();
        let function = &profile.functions[0];
        [
            profile.basis(),
            profile.own_time(function),
            profile.own_share(function),
            profile.total_share(function),
        ]
    }

    #[test]
    fn shares_are_those_of_the_time() {
        let function = r#"{"name":"f","own":6,"total":8,"own_us":200000,"total_us":500000}"#;
        let json = format!(r#"{{"samples":10,"time_us":2000000,"functions":[{function}]}}"#);
        assert_eq!(shown(&json), ["2.00 s in 10 samples", "200 ms", "10 %", "25 %"]);
    }

    #[test]
    fn stored_profile_without_times_has_the_shares_of_its_samples() {
        let json = r#"{"samples":10,"functions":[{"name":"f","own":6,"total":8}]}"#;
        assert_eq!(shown(json), ["10 samples", "not known", "60 %", "80 %"]);
    }
}
