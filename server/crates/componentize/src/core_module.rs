//! `CoreModule`: what a core module imports and exports, as far as its conversion to a component depends on it.

use wasmparser::{CompositeInnerType, ExternalKind, FuncType, Parser, Payload, TypeRef};

/// The function that runs a program.
pub(super) const START_FUNCTION: &str = "_start";
/// The function that prepares a library for its first call.
pub(super) const INITIALIZE_FUNCTION: &str = "_initialize";
/// The memory to which the pointers of WASI refer.
pub(super) const MEMORY: &str = "memory";

#[derive(Debug, Default)]
pub(super) struct CoreModule<'a> {
    /// True if its custom sections contain its WIT.
    pub(super) has_wit: bool,
    pub(super) imports: Vec<Import<'a>>,
    pub(super) exported_functions: Vec<ExportedFunction<'a>>,
    /// The index of the exported [`MEMORY`].
    pub(super) memory: Option<u32>,
    /// The function that runs during the instantiation.
    pub(super) start: Option<u32>,
    /// All types. `None` stands for a type of the garbage collector.
    pub(super) types: Vec<Option<FuncType>>,
    /// The index of the type of each function, beginning with the imported ones.
    pub(super) function_types: Vec<u32>,
}

#[derive(Debug)]
pub(super) struct Import<'a> {
    pub(super) module: &'a str,
    pub(super) name: &'a str,
    pub(super) is_function: bool,
}

#[derive(Debug)]
pub(super) struct ExportedFunction<'a> {
    pub(super) name: &'a str,
    pub(super) index: u32,
}

impl<'a> CoreModule<'a> {
    /// Reads the sections of a module, without the code of its functions.
    pub(super) fn read(bytes: &'a [u8]) -> wasmparser::Result<Self> {
        let mut module = Self::default();
        for payload in Parser::new(0).parse_all(bytes) {
            module.add_section(payload?)?;
        }
        Ok(module)
    }

    fn add_section(&mut self, section: Payload<'a>) -> wasmparser::Result<()> {
        match section {
            Payload::CustomSection(section) => self.has_wit |= section.name().starts_with("component-type"),
            Payload::TypeSection(groups) => {
                for group in groups {
                    let types = group?.into_types().map(|ty| match ty.composite_type.inner {
                        CompositeInnerType::Func(function) => Some(function),
                        _ => None,
                    });
                    self.types.extend(types);
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import?;
                    if let TypeRef::Func(ty) = import.ty {
                        self.function_types.push(ty);
                    }
                    self.imports.push(Import {
                        module: import.module,
                        name: import.name,
                        is_function: matches!(import.ty, TypeRef::Func(_)),
                    });
                }
            }
            Payload::FunctionSection(types) => {
                for ty in types {
                    self.function_types.push(ty?);
                }
            }
            Payload::ExportSection(exports) => {
                for export in exports {
                    let wasmparser::Export { name, kind, index } = export?;
                    match kind {
                        ExternalKind::Func => self.exported_functions.push(ExportedFunction { name, index }),
                        ExternalKind::Memory if name == MEMORY => self.memory = Some(index),
                        _ => {}
                    }
                }
            }
            Payload::StartSection { func, .. } => self.start = Some(func),
            _ => {}
        }
        Ok(())
    }

    /// Returns the index of an exported function.
    pub(super) fn export(&self, name: &str) -> Option<u32> {
        let mut exports = self.exported_functions.iter();
        exports
            .find(|export| export.name == name)
            .map(|export| export.index)
    }

    pub(super) fn function_type(&self, function: u32) -> Option<&FuncType> {
        let ty = *self.function_types.get(function as usize)?;
        self.types.get(ty as usize)?.as_ref()
    }
}
