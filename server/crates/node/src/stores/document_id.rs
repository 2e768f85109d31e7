//! The id in a JSON file of the data directory whose content cannot be computed again.
//!
//! The owner of a file writes the id with the content. So a file that was created anew has another one.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use cleave_queue_engines::StoreId;
use serde::Deserialize;

use super::registry::Found;
use crate::bindings_file::{PUBLIC_BINDINGS, SERVICE_BINDINGS};
use crate::databases::MIGRATIONS_FILE;
use crate::protos_file::PROTOS_FILE;

pub(super) const FILES: [&str; 4] = [MIGRATIONS_FILE, PROTOS_FILE, PUBLIC_BINDINGS, SERVICE_BINDINGS];
pub(crate) const KEY: &str = "_cleave_store";

#[derive(Deserialize)]
struct Document {
    #[serde(rename = "_cleave_store")]
    id: StoreId,
}

pub(crate) fn read(file: &Path) -> io::Result<Found> {
    let json = match fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Found::NoId),
        read => read?,
    };
    Ok(serde_json::from_slice(&json).map_or(Found::NoId, |Document { id }| Found::Id(id)))
}

/// Describes the loss of one of the [`FILES`], up to the advice to accept it.
pub(super) fn explain_loss(name: &str) -> &'static str {
    if name == MIGRATIONS_FILE {
        "it was deleted or replaced, so a deployment can apply the migrations of a refused version; stop the node and \
         put it back, or check the pending files and"
    } else {
        "it was deleted or replaced, so gRPC fields can get other numbers; stop the node and put it back, or"
    }
}
