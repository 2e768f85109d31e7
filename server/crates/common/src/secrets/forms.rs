//! `Forms`: a set of texts that are searched for in one pass, so that their number hardly changes the time of a search.

use std::ops::Range;

/// Minimum length of a form, in bytes. Shorter ones can be part of any text.
const START_BYTES: usize = 4;
/// Number of bits in the hash of a form's start.
const HASH_BITS: u32 = 13;

/// The texts to search for.
#[derive(Clone, Default)]
pub(super) struct Forms {
    /// Sorted, so that those with the same start are neighbours.
    texts: Vec<String>,
    /// Tells for each hash if the start of a text has it.
    starts: Vec<bool>,
}

impl Forms {
    pub(super) const NONE: Self = Self {
        texts: Vec::new(),
        starts: Vec::new(),
    };

    /// Collects the texts that are long enough.
    pub(super) fn new(mut texts: Vec<String>) -> Self {
        texts.retain(|text| text.len() >= START_BYTES);
        if texts.is_empty() {
            return Self::NONE;
        }
        texts.sort_unstable();
        texts.dedup();

        let mut starts = vec![false; 1 << HASH_BITS];
        for start in texts.iter().filter_map(|text| text.as_bytes().first_chunk()) {
            starts[hash(*start)] = true;
        }
        Self { texts, starts }
    }

    pub(super) fn texts(&self) -> &[String] {
        &self.texts
    }

    /// Returns the places of all forms in a text, also if they overlap.
    pub(super) fn places(&self, text: &str) -> Vec<Range<usize>> {
        let mut places = Vec::new();
        let Ok(starts) = <&[bool; 1 << HASH_BITS]>::try_from(self.starts.as_slice()) else {
            return places;
        };

        for (at, start) in text.as_bytes().array_windows::<START_BYTES>().enumerate() {
            if starts[hash(*start)] {
                let rest = &text.as_bytes()[at..];
                let found = self.beginning_with(start).filter(|form| rest.starts_with(form));
                places.extend(found.map(|form| at..at + form.len()));
            }
        }
        places
    }

    fn beginning_with(&self, start: &[u8; START_BYTES]) -> impl Iterator<Item = &[u8]> {
        let first = self
            .texts
            .partition_point(|text| text.as_bytes() < start.as_slice());
        let later = self.texts[first..].iter().map(String::as_bytes);
        later.take_while(move |text| text.starts_with(start))
    }
}

/// Multiplies by 2^32 divided by the golden ratio, which spreads similar starts over the highest bits.
fn hash(start: [u8; START_BYTES]) -> usize {
    (u32::from_le_bytes(start).wrapping_mul(0x9e37_79b9) >> (u32::BITS - HASH_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn places_are_those_of_a_comparison_at_each_byte(
            texts in prop::collection::btree_set("[abü]{2,6}", 0..8),
            text in "[abü]{0,40}",
        ) {
            let mut expected = Vec::new();
            for (at, _) in text.char_indices() {
                let found = texts.iter().filter(|form| form.len() >= START_BYTES && text[at..].starts_with(*form));
                expected.extend(found.map(|form| at..at + form.len()));
            }

            let forms = Forms::new(texts.into_iter().collect());
            prop_assert_eq!(forms.places(&text), expected);
        }
    }
}
