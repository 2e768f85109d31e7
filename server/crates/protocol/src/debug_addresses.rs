//! `DebugAddresses`: leads from the instructions of a rewritten module to the addresses that its DWARF has for them.
//!
//! It is a custom section of pairs of `u32` in little endian: a new address and the original one, in ascending order. A pair
//! also holds for the instructions up to the next one. The original address 0 marks code that was added.

/// The name of the section.
pub const SECTION: &str = "cleave:debug-addresses";

/// Writes the section.
#[derive(Debug, Default)]
pub struct DebugAddresses {
    bytes: Vec<u8>,
    /// The distance of the last pair.
    distance: Option<u64>,
}

impl DebugAddresses {
    /// Adds the next instruction.
    pub fn add(&mut self, new: u64, original: u64) {
        let distance = new.wrapping_sub(original);
        if self.distance.replace(distance) != Some(distance) {
            self.bytes.extend(
                [new, original]
                    .into_iter()
                    .flat_map(|address| (address as u32).to_le_bytes()),
            );
        }
    }

    /// Notes that the original code ends at this address.
    pub fn end_at(&mut self, new: u64) {
        self.add(new, 0);
        self.distance = None;
    }

    pub fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// Returns the original address of an instruction, by the content of the section.
pub fn original_address(section: &[u8], new: u64) -> Option<u64> {
    let (pairs, _) = section.as_chunks::<4>().0.as_chunks::<2>();
    let read = |pair: &[[u8; 4]; 2]| pair.map(|bytes| u64::from(u32::from_le_bytes(bytes)));
    let before = pairs.partition_point(|pair| read(pair)[0] <= new);
    let [start, original] = read(pairs.get(before.checked_sub(1)?)?);
    (original > 0).then_some(original + new.checked_sub(start)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_original_instructions_have_an_address() {
        let mut addresses = DebugAddresses::default();
        for (new, original) in [(20, 3), (22, 5), (24, 11)] {
            addresses.add(new, original);
        }
        addresses.end_at(25);

        let section = addresses.into_bytes();
        let found = [19, 20, 22, 24, 25, 90].map(|new| original_address(&section, new));
        assert_eq!(found, [None, Some(3), Some(5), Some(11), None, None]);
    }
}
