//! Percentiles of the stages of calls. Pure.

use cleave_common::statistics::percentile;
use cleave_protocol::{CalleeStages, CallerStages};

/// Returns the percentile of each stage.
pub fn stage_percentiles<'a>(
    calls: impl Iterator<Item = &'a CallerStages> + Clone,
    permille: usize,
) -> CallerStages {
    let stage = |value: fn(&CallerStages) -> u64| {
        let mut values: Vec<u64> = calls.clone().map(value).collect();
        percentile(&mut values, permille)
    };
    let mut callee = CalleeStages {
        total: stage(|stages| stages.callee.total.saturating_sub(sum_of_parts(&stages.callee))),
        decode: stage(|stages| stages.callee.decode),
        wait: stage(|stages| stages.callee.wait),
        run: stage(|stages| stages.callee.run),
        outgoing: stage(|stages| stages.callee.outgoing),
        encode: stage(|stages| stages.callee.encode),
    };
    // `total` must include the parts, as it does in measured stages.
    callee.total += sum_of_parts(&callee);
    CallerStages {
        lift: stage(|stages| stages.lift),
        send: stage(|stages| stages.send),
        travel: stage(|stages| stages.travel),
        lower: stage(|stages| stages.lower),
        callee,
    }
}

fn sum_of_parts(callee: &CalleeStages) -> u64 {
    callee.decode + callee.wait + callee.run + callee.outgoing + callee.encode
}
