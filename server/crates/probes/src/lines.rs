//! `Lines`: converts offsets in bytes to lines and columns, as JavaScript counts them.

/// Both numbers begin with 0. Columns are units of UTF-16.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub line: u32,
    pub column: u32,
}

/// An offset from which on each byte is one column, until the next anchor.
#[derive(Debug, Clone, Copy, Default)]
struct Anchor {
    offset: u32,
    position: Position,
}

/// A lookup takes logarithmic time, also in a minified file of one line.
pub(crate) struct Lines(Vec<Anchor>);

impl Lines {
    pub(crate) fn new(text: &str) -> Self {
        let mut anchors = vec![Anchor::default()];
        let mut position = Position::default();
        for (start, char) in text.char_indices() {
            let end = start + char.len_utf8();
            let is_break = matches!(char, '\n' | '\u{2028}' | '\u{2029}')
                || (char == '\r' && !text[end..].starts_with('\n'));
            if is_break {
                position.line += 1;
                position.column = 0;
            } else {
                position.column += char.len_utf16() as u32;
            }

            if is_break || !char.is_ascii() {
                anchors.push(Anchor {
                    offset: end as u32,
                    position,
                });
            }
        }
        Self(anchors)
    }

    pub(crate) fn position(&self, offset: u32) -> Position {
        let anchor = self.0[self.0.partition_point(|anchor| anchor.offset <= offset) - 1];
        Position {
            column: anchor.position.column + offset - anchor.offset,
            ..anchor.position
        }
    }
}
