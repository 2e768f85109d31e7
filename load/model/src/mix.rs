//! Sends operations in exactly the proportions of their weights. Pure.
//!
//! A rare operation can have half of the CPU time. Drawn at random, its number in a few seconds would be off by a third.

use std::ops::Range;

/// Number of times that the rarest operation must occur, so that rounding changes its share by at most 5 %.
const RAREST_MIN: u64 = 10;
const CYCLE_MAX: u64 = 10_000;

/// Returns indexes of operations that have the mix of these weights, each spread evenly. So does any start of them, as
/// nearly as its length allows.
pub fn cycle(weights: &[u32]) -> Vec<usize> {
    let weights: Vec<u64> = weights.iter().copied().map(u64::from).collect();
    let sum: u64 = weights.iter().sum();
    let Some(rarest) = weights.iter().copied().filter(|weight| *weight > 0).min() else {
        return Vec::new();
    };
    let longest = (RAREST_MIN * sum).div_ceil(rarest).min(CYCLE_MAX);
    let is_exact = |length: &u64| weights.iter().all(|weight| (weight * length).is_multiple_of(sum));
    let length = (1..longest).find(is_exact).unwrap_or(longest);

    // Each place goes to the operation that is furthest behind its share.
    let mut behind = vec![0_i64; weights.len()];
    let mut cycle = Vec::new();
    for _ in 0..length {
        for (behind, weight) in behind.iter_mut().zip(&weights) {
            *behind += weight.cast_signed();
        }
        let next = (0..behind.len())
            .max_by_key(|index| behind[*index])
            .unwrap_or_default();
        behind[next] -= sum.cast_signed();
        cycle.push(next);
    }
    cycle
}

/// Returns the places of a repeated cycle that each of `count` rounds sends: the `usual` number, and not more than the `most`.
///
/// Each round has whole cycles if they fit, because its mix would otherwise count as noise. If not, all rounds together
/// have them, if they fit there.
pub fn rounds(cycle: usize, count: usize, usual: usize, most: usize) -> Vec<Range<usize>> {
    let (usual, most) = (usual.max(1), most.max(1));
    let total = if cycle <= most {
        count * usual.next_multiple_of(cycle).min(most - most % cycle)
    } else if cycle <= count * most {
        (count * usual)
            .next_multiple_of(cycle)
            .min(count * most / cycle * cycle)
    } else {
        count * most
    };
    let total = total.max(count);
    (0..count)
        .map(|round| round * total / count..(round + 1) * total / count)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(weights: &[u32]) -> Vec<usize> {
        let cycle = cycle(weights);
        let count = |operation| cycle.iter().filter(|index| **index == operation).count();
        (0..weights.len()).map(count).collect()
    }

    #[test]
    fn cycle_is_the_shortest_with_the_exact_mix() {
        assert_eq!(counts(&[85, 10, 5, 0]), [17, 2, 1, 0]);
        assert_eq!(counts(&[7]), [1]);
    }

    #[test]
    fn rounds_have_whole_cycles_as_far_as_they_fit() {
        assert_eq!(rounds(20, 3, 30, 60), [0..40, 40..80, 80..120]);
        assert_eq!(rounds(100, 3, 30, 60), [0..33, 33..66, 66..100]);
        assert_eq!(rounds(1_000, 3, 30, 60), [0..60, 60..120, 120..180]);
        assert_eq!(rounds(2, 3, 0, 0), [0..1, 1..2, 2..3]);
    }

    #[test]
    fn odd_weights_are_rounded() {
        assert_eq!(counts(&[30_001, 10_000]), [31, 10]);
        assert_eq!(counts(&[u32::MAX, 1]), [CYCLE_MAX as usize, 0]);
    }
}
