//! The list of the small files in a home node's data directory. Each is declared beside the code that uses it.

use cleave_common::document::AnyDocument;

use crate::bindings_file::{PUBLIC_BINDINGS, SERVICE_BINDINGS};
use crate::stores::registry::{SHARED_STORES, STORES};
use crate::{databases, demo, dev, former_names, handler_files, handlers, home, origin, protos_file};

const OF_NODE: [&dyn AnyDocument; 16] = [
    &databases::MIGRATIONS,
    &demo::CHECKSUMS,
    &dev::PROJECT_HANDLERS,
    &former_names::FORMER_NAMES,
    &handler_files::HANDLER_FILES,
    &handlers::PROVIDERS,
    &home::GIVEN_FILES,
    &home::LEASED_LABS,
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
