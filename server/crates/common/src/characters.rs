//! Characters that must not reach a terminal or a report unchanged.

/// Returns true for the control characters of C0 and C1, bidirectional controls (Unicode's `Bidi_Control`) and Unicode's
/// line separators. They can move a cursor, change colours or reverse the order of other characters.
pub fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}
