//! Converts `numeric` between text and its binary form, with all its digits. Pure.
//!
//! The binary form has groups of four decimal digits. Its weight is the power of 10,000 of the first group, and its
//! scale is the number of digits after the point.

use std::fmt::Write as _;

use super::decode::take;

const GROUP_DIGITS: usize = 4;
const POSITIVE: u16 = 0x0000;
const NEGATIVE: u16 = 0x4000;
/// Values without digits, with their signs.
const SPECIAL: [(&str, u16); 3] = [("NaN", 0xC000), ("Infinity", 0xD000), ("-Infinity", 0xF000)];

/// Encodes a number such as `-12.50`.
pub(super) fn encode(text: &str) -> Option<Vec<u8>> {
    if let Some((_, sign)) = SPECIAL.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)) {
        return Some([0, 0, *sign, 0].map(u16::to_be_bytes).concat());
    }
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (NEGATIVE, digits),
        None => (POSITIVE, text.strip_prefix('+').unwrap_or(text)),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let zeros = |digits: &str| "0".repeat(digits.len().next_multiple_of(GROUP_DIGITS) - digits.len());
    let padded = format!("{}{whole}{fraction}{}", zeros(whole), zeros(fraction));
    if padded.is_empty() || !padded.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let weight = i16::try_from(whole.len().div_ceil(GROUP_DIGITS)).ok()? - 1;
    let count = u16::try_from(padded.len() / GROUP_DIGITS).ok()?;
    let head = [
        count,
        weight.cast_unsigned(),
        sign,
        fraction.len().try_into().ok()?,
    ];
    let group = |digits: &[u8]| {
        digits
            .iter()
            .fold(0, |sum, digit| sum * 10 + u16::from(digit - b'0'))
    };
    let words = head
        .into_iter()
        .chain(padded.as_bytes().chunks(GROUP_DIGITS).map(group));
    Some(words.flat_map(u16::to_be_bytes).collect())
}

pub(super) fn decode(rest: &mut &[u8]) -> Option<String> {
    let mut word = || take(rest).map(u16::from_be_bytes);
    let count = word()?;
    let weight = word()?.cast_signed();
    let sign = word()?;
    let scale = usize::from(word()?);
    if let Some((name, _)) = SPECIAL.iter().find(|(_, special)| *special == sign) {
        return Some((*name).to_owned());
    }
    let groups: Vec<u16> = (0..count).map(|_| word()).collect::<Option<_>>()?;
    let group = |power: i32| {
        let at = usize::try_from(i32::from(weight) - power).ok();
        at.and_then(|at| groups.get(at)).copied().unwrap_or(0)
    };
    let highest = i32::from(weight).max(0);
    let mut text = format!("{}{}", if sign == NEGATIVE { "-" } else { "" }, group(highest));
    for power in (0..highest).rev() {
        let _ = write!(text, "{:04}", group(power));
    }
    if scale > 0 {
        text.push('.');
        let end = text.len() + scale;
        for power in 1..=scale.div_ceil(GROUP_DIGITS) as i32 {
            let _ = write!(text, "{:04}", group(-power));
        }
        text.truncate(end);
    }
    Some(text)
}
