//! SplitMix64: generates numbers from a counter, and spreads similar numbers. Not for secrets.

/// Increment of the state from one number to the next.
pub const INCREMENT: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the number for a state. Different states have different numbers.
#[inline]
pub const fn mix(state: u64) -> u64 {
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Converts a random number to one from 0 up to, but not including, 1. Keeps its upper 53 bits, as many as `f64` has.
#[inline]
pub fn to_unit_f64(number: u64) -> f64 {
    (number >> 11) as f64 / (1u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equals_reference_implementation() {
        // The first numbers of Vigna's `splitmix64.c` for the seed 0.
        let numbers = [1u64, 2, 3].map(|count| mix(count.wrapping_mul(INCREMENT)));
        assert_eq!(
            numbers,
            [
                0xe220_a839_7b1d_cdaf,
                0x6e78_9e6a_a1b9_65f4,
                0x06c4_5d18_8009_454f
            ]
        );
    }
}
