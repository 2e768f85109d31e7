//! Rewrites a core module without WIT, so that the adapter to WASI 0.2 is invisible to it. Pure.
//!
//! The adapter keeps its state in the memory that the module exports. Allocators that own the whole memory, such as that
//! of AssemblyScript, overwrite it there. So the rewritten module exports a second memory, and a *bridge* function in the
//! place of each import copies the data between the two. The bridge also passes the exit code, which the adapter reduces
//! to 0 or 1.
//!
//! Wasmtime's own WASI 0.1 would need no adapter, but it would bypass the grants and quotas of `host/filesystem.rs`.

mod code;
mod debug;
mod functions;

use std::collections::BTreeMap;
use std::convert::Infallible;

use anyhow::Context as _;
use wasm_encoder::reencode::{self, Reencode};
use wasm_encoder::{
    CodeSection, DataCountSection, DataSection, ElementSection, EntityType, ExportKind, ExportSection,
    Function, FunctionSection, GlobalSection, ImportSection, MemorySection, MemoryType, Module, NameSection,
    TableSection, TagSection, TypeSection, ValType,
};
use wasmparser::{KnownCustom, Parser, Payload};

use self::code::{ADAPTER_PAGES, Bridge};
pub(super) use self::functions::WASI_MODULE;
use self::functions::{Kind, WasiFunction};
use super::core_module::{CoreModule, INITIALIZE_FUNCTION, Import, MEMORY, START_FUNCTION};
use super::library::NumericFunction;

/// The interface with `exit-with-code`, in the version of the adapter.
pub(super) const EXIT_INTERFACE: &str = "wasi:cli/exit@0.2.12";

/// Returns true if the bridge provides an import.
pub(super) fn provides(import: &Import<'_>) -> bool {
    import.is_function && WasiFunction::find(import.module, import.name).is_some()
}

/// Rewrites a valid module whose imports the bridge [`provides`]. It exports `functions`, and the entry of a program.
pub(super) fn rewrite(
    bytes: &[u8],
    module: &CoreModule<'_>,
    functions: &[NumericFunction],
    is_program: bool,
) -> anyhow::Result<Vec<u8>> {
    let imports = module.imports.iter();
    let wasi = imports.map(|import| WasiFunction::find(import.module, import.name));
    let wasi = wasi.collect::<Option<Vec<_>>>().context("an import is unknown")?;
    let adapter_imports = adapter_imports(&wasi);

    // Each bridge function takes the place of its import. Before them come the adapter's functions and `exit-with-code`.
    let exit = adapter_imports.len() as u32;
    let mut shift = Shift(exit + 1);
    let reserve = shift.0 + module.function_types.len() as u32;
    let mut sections = Sections {
        type_count: module.types.len() as u32,
        ..Sections::default()
    };
    let adapter_memory = memory_count(bytes)?;
    let bridge = Bridge {
        // Without a memory, a module can still call the functions that take no pointers.
        module_memory: module.memory.unwrap_or(adapter_memory),
        adapter_memory,
        adapter_functions: adapter_imports.keys().copied().zip(0..).collect(),
        exit,
        reserve,
    };
    for (function, ty) in wasi.iter().zip(&module.function_types) {
        sections.functions.function(*ty);
        sections.code.function(&bridge.function(*function));
    }
    for payload in Parser::new(0).parse_all(bytes) {
        sections.copy(&mut shift, payload?)?;
    }

    for (name, params) in &adapter_imports {
        let ty = sections.add_type(params, &[ValType::I32]);
        sections
            .imports
            .import(WASI_MODULE, name, EntityType::Function(ty));
    }
    let ty = EntityType::Function(sections.add_type(&[ValType::I32], &[]));
    sections.imports.import(EXIT_INTERFACE, "exit-with-code", ty);

    sections.add_function(&[ValType::I32], &[ValType::I32], &bridge.reserve_function());
    sections.add_memory();
    sections
        .exports
        .export(MEMORY, ExportKind::Memory, adapter_memory);

    // The adapter is not connected yet during the instantiation, so each export initializes the module first.
    let steps = [module.start, module.export(INITIALIZE_FUNCTION)];
    let steps = steps.into_iter().flatten().map(|step| shift.0 + step);
    let initialize = sections.add_function(&[], &[], &bridge.once_function(steps));
    if is_program {
        let main = module.export(START_FUNCTION).map(|main| shift.0 + main);
        let entry = sections.add_function(&[], &[], &entry_function(initialize, main, 0));
        sections.exports.export(START_FUNCTION, ExportKind::Func, entry);
    } else if module.start.is_some() {
        // A component calls this export at its start, so a deployment notices if it traps.
        sections
            .exports
            .export(INITIALIZE_FUNCTION, ExportKind::Func, initialize);
    }
    for function in functions {
        let ty = module
            .function_type(function.index)
            .context("a function has no type")?;
        let entry = entry_function(
            initialize,
            Some(shift.0 + function.index),
            ty.params().len() as u32,
        );
        let entry = sections.add_code(module.function_types[function.index as usize], &entry);
        sections.exports.export(&function.name, ExportKind::Func, entry);
    }

    let exports = &mut sections.exports;
    // `ref.func` may rely on an export. Under its own name, the adapter could mistake it for its allocator.
    for (number, export) in module.exported_functions.iter().enumerate() {
        exports.export(&format!("_{number}"), ExportKind::Func, shift.0 + export.index);
    }

    let mut rewritten = sections.encode();
    debug::append(&mut rewritten, bytes, wasi.len())?;
    Ok(rewritten)
}

/// Returns the adapter's functions that the bridge calls, with their parameters.
fn adapter_imports<'a>(wasi: &[WasiFunction<'a>]) -> BTreeMap<&'a str, Vec<ValType>> {
    let sizes = wasi.iter().filter_map(|function| match function.kind {
        Kind::Strings { sizes } => WasiFunction::find(WASI_MODULE, sizes),
        _ => None,
    });
    let called = wasi.iter().copied().chain(sizes);
    called
        .filter_map(|function| Some((function.name, function.adapter_params()?)))
        .collect()
}

fn memory_count(bytes: &[u8]) -> wasmparser::Result<u32> {
    for payload in Parser::new(0).parse_all(bytes) {
        if let Payload::MemorySection(memories) = payload? {
            return Ok(memories.count());
        }
    }
    Ok(0)
}

/// Returns a function that calls `initialize`, and then passes its parameters to `target`.
fn entry_function(initialize: u32, target: Option<u32>, param_count: u32) -> Function {
    let mut function = Function::new([]);
    let code = &mut function.instructions();
    code.call(initialize);
    for param in 0..param_count {
        code.local_get(param);
    }
    if let Some(target) = target {
        code.call(target);
    }
    // Unlike the end of a function, this allows a result that is not returned.
    code.return_().end();
    function
}

/// Adds a number to each index of a function.
struct Shift(u32);

impl Reencode for Shift {
    type Error = Infallible;

    fn function_index(&mut self, function: u32) -> Result<u32, reencode::Error> {
        // Only the names of functions can have an invalid index here.
        Ok(function.saturating_add(self.0))
    }
}

/// The sections of the rewritten module.
#[derive(Default)]
struct Sections {
    types: TypeSection,
    /// The number of types. The section counts groups of them.
    type_count: u32,
    imports: ImportSection,
    functions: FunctionSection,
    tables: TableSection,
    memories: MemorySection,
    tags: TagSection,
    globals: GlobalSection,
    exports: ExportSection,
    elements: ElementSection,
    code: CodeSection,
    data: DataSection,
    names: NameSection,
}

impl Sections {
    /// Appends a part of the original module. Its DWARF follows later, when the positions in the code are known.
    fn copy(&mut self, shift: &mut Shift, payload: Payload<'_>) -> Result<(), reencode::Error> {
        match payload {
            Payload::TypeSection(section) => shift.parse_type_section(&mut self.types, section),
            Payload::FunctionSection(section) => shift.parse_function_section(&mut self.functions, section),
            Payload::TableSection(section) => shift.parse_table_section(&mut self.tables, section),
            Payload::MemorySection(section) => shift.parse_memory_section(&mut self.memories, section),
            Payload::TagSection(section) => shift.parse_tag_section(&mut self.tags, section),
            Payload::GlobalSection(section) => shift.parse_global_section(&mut self.globals, section),
            Payload::ElementSection(section) => shift.parse_element_section(&mut self.elements, section),
            Payload::CodeSectionEntry(body) => shift.parse_function_body(&mut self.code, body),
            Payload::DataSection(section) => shift.parse_data_section(&mut self.data, section),
            Payload::CustomSection(section) => {
                // Damaged names do not make a module invalid.
                if let KnownCustom::Name(names) = section.as_known() {
                    self.names = shift.custom_name_section(names).unwrap_or_default();
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Adds the type of a function, and returns its index.
    fn add_type(&mut self, params: &[ValType], results: &[ValType]) -> u32 {
        self.types
            .ty()
            .function(params.iter().copied(), results.iter().copied());
        self.type_count += 1;
        self.type_count - 1
    }

    /// Adds a function after all imports, and returns its index.
    fn add_function(&mut self, params: &[ValType], results: &[ValType], function: &Function) -> u32 {
        let ty = self.add_type(params, results);
        self.add_code(ty, function)
    }

    /// Does the same with a type that exists.
    fn add_code(&mut self, ty: u32, function: &Function) -> u32 {
        self.functions.function(ty);
        self.code.function(function);
        self.imports.len() + self.functions.len() - 1
    }

    /// Adds the adapter's memory.
    fn add_memory(&mut self) {
        self.memories.memory(MemoryType {
            minimum: ADAPTER_PAGES,
            maximum: None,
            memory64: false,
            shared: false,
            page_size_log2: None,
        });
    }

    fn encode(self) -> Vec<u8> {
        let data_count = DataCountSection {
            count: self.data.len(),
        };
        let mut module = Module::new();
        module
            .section(&self.types)
            .section(&self.imports)
            .section(&self.functions)
            .section(&self.tables)
            .section(&self.memories)
            .section(&self.tags)
            .section(&self.globals)
            .section(&self.exports)
            .section(&self.elements)
            .section(&data_count)
            .section(&self.code)
            .section(&self.data)
            .section(&self.names);
        module.finish()
    }
}
