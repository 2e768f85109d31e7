//! The faults that steps and the picture inject. Each function gets the names of the selected participants, those of
//! the others, and the seconds after which its faults end.

use cleave_protocol::HandlerName;
use cleave_protocol::api::faults::{Fault, HandlerFault};

/// Delay of the calls after a freeze, and how long it lasts. A call of a participant has a timeout of 1 s.
const THAW_DELAY_MS: u64 = 700;
const THAW_SECONDS: u32 = 3;

pub type Injection = fn(&[String], &[String], u32) -> Vec<HandlerFault>;

/// A handler, and the only caller that a fault concerns.
type Target<'a> = (&'a String, Option<&'a String>);

/// Kills the participants, and keeps them down.
pub fn stop(selected: &[String], _others: &[String], seconds: u32) -> Vec<HandlerFault> {
    let down = Fault {
        down: true,
        ..Fault::default()
    };
    faults(each(selected), down, seconds)
}

/// Lets the participants stand still. Their first calls afterwards are slow, so that all of them act before they hear
/// from each other.
pub fn freeze(selected: &[String], _others: &[String], seconds: u32) -> Vec<HandlerFault> {
    let frozen = Fault {
        freeze: true,
        ..Fault::default()
    };
    let slow = Fault {
        delay_ms: THAW_DELAY_MS,
        ..Fault::default()
    };
    let thaw = faults(calls(selected, selected), slow, seconds + THAW_SECONDS);
    [faults(each(selected), frozen, seconds), thaw].concat()
}

/// Loses all calls between the participants and the others. The page still reaches them.
pub fn cut(selected: &[String], others: &[String], seconds: u32) -> Vec<HandlerFault> {
    let cut = Fault {
        drop_share: 1.0,
        fail_fast: true,
        ..Fault::default()
    };
    faults(
        calls(selected, others).chain(calls(others, selected)),
        cut,
        seconds,
    )
}

/// Loses, repeats and delays the calls of the participants to the others.
pub fn disturb(selected: &[String], others: &[String], seconds: u32) -> Vec<HandlerFault> {
    let disturbed = Fault {
        drop_share: 0.3,
        drop_reply_share: 0.1,
        duplicate_share: 0.2,
        reorder_ms: 300,
        fail_fast: true,
        ..Fault::default()
    };
    faults(calls(selected, others), disturbed, seconds)
}

fn each(names: &[String]) -> impl Iterator<Item = Target<'_>> {
    names.iter().map(|name| (name, None))
}

fn calls<'a>(callers: &'a [String], callees: &'a [String]) -> impl Iterator<Item = Target<'a>> {
    callees.iter().flat_map(move |callee| {
        let callers = callers.iter().filter(move |caller| *caller != callee);
        callers.map(move |caller| (callee, Some(caller)))
    })
}

fn faults<'a>(
    targets: impl Iterator<Item = Target<'a>>,
    mut fault: Fault,
    seconds: u32,
) -> Vec<HandlerFault> {
    fault.expires_in_ms = u64::from(seconds) * 1_000;
    let faults = targets.filter_map(|(handler, caller)| {
        Some(HandlerFault {
            handler: HandlerName::parse(handler).ok()?,
            caller: caller.map(|name| HandlerName::parse(name)).transpose().ok()?,
            replica: None,
            fault,
        })
    });
    faults.collect()
}
