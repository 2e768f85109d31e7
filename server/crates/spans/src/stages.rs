//! The stages of a call as lists of durations: those of the caller, if it has any, and those of the callee.
//!
//! The order is that of stored blocks and of the columns of the first store format, so it must not change.

use cleave_call::telemetry::fields;
use cleave_protocol::CalleeStages;
use cleave_protocol::span::{CallerStages, Stages};

/// Names of the attributes in OTLP.
pub const CALLER_KEYS: [&str; 4] = [
    fields::STAGE_LIFT,
    fields::STAGE_SEND,
    fields::STAGE_TRAVEL,
    fields::STAGE_LOWER,
];
pub const CALLEE_KEYS: [&str; 6] = [
    fields::STAGE_TOTAL,
    fields::STAGE_DECODE,
    fields::STAGE_WAIT,
    fields::STAGE_RUN,
    fields::STAGE_OUTGOING,
    fields::STAGE_ENCODE,
];

pub fn to_lists(stages: &Stages) -> (Option<[u64; 4]>, [u64; 6]) {
    let (caller, callee) = match *stages {
        Stages::Callee(callee) => (None, callee),
        Stages::Caller(CallerStages {
            lift,
            send,
            travel,
            lower,
            callee,
        }) => (Some([lift, send, travel, lower]), callee),
    };
    let CalleeStages {
        total,
        decode,
        wait,
        run,
        outgoing,
        encode,
    } = callee;
    (caller, [total, decode, wait, run, outgoing, encode])
}

pub fn from_lists(
    caller: Option<[u64; 4]>,
    [total, decode, wait, run, outgoing, encode]: [u64; 6],
) -> Stages {
    let callee = CalleeStages {
        total,
        decode,
        wait,
        run,
        outgoing,
        encode,
    };
    match caller {
        None => Stages::Callee(callee),
        Some([lift, send, travel, lower]) => Stages::Caller(CallerStages {
            lift,
            send,
            travel,
            lower,
            callee,
        }),
    }
}
