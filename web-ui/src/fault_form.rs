//! `FaultForm`: the fields that inject a fault into a handler or an edge, and the texts of active faults.

use cleave_protocol::api::faults::{CPU_MS_MAX, DELAY_MS_MAX, EXPIRES_IN_MS_MAX, Fault, HandlerFault};

use crate::activity::Subject;

/// What the form offers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum FaultEffect {
    Kill,
    Down,
    Freeze,
    #[default]
    Cut,
    Delay,
    Cpu,
    Errors,
    Drop,
    DropReplies,
    Duplicate,
    Reorder,
}

/// Unit of an amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Milliseconds,
    Percent,
}

impl FaultEffect {
    /// All effects with their values in the form and their labels.
    const ALL: [(Self, &'static str, &'static str); 11] = [
        (Self::Cut, "cut", "Lose all calls"),
        (Self::Drop, "drop", "Lose some calls"),
        (Self::DropReplies, "drop-replies", "Lose some responses"),
        (Self::Delay, "delay", "Delay calls"),
        (Self::Reorder, "reorder", "Reorder calls"),
        (Self::Duplicate, "duplicate", "Run calls twice"),
        (Self::Errors, "errors", "Let calls fail"),
        (Self::Cpu, "cpu", "Use CPU time"),
        (Self::Freeze, "freeze", "Freeze"),
        (Self::Kill, "kill", "Kill and restart"),
        (Self::Down, "down", "Kill and keep down"),
    ];

    /// Returns the values and labels of the effects that are possible.
    pub fn options(subject: &Subject) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
        let is_edge = matches!(subject, Subject::Edge(..));
        let concerns_handler =
            |effect: Self| matches!(effect, Self::Cpu | Self::Freeze | Self::Kill | Self::Down);
        let possible = Self::ALL
            .into_iter()
            .filter(move |(effect, ..)| !is_edge || !concerns_handler(*effect));
        possible.map(|(_, value, label)| (value, label))
    }

    pub fn parse(value: &str) -> Self {
        let found = Self::ALL.iter().find(|(_, known, _)| *known == value);
        found.map_or_else(Self::default, |(effect, ..)| *effect)
    }

    /// Returns the unit of the amount, its default and its maximum. `None` if the effect has no amount.
    pub fn amount(self) -> Option<(Unit, u32, u64)> {
        match self {
            Self::Kill | Self::Down | Self::Freeze | Self::Cut => None,
            Self::Delay | Self::Reorder => Some((Unit::Milliseconds, 200, DELAY_MS_MAX)),
            Self::Cpu => Some((Unit::Milliseconds, 20, CPU_MS_MAX)),
            Self::Errors | Self::Drop | Self::DropReplies | Self::Duplicate => Some((Unit::Percent, 30, 100)),
        }
    }
}

/// Texts of the fields. Empty ones mean the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FaultForm {
    pub effect: FaultEffect,
    pub amount: String,
    pub seconds: String,
}

impl FaultForm {
    /// Default time until the fault ends, in seconds.
    pub const SECONDS_DEFAULT: u32 = 60;

    /// Returns the fault, or the first invalid field with its error. `None` kills the handler once.
    pub fn fault(&self) -> Result<Option<Fault>, (&'static str, String)> {
        if self.effect == FaultEffect::Kill {
            return Ok(None);
        }
        let seconds_max = EXPIRES_IN_MS_MAX as f64 / 1e3;
        let seconds = number(&self.seconds, Self::SECONDS_DEFAULT, seconds_max);
        let amount = match self.effect.amount() {
            Some((_, default, max)) => number(&self.amount, default, max as f64),
            None => Ok(0.0),
        };
        let amount = amount.map_err(|error| ("amount", error))?;
        let mut fault = Fault {
            expires_in_ms: milliseconds(seconds.map_err(|error| ("seconds", error))? * 1e3),
            ..Fault::default()
        };
        let share = amount / 100.0;
        match self.effect {
            FaultEffect::Kill | FaultEffect::Down => fault.down = true,
            FaultEffect::Freeze => fault.freeze = true,
            FaultEffect::Cut => fault.drop_share = 1.0,
            FaultEffect::Delay => fault.delay_ms = milliseconds(amount),
            FaultEffect::Cpu => fault.cpu_ms = milliseconds(amount),
            FaultEffect::Reorder => fault.reorder_ms = milliseconds(amount),
            FaultEffect::Errors => fault.error_share = share,
            FaultEffect::Drop => fault.drop_share = share,
            FaultEffect::DropReplies => fault.drop_reply_share = share,
            FaultEffect::Duplicate => fault.duplicate_share = share,
        }
        Ok(Some(fault))
    }
}

/// Parses a number above 0.
fn number(text: &str, default: u32, max: f64) -> Result<f64, String> {
    match text.trim() {
        "" => Ok(f64::from(default)),
        text => match text.parse::<f64>() {
            Ok(number) if number > 0.0 && number <= max => Ok(number),
            _ => Err(format!("Enter a number above 0, at most {max}.")),
        },
    }
}

fn milliseconds(ms: f64) -> u64 {
    ms.ceil() as u64
}

/// Returns the handler or edge that a fault concerns.
pub fn subject(fault: &HandlerFault) -> Subject {
    match &fault.caller {
        None => Subject::Handler(fault.handler.clone()),
        Some(caller) => Subject::Edge(caller.clone(), fault.handler.clone()),
    }
}

/// Returns the effects and the remaining time: `cut · 12 s`, or for a replica `only cart-2: frozen · 12 s`.
pub fn describe(HandlerFault { fault, replica, .. }: &HandlerFault) -> String {
    let seconds = fault.expires_in_ms.div_ceil(1_000);
    let left = match seconds {
        0..120 => format!("{seconds} s"),
        _ => format!("{} min", seconds / 60),
    };
    match replica {
        Some(node) => format!("only {node}: {fault} · {left}"),
        None => format!("{fault} · {left}"),
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::HandlerName;

    use super::*;

    fn name(text: &str) -> HandlerName {
        HandlerName::parse(text).unwrap()
    }

    fn form(effect: &str, amount: &str, seconds: &str) -> FaultForm {
        FaultForm {
            effect: FaultEffect::parse(effect),
            amount: amount.to_owned(),
            seconds: seconds.to_owned(),
        }
    }

    #[test]
    fn every_effect_is_a_valid_fault() {
        let handler = Subject::Handler(name("cart"));
        let edge = Subject::Edge(name("checkout"), name("cart"));
        for subject in [handler, edge] {
            for (value, label) in FaultEffect::options(&subject) {
                let Some(fault) = form(value, "", "").fault().unwrap() else {
                    assert_eq!(value, "kill");
                    continue;
                };
                let caller = match &subject {
                    Subject::Handler(_) => None,
                    Subject::Edge(caller, _) => Some(caller.clone()),
                };
                let injected = HandlerFault {
                    handler: name("cart"),
                    caller,
                    replica: None,
                    fault,
                };
                assert_eq!(injected.check(), Ok(()), "{label}");
                assert_eq!(super::subject(&injected), subject);
            }
        }
    }

    #[test]
    fn rejects_amounts_out_of_range() {
        assert_eq!(form("drop", "101", "").fault().unwrap_err().0, "amount");
        assert_eq!(form("delay", "0", "").fault().unwrap_err().0, "amount");
        assert_eq!(form("cut", "", "3601").fault().unwrap_err().0, "seconds");
    }

    #[test]
    fn describes_effect_and_remaining_time() {
        let fault = |seconds: &str, replica: Option<&str>| {
            describe(&HandlerFault {
                handler: name("cart"),
                caller: None,
                replica: replica.map(|node| node.parse().unwrap()),
                fault: form("errors", "10", seconds).fault().unwrap().unwrap(),
            })
        };
        assert_eq!(fault("11.5", None), "errors 10% · 12 s");
        assert_eq!(fault("600", Some("cart-2")), "only cart-2: errors 10% · 10 min");
    }
}
