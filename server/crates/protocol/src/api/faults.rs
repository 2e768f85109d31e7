//! `faults`: faults that are injected into handlers and into the calls between them, to see how others react.
//!
//! A fault concerns a handler, one of its replicas, or its calls from one caller. Each of these has at most one fault,
//! which expires by itself. Faults are not stored, so a restart of home ends all.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::name::{HandlerName, NodeName};
use crate::{InvalidInput, invalid};

/// Longest time until a fault expires, in ms.
pub const EXPIRES_IN_MS_MAX: u64 = 3_600_000;
/// Longest delay of a call, in ms.
pub const DELAY_MS_MAX: u64 = 60_000;
/// Most CPU time of a call, in ms.
pub const CPU_MS_MAX: u64 = 10_000;

/// Effects on a handler or on its calls, and the time until they end. It is the body of `PUT faults/{handler}`, which
/// replaces an earlier fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// Time that a call waits before it runs, at most [`DELAY_MS_MAX`]. It waits in its instance, or on its way if the
    /// fault concerns one caller.
    #[serde(default)]
    pub delay_ms: u64,
    /// CPU time that a call uses on its node before it runs, at most [`CPU_MS_MAX`].
    #[serde(default)]
    pub cpu_ms: u64,
    /// Share of the calls that fail with `overloaded` and do not run, from 0 to 1.
    #[serde(default)]
    pub error_share: f64,
    /// True if the handler processes no calls and makes none until the fault ends.
    #[serde(default)]
    pub freeze: bool,
    /// True if the handler is killed and stays down until the fault ends.
    #[serde(default)]
    pub down: bool,
    /// Share of the calls that are lost and do not run, from 0 to 1. With 1 the connection is cut.
    #[serde(default)]
    pub drop_share: f64,
    /// Share of the calls that run, but whose replies are lost, from 0 to 1.
    #[serde(default)]
    pub drop_reply_share: f64,
    /// Share of the calls that run twice, from 0 to 1.
    #[serde(default)]
    pub duplicate_share: f64,
    /// Longest time by which single calls are late, so that later ones overtake them, at most [`DELAY_MS_MAX`].
    #[serde(default)]
    pub reorder_ms: u64,
    /// True if a lost call fails at once with `unreachable`, instead of at its deadline.
    #[serde(default)]
    pub fail_fast: bool,
    /// Seed of the decisions which calls are affected. Without it, each fault decides differently.
    #[serde(default)]
    pub seed: Option<u64>,
    /// Time until the fault ends, from 1 to [`EXPIRES_IN_MS_MAX`].
    pub expires_in_ms: u64,
}

impl Fault {
    /// Returns true if there is an effect.
    pub fn has_effect(&self) -> bool {
        let shares = [
            self.error_share,
            self.drop_share,
            self.drop_reply_share,
            self.duplicate_share,
        ];
        self.freeze
            || self.down
            || self.delay_ms.max(self.cpu_ms).max(self.reorder_ms) > 0
            || shares.iter().any(|share| *share > 0.0)
    }

    /// Returns the effects inside a handler, and those on calls on their way to it.
    pub fn split(self) -> (Self, Self) {
        let in_handler = Self {
            delay_ms: self.delay_ms,
            cpu_ms: self.cpu_ms,
            error_share: self.error_share,
            freeze: self.freeze,
            seed: self.seed,
            expires_in_ms: self.expires_in_ms,
            ..Self::default()
        };
        let on_way = Self {
            delay_ms: 0,
            cpu_ms: 0,
            error_share: 0.0,
            freeze: false,
            ..self
        };
        (in_handler, on_way)
    }

    /// Checks the ranges, and that there is an effect. The error names the field, its value and the range.
    pub fn check(&self) -> Result<(), InvalidInput> {
        for (field, value, min, max) in [
            ("delay_ms", self.delay_ms, 0, DELAY_MS_MAX),
            ("cpu_ms", self.cpu_ms, 0, CPU_MS_MAX),
            ("reorder_ms", self.reorder_ms, 0, DELAY_MS_MAX),
            ("expires_in_ms", self.expires_in_ms, 1, EXPIRES_IN_MS_MAX),
        ] {
            if !(min..=max).contains(&value) {
                return Err(invalid!(
                    "`{field}` is {value}; write a number from {min} to {max}"
                ));
            }
        }
        for (field, share) in [
            ("error_share", self.error_share),
            ("drop_share", self.drop_share),
            ("drop_reply_share", self.drop_reply_share),
            ("duplicate_share", self.duplicate_share),
        ] {
            if !(0.0..=1.0).contains(&share) {
                return Err(invalid!("`{field}` is {share}; write a number from 0 to 1"));
            }
        }
        if !self.has_effect() {
            return Err(invalid!(
                "the fault has no effect; set one, such as `delay_ms` or `drop_share`"
            ));
        }
        if self.fail_fast && self.drop_share.max(self.drop_reply_share) == 0.0 {
            return Err(invalid!(
                "`fail_fast` has no effect without lost calls; set `drop_share` or `drop_reply_share`"
            ));
        }
        Ok(())
    }
}

/// Formats the effects for people and for spans: `delay 200ms, errors 30%`.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |name: &str, ms: u64| (ms > 0).then(|| format!("{name} {ms}ms"));
        let share = |name: &str, share: f64| {
            // Percentages are usually whole; floating point may add a tiny remainder.
            (share > 0.0).then(|| format!("{name} {}%", (share * 1e6).round() / 1e4))
        };
        let flag = |name: &str, is_set: bool| is_set.then(|| name.to_owned());
        let is_cut = self.drop_share >= 1.0;
        let effects = [
            flag("down", self.down),
            flag("frozen", self.freeze),
            ms("delay", self.delay_ms),
            ms("cpu", self.cpu_ms),
            share("errors", self.error_share),
            if is_cut { flag("cut", true) } else { share("drop", self.drop_share) },
            share("drop replies", self.drop_reply_share),
            share("duplicate", self.duplicate_share),
            ms("reorder", self.reorder_ms),
            flag("fail fast", self.fail_fast),
            self.seed.map(|seed| format!("seed {seed}")),
        ];
        f.write_str(&effects.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

/// Parameters of `PUT faults/{name}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FaultQuery {
    /// The only caller whose calls are affected.
    pub from: Option<HandlerName>,
    /// The only replica that is affected: the name of its node, or its number from 1.
    pub replica: Option<String>,
}

/// Selects faults of a handler. By default all are selected, also those of a replica or of one caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct FaultSelection {
    /// Only the fault of the calls from this handler.
    pub from: Option<HandlerName>,
    /// Only the fault of this replica: the name of its node, or its number from 1.
    pub replica: Option<String>,
    /// Only the fault that concerns all callers and replicas.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own: bool,
}

/// The fault of a handler, of a replica or of the calls from one caller, as in `GET faults`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct HandlerFault {
    /// Handler that is affected, or whose calls are.
    pub handler: HandlerName,
    /// The only caller whose calls are affected. `None` if all are.
    #[serde(default)]
    pub caller: Option<HandlerName>,
    /// Node of the only replica that is affected. There, this fault takes the place of the handler's fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<NodeName>,
    /// Its fault, with the remaining time.
    pub fault: Fault,
}

impl HandlerFault {
    /// Checks the fault, and that its effects are possible for one caller or one replica if it names one.
    pub fn check(&self) -> Result<(), InvalidInput> {
        self.fault.check()?;
        let Fault {
            cpu_ms, freeze, down, ..
        } = self.fault;
        if self.caller.is_some() && (cpu_ms > 0 || freeze || down) {
            return Err(invalid!(
                "`cpu_ms`, `freeze` and `down` concern a handler, not the calls of one caller; leave out the caller"
            ));
        }
        if self.replica.is_some() && (self.caller.is_some() || self.fault.split().1.has_effect()) {
            return Err(invalid!(
                "a replica can be delayed or frozen, use CPU time or fail, for all callers; other faults meet a call \
                 before its replica is chosen, so leave out the replica"
            ));
        }
        Ok(())
    }

    /// Returns what is affected: `payment`, `payment on payment-2` for a replica, or `checkout -> payment` for the calls
    /// of one caller.
    pub fn target(&self) -> String {
        match (&self.caller, &self.replica) {
            (Some(caller), _) => format!("{caller} -> {}", self.handler),
            (None, Some(node)) => format!("{} on {node}", self.handler),
            (None, None) => self.handler.to_string(),
        }
    }

    /// Returns the command that ends the fault.
    pub fn clear_command(&self) -> String {
        let from = self.caller.as_ref().map(|caller| format!(" --from {caller}"));
        format!("cleave fault rm {}{}", self.handler, from.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fault(json: serde_json::Value) -> Fault {
        serde_json::from_value(json).unwrap()
    }

    #[test]
    fn missing_effects_are_zero() {
        let delay = fault(json!({"delay_ms": 200, "expires_in_ms": 5}));
        assert_eq!((delay.cpu_ms, delay.error_share, delay.check()), (0, 0.0, Ok(())));
        let all = fault(json!({"delay_ms": 200, "cpu_ms": 50, "error_share": 0.3, "expires_in_ms": 5}));
        assert_eq!(all.to_string(), "delay 200ms, cpu 50ms, errors 30%");
        let rare = fault(json!({"error_share": 0.00125, "expires_in_ms": 5}));
        assert_eq!(
            (rare.to_string().as_str(), rare.check()),
            ("errors 0.125%", Ok(()))
        );
        let edge = fault(
            json!({"drop_share": 1, "duplicate_share": 0.1, "reorder_ms": 9, "seed": 7, "expires_in_ms": 5}),
        );
        assert_eq!(
            (edge.to_string().as_str(), edge.check()),
            ("cut, duplicate 10%, reorder 9ms, seed 7", Ok(()))
        );
    }

    #[test]
    fn only_handlers_can_be_frozen_or_down() {
        let name = |text: &str| HandlerName::parse(text).unwrap();
        let checked = |caller: Option<&str>, json| {
            let injected = HandlerFault {
                handler: name("payment"),
                caller: caller.map(name),
                replica: None,
                fault: fault(json),
            };
            injected.check().is_ok()
        };
        for effect in ["freeze", "down"] {
            let json = json!({effect: true, "expires_in_ms": 5});
            assert!(checked(None, json.clone()) && !checked(Some("checkout"), json));
        }
        assert!(checked(
            Some("checkout"),
            json!({"drop_reply_share": 0.5, "fail_fast": true, "expires_in_ms": 5})
        ));
    }

    #[test]
    fn rejects_invalid_faults_with_the_range() {
        for (json, reason) in [
            (json!({"expires_in_ms": 5}), "has no effect"),
            (json!({"delay_ms": 60_001, "expires_in_ms": 5}), "from 0 to 60000"),
            (json!({"cpu_ms": 10_001, "expires_in_ms": 5}), "from 0 to 10000"),
            (json!({"error_share": -0.1, "expires_in_ms": 5}), "from 0 to 1"),
            (json!({"error_share": 1.5, "expires_in_ms": 5}), "from 0 to 1"),
            (json!({"drop_share": 2, "expires_in_ms": 5}), "`drop_share` is 2"),
            (
                json!({"delay_ms": 5, "fail_fast": true, "expires_in_ms": 5}),
                "without lost calls",
            ),
            (json!({"cpu_ms": 1, "expires_in_ms": 0}), "from 1 to 3600000"),
            (
                json!({"cpu_ms": 1, "expires_in_ms": 3_600_001}),
                "from 1 to 3600000",
            ),
        ] {
            let error = fault(json.clone()).check().unwrap_err();
            assert!(error.reason.contains(reason), "{json}: {error}");
        }
        let not_a_number = Fault {
            error_share: f64::NAN,
            ..fault(json!({"expires_in_ms": 5}))
        };
        assert!(not_a_number.check().is_err());
        for json in [
            json!({"delay_ms": 5}),
            json!({"delay": 5, "expires_in_ms": 5}),
            json!({"cpu_ms": -5, "expires_in_ms": 5}),
        ] {
            assert!(serde_json::from_value::<Fault>(json.clone()).is_err(), "{json}");
        }
    }
}
