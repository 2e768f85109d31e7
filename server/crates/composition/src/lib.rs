//! Takes a composed component apart, as `wac` and `wasm-tools compose` write them. Pure.
//!
//! A *member* is an instance of a nested component with code. A *part* is what becomes one handler: a member, or several
//! that cannot be separated. `graph` reads the members and their wiring, `grouping` chooses the parts, and `encode`
//! writes each part as a component. A *stub* is a member that can only trap. Toolchains plug one into an import that their
//! runtime does not need, so it counts as a piece of its importer.
//!
//! Invariants:
//! - The first part has exactly the exports of the file. No other part is called from outside.
//! - A part imports only what the file imports, and what other parts export.
//! - Files are foreign input. The work is bounded by their size and by the limits below.
//!
//! Not here: the names, grants and routes of the handlers (`cleave-node`).

mod contract;
mod encode;
mod graph;
mod grouping;
mod sections;
mod stub;

pub use encode::{Part, Wire, plug};
pub use sections::{append_section, request_parts, without_request};

use graph::Graph;
use grouping::Grouping;

/// The maximum number of members. A machine runs no more child processes.
pub const MEMBERS_MAX: usize = 64;
/// The maximum number of compositions within each other.
pub const DEPTH_MAX: usize = 16;

/// The reason why a composed file stays whole.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("it has more than {MEMBERS_MAX} components")]
    TooManyMembers,
    #[error("it has more than {DEPTH_MAX} compositions within each other")]
    TooDeep,
    #[error("its wiring has more than {} items", sections::ITEMS_MAX)]
    TooManyItems,
    /// The file is damaged, or a member is not valid by itself.
    #[error("a component in it cannot be read: {0}")]
    Unreadable(String),
    /// Handlers cannot do what the file does.
    #[error("{0}")]
    Inseparable(String),
}

impl Error {
    /// Returns true if the file is beyond a limit.
    pub fn is_limit(&self) -> bool {
        matches!(self, Self::TooManyMembers | Self::TooDeep | Self::TooManyItems)
    }
}

impl From<wasmparser::BinaryReaderError> for Error {
    fn from(error: wasmparser::BinaryReaderError) -> Self {
        Self::Unreadable(error.message().to_owned())
    }
}

/// A composed file with its parts.
pub struct Composed<'f> {
    graph: Graph<'f>,
    grouping: Grouping,
}

impl<'f> Composed<'f> {
    /// Returns `None` for a file that is not composed. `is_reserved` is true for the interfaces that one handler cannot
    /// provide to another.
    pub fn read(file: &'f [u8], is_reserved: impl Fn(&str) -> bool) -> Result<Option<Self>, Error> {
        let Some(graph) = Graph::read(file)? else {
            return Ok(None);
        };
        let grouping = Grouping::new(&graph, &is_reserved);
        Ok(Some(Self { graph, grouping }))
    }

    pub fn part_count(&self) -> usize {
        self.grouping.parts.len()
    }

    /// Says why some members share a part.
    pub fn reasons(&self) -> &[String] {
        &self.grouping.reasons
    }

    /// Returns the names of what the members import from outside of the file.
    pub fn imports(&self) -> impl Iterator<Item = &'f str> {
        let imports = self.graph.imports.iter();
        imports
            .filter(|import| import.source.is_none())
            .map(|import| import.port.name)
    }

    /// Returns the parts. The first one has the exports of the file.
    pub fn take_apart(&self) -> Result<Vec<Part>, Error> {
        let parts = 0..self.part_count();
        parts
            .map(|part| encode::part(&self.graph, &self.grouping, part))
            .collect()
    }
}

/// Takes any bytes apart. Panics unless each wire leads to another part than its own and the first.
pub fn check_input(bytes: &[u8]) {
    let Ok(Some(composed)) = Composed::read(bytes, |name| name.starts_with("wasi:")) else {
        return;
    };
    let parts = composed.take_apart().unwrap_or_default();
    for (index, part) in parts.iter().enumerate() {
        let mut providers = part.wires.iter().map(|wire| wire.provider);
        assert!(providers.all(|provider| provider != index && (1..parts.len()).contains(&provider)));
    }
}

#[cfg(test)]
mod tests;
