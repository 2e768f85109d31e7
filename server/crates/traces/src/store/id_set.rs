//! `IdSet`: the span ids of one trace, used to ignore duplicate spans. Pure.
//!
//! An id needs ten to fifteen bytes, whatever the ids are. Ids can come from untrusted sources, so each set uses its
//! own random hash seed.

/// Initial number of slots.
const SLOTS_MIN: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct IdSet {
    /// Open-addressing table. 0 marks a free slot.
    slots: Vec<u64>,
    len: usize,
    has_zero: bool,
    seed: u64,
}

impl IdSet {
    /// Adds an id. Returns true if it is new.
    pub(crate) fn insert(&mut self, id: u64) -> bool {
        if id == 0 {
            let is_new = !self.has_zero;
            self.has_zero = true;
            return is_new;
        }
        if (self.len + 1) * 5 > self.slots.len() * 4 {
            self.grow();
        }
        let place = self.find(id);
        let slot = &mut self.slots[place];
        if *slot == id {
            return false;
        }
        *slot = id;
        self.len += 1;
        true
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        if id == 0 {
            return self.has_zero;
        }
        !self.slots.is_empty() && self.slots[self.find(id)] == id
    }

    pub(crate) fn len(&self) -> usize {
        self.len + usize::from(self.has_zero)
    }

    /// Returns the slot of the id, or the free slot where it belongs. At least a fifth of the slots is always free.
    fn find(&self, id: u64) -> usize {
        let hash = (id ^ self.seed).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut at = ((u128::from(hash) * self.slots.len() as u128) >> 64) as usize;
        loop {
            let slot = self.slots[at];
            if slot == id || slot == 0 {
                return at;
            }
            at += 1;
            if at == self.slots.len() {
                at = 0;
            }
        }
    }

    fn grow(&mut self) {
        if self.slots.is_empty() {
            self.seed = rand::random();
        }
        let slots = (self.slots.len() + self.slots.len() / 2).max(SLOTS_MIN);
        let ids = std::mem::replace(&mut self.slots, vec![0; slots]);
        for id in ids.into_iter().filter(|id| *id != 0) {
            let place = self.find(id);
            self.slots[place] = id;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_hash_set(ids in prop::collection::vec(prop_oneof![0u64..50, any::<u64>()], 0..400)) {
            let mut ours = IdSet::default();
            let mut expected = HashSet::new();
            for id in ids {
                prop_assert_eq!(ours.contains(id), expected.contains(&id));
                prop_assert_eq!(ours.insert(id), expected.insert(id));
                prop_assert!(ours.contains(id));
                prop_assert_eq!(ours.len(), expected.len());
            }
        }
    }

    #[test]
    fn id_takes_at_most_fifteen_bytes() {
        let mut ids = IdSet::default();
        for id in 1..=100_000u64 {
            // Regularly spaced ids, which our own generator never creates.
            assert!(ids.insert(id << 32));
            assert!(id < 100 || ids.slots.len() * 8 <= 15 * id as usize);
        }
    }
}
