//! `SpanIndex`: maps span ids to indices, for a fixed set of spans.
//!
//! This is an open-addressing table that is at most half full. Ids are already random, so a multiplication distributes
//! them well enough. Looking up a million ids takes tens of milliseconds. If two spans have the same id, the later one
//! is found.

use crate::store::span_columns::NONE;

#[derive(Debug)]
pub(crate) struct SpanIndex {
    /// Index of the span in each slot, or [`NONE`] for a free slot.
    slots: Vec<u32>,
    shift: u32,
}

impl SpanIndex {
    /// Builds the table for these ids.
    pub(crate) fn new(ids: &[u64]) -> Self {
        let bits = (ids.len().max(4) * 2).next_power_of_two().trailing_zeros();
        let mut table = Self {
            slots: vec![NONE; 1 << bits],
            shift: 64 - bits,
        };
        for (at, id) in super::indices(ids.len()).zip(ids) {
            let place = table.slot(ids, *id);
            table.slots[place] = at;
        }
        table
    }

    /// Returns the index of an id, or [`NONE`] if the id is 0 or unknown.
    pub(crate) fn find(&self, ids: &[u64], id: u64) -> u32 {
        if id == 0 {
            return NONE;
        }
        self.slots[self.slot(ids, id)]
    }

    /// Returns the slot of an id, or the free slot where it belongs.
    fn slot(&self, ids: &[u64], id: u64) -> usize {
        let mask = self.slots.len() - 1;
        let mut place = (id.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> self.shift) as usize;
        loop {
            match self.slots[place] {
                NONE => return place,
                at if ids[at as usize] == id => return place,
                _ => place = (place + 1) & mask,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_exactly_the_given_ids() {
        let ids: Vec<u64> = (1..=1_000).map(|at| u64::MAX / at).collect();
        let table = SpanIndex::new(&ids);
        for (at, id) in ids.iter().enumerate() {
            assert_eq!(table.find(&ids, *id) as usize, at);
        }
        for id in [0, 3, u64::MAX - 1] {
            assert_eq!(table.find(&ids, id), NONE);
        }
        let twice = [5, 5, 6];
        assert_eq!(SpanIndex::new(&twice).find(&twice, 5), 1, "the later counts");
        assert_eq!(SpanIndex::new(&[]).find(&[], 5), NONE);
    }
}
