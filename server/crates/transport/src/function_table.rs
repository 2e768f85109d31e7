//! Tables that map function ids on the wire to functions, for this node's exports and for those of a peer. Pure.
//!
//! Ids are assigned by the exporting node and are the same on all its connections. An id always stands for the same
//! handler, function and type. Calls to a removed function fail with `NotFound`. If the function returns, it gets its
//! old id, so that redeploying does not grow the table.

use std::collections::HashSet;
use std::sync::Arc;

use cleave_protocol::frame::{ExportEntry, TABLE_ENTRIES_MAX};
use cleave_protocol::{FunctionPath, HandlerName, TypeHash};
use rustc_hash::FxHashMap;

/// A function that this node exports, or has exported.
#[derive(Debug, Clone)]
pub(super) struct LocalExport {
    pub(super) exported: ExportEntry,
    /// The function's path, shared with every call to it.
    pub(super) function: Arc<FunctionPath>,
    /// False if the function was removed.
    pub(super) is_served: bool,
}

/// Every function that this node has exported since its start, indexed by id.
#[derive(Debug, Clone, Default)]
pub(super) struct Exports {
    entries: Vec<LocalExport>,
}

/// Error: too many different functions were exported since the process started.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TableFull;

impl Exports {
    pub(super) fn get(&self, id: u32) -> Option<&LocalExport> {
        self.entries.get(id as usize)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the entries from id `first` on, in the form that is sent to peers.
    pub(super) fn entries_since(&self, first: usize) -> Vec<ExportEntry> {
        self.entries
            .iter()
            .skip(first)
            .map(|entry| entry.exported.clone())
            .collect()
    }

    /// Returns a table in which exactly these functions are served.
    pub(super) fn with_served(&self, exported: Vec<ExportEntry>) -> Result<Self, TableFull> {
        let mut wanted: HashSet<ExportEntry> = exported.iter().cloned().collect();
        let mut entries = self.entries.clone();
        for entry in &mut entries {
            entry.is_served = wanted.remove(&entry.exported);
        }
        // Keeps the caller's order, so that ids are reproducible.
        for exported in exported {
            if wanted.remove(&exported) {
                entries.push(LocalExport {
                    function: Arc::new(exported.function.clone()),
                    exported,
                    is_served: true,
                });
            }
        }
        if entries.len() > TABLE_ENTRIES_MAX {
            return Err(TableFull);
        }
        Ok(Self { entries })
    }
}

/// Functions that a peer exports.
#[derive(Debug, Clone, Default)]
pub(super) struct Imports {
    count: usize,
    handlers: FxHashMap<HandlerName, FxHashMap<FunctionPath, Types>>,
}

/// Reason for which a function has no id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LookupError {
    /// The peer never exported it.
    UnknownFunction,
    /// The peer exports it only with other types.
    TypeMismatch,
}

impl Imports {
    /// Returns the number of entries, which is the id of the next one.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn extend(&mut self, entries: Vec<ExportEntry>) {
        for entry in entries {
            let id = self.count as u32;
            self.count += 1;
            self.handlers
                .entry(entry.handler)
                .or_default()
                .entry(entry.function)
                .or_default()
                .push((entry.type_hash, id));
        }
    }

    /// Returns the id of a function with this type. `None` selects the function's latest type. Finds a compatible version
    /// of the interface if the peer does not export exactly this one, as a call within a process does.
    pub(super) fn find(
        &self,
        handler: &HandlerName,
        function: &FunctionPath,
        type_hash: Option<TypeHash>,
    ) -> Result<u32, LookupError> {
        let functions = self.handlers.get(handler).ok_or(LookupError::UnknownFunction)?;
        match functions.get(function) {
            Some(types) => find_latest(types, type_hash),
            None => find_latest(compatible_types(functions, function), type_hash),
        }
    }

    pub(super) fn has_handler(&self, handler: &HandlerName) -> bool {
        self.handlers.contains_key(handler)
    }
}

/// Types of a function, each with its id. Ids grow.
type Types = Vec<(TypeHash, u32)>;

/// Returns the types that the function has in other versions of its interface with the same semver range.
fn compatible_types<'a>(
    functions: &'a FxHashMap<FunctionPath, Types>,
    wanted: &'a FunctionPath,
) -> impl Iterator<Item = &'a (TypeHash, u32)> {
    let others = functions.iter().filter(move |(path, _)| {
        path.function == wanted.function && path.interface.is_compatible_with(&wanted.interface)
    });
    others.flat_map(|(_, types)| types)
}

/// Returns the latest id with this type, or with any type.
fn find_latest<'a>(
    types: impl IntoIterator<Item = &'a (TypeHash, u32)>,
    wanted: Option<TypeHash>,
) -> Result<u32, LookupError> {
    let mut types = types.into_iter().peekable();
    if types.peek().is_none() {
        return Err(LookupError::UnknownFunction);
    }
    types
        .filter(|(found, _)| wanted.is_none_or(|wanted| wanted == *found))
        .map(|(_, id)| *id)
        .max()
        .ok_or(LookupError::TypeMismatch)
}

#[cfg(test)]
mod tests {
    use cleave_protocol::InterfaceName;

    use super::*;

    fn exported(handler: &str, function: &str, hash: u8) -> ExportEntry {
        ExportEntry {
            handler: HandlerName::parse(handler).unwrap(),
            function: FunctionPath::new(InterfaceName::parse("a:b/c").unwrap(), function),
            type_hash: TypeHash([hash; 16]),
        }
    }

    fn served(exports: &Exports) -> Vec<bool> {
        (0..exports.len() as u32)
            .map(|id| exports.get(id).unwrap().is_served)
            .collect()
    }

    #[test]
    fn function_ids_are_never_reused() {
        let add = exported("cart", "add", 1);
        let get = exported("cart", "get", 1);
        let other = exported("cart", "add", 2);
        let table = Exports::default()
            .with_served(vec![add.clone(), get.clone()])
            .unwrap()
            .with_served(vec![other.clone(), get.clone()])
            .unwrap();
        assert_eq!(served(&table), [false, true, true]);
        let table = table.with_served(vec![add.clone(), add]).unwrap();
        assert_eq!(served(&table), [true, false, false]);
        assert_eq!(table.entries_since(1), [get, other]);
        assert!(table.get(3).is_none());
    }

    #[test]
    fn rejects_functions_beyond_table_size() {
        let many = (0..=TABLE_ENTRIES_MAX).map(|n| exported("cart", &format!("f{n}"), 1));
        assert_eq!(
            Exports::default().with_served(many.collect()).unwrap_err(),
            TableFull
        );
    }

    #[test]
    fn finds_function_by_type_or_latest() {
        let mut imports = Imports::default();
        imports.extend(vec![exported("cart", "add", 1)]);
        imports.extend(vec![exported("cart", "add", 2), exported("ad", "add", 3)]);
        let find = |handler: &str, function: &str, hash: Option<u8>| {
            let wanted = exported(handler, function, 0);
            imports.find(
                &wanted.handler,
                &wanted.function,
                hash.map(|hash| TypeHash([hash; 16])),
            )
        };
        assert_eq!(find("cart", "add", Some(1)), Ok(0));
        assert_eq!(find("cart", "add", None), Ok(1));
        assert_eq!(find("ad", "add", None), Ok(2));
        assert_eq!(find("cart", "add", Some(3)), Err(LookupError::TypeMismatch));
        assert_eq!(find("cart", "get", None), Err(LookupError::UnknownFunction));
        assert_eq!(find("email", "add", None), Err(LookupError::UnknownFunction));
        assert_eq!(imports.len(), 3);
    }

    #[test]
    fn finds_a_compatible_version_of_the_interface() {
        let path = |interface: &str| FunctionPath::new(InterfaceName::parse(interface).unwrap(), "run");
        let entry = |interface: &str, hash| ExportEntry {
            function: path(interface),
            ..exported("reader", "run", hash)
        };
        let mut imports = Imports::default();
        imports.extend(vec![
            entry("wasi:cli/run@0.2.6", 1),
            entry("wasi:cli/run@0.2.8", 2),
        ]);
        let find = |interface: &str, hash: Option<u8>| {
            let hash = hash.map(|hash| TypeHash([hash; 16]));
            imports.find(&HandlerName::parse("reader").unwrap(), &path(interface), hash)
        };
        assert_eq!(find("wasi:cli/run@0.2.0", None), Ok(1));
        assert_eq!(find("wasi:cli/run@0.2.0", Some(1)), Ok(0));
        assert_eq!(
            find("wasi:cli/run@0.2.0", Some(3)),
            Err(LookupError::TypeMismatch)
        );
        assert_eq!(
            find("wasi:cli/run@0.3.0", None),
            Err(LookupError::UnknownFunction)
        );
    }
}
