//! `Insertion`: an `INSERT` statement for any number of rows. A statement with many rows is faster than one for each row.
//!
//! It is never a plain `INSERT`. For that, SQLite first copies each page that it changes, so that it can undo the statement
//! alone. A writer does not need the copies, because it rolls back its whole transaction.

use std::sync::OnceLock;

/// Numbers of rows for which there is a statement, the largest first. Any number of rows needs few of them.
pub(super) const SIZES: [usize; 4] = [64, 16, 4, 1];

/// A statement that inserts rows of `N` parameters.
#[derive(Debug)]
pub struct Insertion<const N: usize> {
    /// What happens to a row that violates a constraint.
    on_conflict: &'static str,
    /// The table and its columns.
    table: &'static str,
    /// The values of one row, in parentheses.
    row: &'static str,
    /// Complete statements by the position of their size.
    texts: [OnceLock<String>; SIZES.len()],
}

impl<const N: usize> Insertion<N> {
    /// Creates a statement from a table with its columns, and the values of one row. A conflict is an error.
    pub const fn new(table: &'static str, row: &'static str) -> Self {
        Self {
            on_conflict: "FAIL",
            table,
            row,
            texts: [const { OnceLock::new() }; SIZES.len()],
        }
    }

    /// Skips the rows that have a conflict instead.
    #[must_use]
    pub const fn or_ignore(mut self) -> Self {
        self.on_conflict = "IGNORE";
        self
    }

    /// Returns the statement for the number of rows at this position in [`SIZES`].
    pub(super) fn text(&'static self, position: usize) -> &'static str {
        self.texts[position].get_or_init(|| {
            let rows = vec![self.row; SIZES[position]];
            format!(
                "INSERT OR {} INTO {} VALUES {}",
                self.on_conflict,
                self.table,
                rows.join(", ")
            )
        })
    }
}
