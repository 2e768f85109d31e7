//! Rejects a component whose functions have types that are too large when they are written out. Pure.
//!
//! A file names a type once, and can use it twice in the next one. A node keeps the type of each function as a tree, with a
//! copy for each use.

use cleave_call::rejection::Rejection;
use cleave_protocol::limits::format_size;
use wit_parser::{Function, Resolve, Type, TypeDefKind, WorldId, WorldItem};

/// The maximum size of the trees of all imported and exported functions.
const TREES_BYTES_MAX: u64 = 32 << 20;
/// The size of a node of such a tree, without its name.
const NODE_BYTES: u64 = 64;

pub(crate) fn check(resolve: &Resolve, world: WorldId) -> Result<(), Rejection> {
    let sizes = TreeSizes::new(resolve);
    let world = &resolve.worlds[world];
    let items = world.imports.values().chain(world.exports.values());
    let bytes = sum(items.map(|item| match item {
        WorldItem::Interface { id, .. } => {
            let functions = resolve.interfaces[*id].functions.values();
            sum(functions.map(|function| sizes.of_function(function)))
        }
        WorldItem::Function(function) => sizes.of_function(function),
        WorldItem::Type { .. } => 0,
    }));

    if bytes <= TREES_BYTES_MAX {
        return Ok(());
    }
    Err(Rejection::new(
        format!(
            "the types of its functions have more than {} when they are written out",
            format_size(TREES_BYTES_MAX)
        ),
        "give it fewer functions, or smaller types",
    ))
}

/// The size of each type in bytes, by its index.
struct TreeSizes(Vec<u64>);

impl TreeSizes {
    fn new(resolve: &Resolve) -> Self {
        let mut sizes = Self(Vec::new());
        // A type comes after those that it uses.
        for (_, definition) in &resolve.types {
            let bytes = sizes.of_members(&definition.kind);
            sizes.0.push(bytes);
        }
        sizes
    }

    fn of_function(&self, function: &Function) -> u64 {
        let params = function
            .params
            .iter()
            .map(|param| self.of(&param.name, Some(param.ty)));
        sum(params.chain([self.of(&function.name, function.result)]))
    }

    fn of_members(&self, kind: &TypeDefKind) -> u64 {
        match kind {
            TypeDefKind::Record(ty) => sum(ty.fields.iter().map(|it| self.of(&it.name, Some(it.ty)))),
            TypeDefKind::Variant(ty) => sum(ty.cases.iter().map(|it| self.of(&it.name, it.ty))),
            TypeDefKind::Enum(ty) => sum(ty.cases.iter().map(|it| self.of(&it.name, None))),
            TypeDefKind::Flags(ty) => sum(ty.flags.iter().map(|it| self.of(&it.name, None))),
            TypeDefKind::Tuple(ty) => sum(ty.types.iter().map(|it| self.of("", Some(*it)))),
            TypeDefKind::Result(ty) => sum([self.of("", ty.ok), self.of("", ty.err)]),
            TypeDefKind::Map(key, value) => sum([self.of("", Some(*key)), self.of("", Some(*value))]),
            TypeDefKind::Option(ty)
            | TypeDefKind::List(ty)
            | TypeDefKind::FixedLengthList(ty, _)
            | TypeDefKind::Type(ty) => self.of("", Some(*ty)),
            TypeDefKind::Future(ty) | TypeDefKind::Stream(ty) => self.of("", *ty),
            TypeDefKind::Resource | TypeDefKind::Handle(_) | TypeDefKind::Unknown => 0,
        }
    }

    /// Returns the size of a node with everything below it.
    fn of(&self, name: &str, ty: Option<Type>) -> u64 {
        let below = match ty {
            Some(Type::Id(id)) => self.0.get(id.index()).copied().unwrap_or(0),
            _ => 0,
        };
        sum([NODE_BYTES, name.len() as u64, below])
    }
}

fn sum(sizes: impl IntoIterator<Item = u64>) -> u64 {
    sizes.into_iter().fold(0, u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use crate::inspect;

    /// Builds a component that imports a function whose parameter has `2^levels` copies of a long name.
    fn doubling(levels: usize) -> Vec<u8> {
        let name = "a".repeat(10_000);
        let types: String = (0..levels)
            .map(|level| format!("(type $t{} (tuple $t{level} $t{level}))", level + 1))
            .collect();
        let text = format!(
            r#"(component (import "test:big/types" (instance
                (type $e (enum "{name}")) (export "e" (type $t0 (eq $e))) {types}
                (export "f" (func (param "x" $t{levels})))))
                (instance $i) (export "test:big/empty" (instance $i)))"#
        );
        wat::parse_str(text).unwrap()
    }

    #[test]
    fn each_use_of_a_type_counts() {
        assert!(inspect(&doubling(4)).is_ok());
        let rejection = inspect(&doubling(14)).err().unwrap();
        assert!(rejection.reason.contains("written out"), "{rejection}");
    }
}
