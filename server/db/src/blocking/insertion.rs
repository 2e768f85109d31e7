//! `Insertion`: an `INSERT` statement for any number of rows. A statement with many rows is faster than one for each row.
//!
//! Write `INSERT OR FAIL` or `INSERT OR IGNORE`. For a plain `INSERT` of several rows, SQLite first copies each page that
//! it changes, so that it can undo the statement alone. A writer never needs that: it rolls back its whole transaction.

use std::sync::OnceLock;

/// Numbers of rows for which there is a statement, the largest first. Any number of rows needs few of them.
pub(super) const SIZES: [usize; 4] = [64, 16, 4, 1];

/// A statement that inserts rows of `N` parameters.
#[derive(Debug)]
pub struct Insertion<const N: usize> {
    /// The statement before the keyword `VALUES`.
    head: &'static str,
    /// The values of one row, in parentheses.
    row: &'static str,
    /// Complete statements by the position of their size.
    texts: [OnceLock<String>; SIZES.len()],
}

impl<const N: usize> Insertion<N> {
    /// Creates a statement from the part before the keyword `VALUES` and the values of one row.
    pub const fn new(head: &'static str, row: &'static str) -> Self {
        Self {
            head,
            row,
            texts: [const { OnceLock::new() }; SIZES.len()],
        }
    }

    /// Returns the statement for the number of rows at this position in [`SIZES`].
    pub(super) fn text(&'static self, position: usize) -> &'static str {
        self.texts[position].get_or_init(|| {
            let rows = vec![self.row; SIZES[position]];
            format!("{} VALUES {}", self.head, rows.join(", "))
        })
    }
}
