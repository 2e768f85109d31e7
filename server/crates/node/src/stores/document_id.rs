//! The id in a document whose content cannot be computed again.
//!
//! The owner of a file writes the id with the content. So a file that was created anew has another one.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use cleave_common::document::{Damage, Format};
use cleave_queue_engines::StoreId;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Map, Value};

use super::registry::Found;

const KEY: &str = "_cleave_store";

/// A JSON object with the id as one more key.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Identified<T> {
    /// The files of earlier releases have none.
    pub(crate) id: Option<StoreId>,
    pub(crate) content: T,
}

impl<T> Identified<T> {
    /// Returns the value with an id. It keeps the one that it has.
    pub(crate) fn with_id(mut self) -> Self {
        self.id.get_or_insert_with(StoreId::random);
        self
    }
}

impl<T: DeserializeOwned> Identified<T> {
    fn decode(bytes: &[u8]) -> Result<Self, Damage> {
        let mut object: Map<String, Value> = serde_json::from_slice(bytes)?;
        Ok(Self {
            id: serde_json::from_value(object.remove(KEY).unwrap_or_default())?,
            content: serde_json::from_value(object.into())?,
        })
    }
}

impl<T: Serialize + DeserializeOwned> Identified<T> {
    pub(crate) const FORMAT: Format<Self> = Format {
        decode: Self::decode,
        encode: Self::encode,
    };

    fn encode(&self) -> Vec<u8> {
        let mut object = serde_json::to_value(&self.content).expect("the keys of all maps are texts");
        if let Some(id) = &self.id {
            object[KEY] = id.as_str().into();
        }
        format!("{object:#}").into_bytes()
    }
}

pub(crate) fn read(file: &Path) -> io::Result<Found> {
    let json = match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Found::NoId),
        read => read?,
    };
    let document = Identified::<IgnoredAny>::decode(&json).ok();
    Ok(document
        .and_then(|document| document.id)
        .map_or(Found::NoId, Found::Id))
}
