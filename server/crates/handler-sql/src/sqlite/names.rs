//! `SchemaNames`: the columns of a database that its statements have used.
//!
//! SQLite takes a word in double quotes for a text unless a column has that name. Only with these names can a span keep
//! the columns of a statement and still have none of its values.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::RwLock;
use rusqlite::hooks::AuthAction;

/// Maximum number of names. Spans have a placeholder for further ones.
const NAMES_MAX: usize = 10_000;
/// Maximum length of a name.
const NAME_BYTES_MAX: usize = 128;

/// Names in lower case. Its clones share them, and none is ever removed.
#[derive(Clone, Default)]
pub struct SchemaNames(Arc<RwLock<HashSet<String>>>);

impl SchemaNames {
    pub fn contains(&self, name: &str) -> bool {
        self.0.read().contains(name)
    }

    pub fn count(&self) -> usize {
        self.0.read().len()
    }

    /// Notes the column that SQLite has found while it prepares a statement.
    pub(super) fn note(&self, action: &AuthAction<'_>) {
        let (AuthAction::Read { column_name, .. } | AuthAction::Update { column_name, .. }) = action else {
            return;
        };

        let mut names = self.0.write();
        if names.len() < NAMES_MAX && column_name.len() <= NAME_BYTES_MAX {
            names.insert(column_name.to_ascii_lowercase());
        }
    }
}
