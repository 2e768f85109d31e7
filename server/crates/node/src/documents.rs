//! The list of the small files in a home node's data directory. Each is declared beside the code that uses it.

use std::io::ErrorKind;
use std::path::Path;

use cleave_common::atomic_file;
use cleave_common::document::AnyDocument;

use crate::bindings_file::{PUBLIC_BINDINGS, SERVICE_BINDINGS};
use crate::stores::registry::{SHARED_STORES, STORES};
use crate::{databases, demo, dev, former_names, handler_files, handlers, home, origin, protos_file};

const OF_NODE: [&dyn AnyDocument; 14] = [
    &databases::MIGRATIONS,
    &demo::CHECKSUMS,
    &dev::PROJECT_HANDLERS,
    &former_names::FORMER_NAMES,
    &handler_files::HANDLER_FILES,
    &handlers::PROVIDERS,
    &home::LINKED_PARTS,
    &home::ROOT_HANDLER,
    &origin::ORIGIN,
    &protos_file::PROTOS,
    &PUBLIC_BINDINGS,
    &SERVICE_BINDINGS,
    &SHARED_STORES,
    &STORES,
];

/// Returns all documents.
pub fn all() -> impl Iterator<Item = &'static dyn AnyDocument> {
    OF_NODE.into_iter().chain(cleave_broker::queue::DOCUMENTS)
}

/// Removes the temporary files of a node that was killed while it wrote a document. Needs the lock of the directory.
pub(crate) fn remove_leftovers(data: &Path) {
    for document in all() {
        let path = data.join(document.declaration().name);
        // A new data directory lacks the folders of some documents.
        if let Err(error) = atomic_file::remove_leftovers(&path)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(%error, "the temporary files of `{}` cannot be removed", path.display());
        }
    }
}
