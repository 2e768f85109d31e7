//! Percentiles of durations and of the stages of calls, by the nearest-rank method. Pure.

use cleave_protocol::{CalleeStages, CallerStages};

/// Returns a percentile, given in thousandths, or 0 if there are no values.
pub fn percentile(values: &mut [u64], permille: usize) -> u64 {
    if values.is_empty() {
        return 0;
    }
    let rank = (values.len() * permille).div_ceil(1_000).max(1);
    *values.select_nth_unstable(rank - 1).1
}

/// Returns the median, or 0 if there are no values. For an even number of values, this is the lower middle one.
pub fn median(values: &mut [u64]) -> u64 {
    percentile(values, 500)
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentile_is_a_value_of_the_sample() {
        let mut values: Vec<u64> = (1..=200).rev().collect();
        assert_eq!(
            [0, 500, 990, 1_000].map(|p| percentile(&mut values, p)),
            [1, 100, 198, 200]
        );
        assert_eq!(median(&mut [4, 1, 3, 2]), 2);
        assert_eq!(median(&mut [3, 1, 2]), 2);
        assert_eq!(median(&mut []), 0);
    }
}
