//! `StoreId`: the identity of a store, whatever its address is.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A random text that a store keeps beside its data. Replicas and backups have the same one, and a store that loses its
/// data loses it too.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoreId(String);

impl StoreId {
    /// Returns the id for a store that has none.
    pub fn random() -> Self {
        Self(format!("{:032x}", rand::random::<u128>()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<String> for StoreId {
    fn from(stored: String) -> Self {
        Self(stored)
    }
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
