//! Checks the nesting and the number of fields in foreign bytes before prost decodes them. In this workspace, prost has no
//! recursion limit.

use prost::encoding::{WireType, decode_key, decode_varint};

/// Bytes that each field counts in addition. One of two bytes can take hundreds in memory.
const FIELD_BYTES: usize = 32;
const DEPTH_MAX: usize = 64;

/// Treats every field with a length as a message, up to its first malformed byte. A decoder stops there too.
pub(crate) fn is_within_limits(mut bytes: &[u8], mut depth: usize, budget: &mut usize) -> bool {
    let outer_depth = depth;
    while let Ok((_, wire_type)) = decode_key(&mut bytes) {
        if depth > DEPTH_MAX || *budget < FIELD_BYTES {
            return false;
        }
        *budget -= FIELD_BYTES;
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut bytes).map(|_| 0),
            WireType::SixtyFourBit => Ok(8),
            WireType::ThirtyTwoBit => Ok(4),
            WireType::LengthDelimited => decode_varint(&mut bytes),
            WireType::StartGroup => {
                depth += 1;
                continue;
            }
            WireType::EndGroup if depth == outer_depth => break,
            WireType::EndGroup => {
                depth -= 1;
                continue;
            }
        };
        let parts = length
            .ok()
            .and_then(|length| bytes.split_at_checked(length as usize));
        let Some((content, rest)) = parts else { break };
        if wire_type == WireType::LengthDelimited && !is_within_limits(content, depth + 1, budget) {
            return false;
        }
        bytes = rest;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    const BUDGET: usize = 16 << 20;

    #[test]
    fn deep_and_numerous_fields_are_found_before_decoding() {
        let check = |bytes: &[u8]| is_within_limits(bytes, 0, &mut { BUDGET });
        let nested = |levels| {
            (0..levels).fold(Vec::new(), |inner: Vec<u8>, _| {
                let mut outer = Vec::new();
                prost::encoding::bytes::encode(3, &inner, &mut outer);
                outer
            })
        };
        assert!(check(tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET));
        assert!(check(&nested(DEPTH_MAX)));
        assert!(!check(&nested(DEPTH_MAX + 2)));
        assert!(!check(&[0x0b; DEPTH_MAX + 2]), "groups count as levels");
        assert!(!check(&[0x0a, 0].repeat(BUDGET / FIELD_BYTES + 1)));
    }
}
