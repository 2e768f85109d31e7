//! The code of the bridge: for each function of WASI 0.1, one that copies its data to the adapter's memory and back.
//!
//! A pointer outside of the module's memory traps, as it does in Wasmtime.

use std::collections::BTreeMap;

use wasm_encoder::{BlockType, Function, InstructionSink, MemArg, ValType};

use super::functions::{Kind, List, OldLayout, Param, SUBSCRIPTION_BYTES, WasiFunction};

/// The initial size of the adapter's memory, in pages: one for variables, and one for [`CHUNK`].
pub(super) const ADAPTER_PAGES: u64 = 2;
const PAGE_BITS: i32 = 16;

/// The address and the size of the area for copies of parameters are at these addresses of the adapter's memory.
const AREA: i32 = 8;
const AREA_BYTES: i32 = 12;
/// The address of one `iovec`, and those of two results.
const IOVEC: i32 = 16;
const COUNT: i32 = 24;
const SIZE: i32 = 28;
/// The address of a flag that is set when the module is initialized.
const IS_INITIALIZED: i32 = 32;
/// The address and the size of the buffer for reading and writing. So a large transfer needs no more memory.
const CHUNK: i32 = 1 << PAGE_BITS;
const CHUNK_BYTES: i32 = 1 << PAGE_BITS;

/// The alignment of each copy in bytes, which suits all types.
const ALIGNMENT: i32 = 8;
/// What a `subscription` has more in `wasi_unstable`, and a `filestat` less, in bytes.
const OLD_DIFFERENCE_BYTES: i32 = 8;
/// The highest exit code that `wasi:cli/exit` passes.
const EXIT_CODE_MAX: i32 = 255;

/// The indices in the rewritten module that the code refers to.
pub(super) struct Bridge<'a> {
    pub(super) module_memory: u32,
    pub(super) adapter_memory: u32,
    /// The adapter's functions, by name.
    pub(super) adapter_functions: BTreeMap<&'a str, u32>,
    /// `exit-with-code` of `wasi:cli/exit`.
    pub(super) exit: u32,
    /// The function of [`Self::reserve_function`].
    pub(super) reserve: u32,
}

/// A parameter that points to memory.
struct Pointer {
    /// The index of the parameter, and those of the local variables with the address of its copy and with its size.
    original: u32,
    copy: u32,
    bytes: u32,
    param: Param,
}

impl Bridge<'_> {
    /// Returns the function that stands for an import.
    pub(super) fn function(&self, wasi: WasiFunction<'_>) -> Function {
        let mut function = match wasi.kind {
            Kind::Plain(params) => self.plain(wasi, params),
            Kind::Transfer { is_write, has_offset } => self.transfer(wasi.name, is_write, has_offset),
            Kind::Strings { sizes } => self.strings(wasi.name, sizes),
            Kind::Exit => {
                let mut function = Function::new([]);
                let code = &mut function.instructions();
                code.local_get(0);
                at_most(code, 0, EXIT_CODE_MAX);
                code.call(self.exit).unreachable();
                function
            }
            Kind::Unavailable(error) => {
                let mut function = Function::new([]);
                function.instructions().i32_const(error);
                function
            }
        };
        function.instructions().end();
        function
    }

    /// Returns a function that takes a size, and returns the address of an area of that size in the adapter's memory.
    pub(super) fn reserve_function(&self) -> Function {
        let bytes = 0;
        let pages = 1;
        let first_page = 2;
        let adapter = word(self.adapter_memory, 0);
        let mut function = Function::new([(2, ValType::I32)]);
        let code = &mut function.instructions();

        // The adapter takes pages too, so the area cannot be extended. It doubles, so that little is left behind.
        code.local_get(bytes).i32_const(AREA_BYTES).i32_load(adapter);
        code.i32_gt_u().if_(BlockType::Empty);
        code.local_get(bytes).i32_const(PAGE_BITS - 1).i32_shr_u();
        code.i32_const(1).i32_add().local_tee(pages);
        code.memory_grow(self.adapter_memory).local_tee(first_page);
        code.i32_const(-1)
            .i32_eq()
            .if_(BlockType::Empty)
            .unreachable()
            .end();
        for (variable, value) in [(AREA, first_page), (AREA_BYTES, pages)] {
            code.i32_const(variable).local_get(value);
            code.i32_const(PAGE_BITS).i32_shl().i32_store(adapter);
        }
        code.end();

        code.i32_const(AREA).i32_load(adapter).end();
        function
    }

    /// Returns a function that calls these functions at its first call, and drops their results.
    pub(super) fn once_function(&self, steps: impl Iterator<Item = u32>) -> Function {
        let adapter = word(self.adapter_memory, 0);
        let mut function = Function::new([]);
        let code = &mut function.instructions();

        code.i32_const(IS_INITIALIZED).i32_load(adapter).br_if(0);
        code.i32_const(IS_INITIALIZED).i32_const(1).i32_store(adapter);
        for step in steps {
            code.call(step);
        }
        code.return_().end();
        function
    }

    fn plain(&self, wasi: WasiFunction<'_>, params: &[Param]) -> Function {
        let count = params.len() as u32;
        let pointers = pointers(params, count + 1);
        let mut function = Function::new([(1 + 2 * pointers.len() as u32, ValType::I32)]);
        let code = &mut function.instructions();

        self.copy_in(code, &pointers, wasi.old_layout);
        match (wasi.old_layout, pointers.first()) {
            (Some(OldLayout::Whence), _) => {
                code.local_get(2).i32_const(1).i32_add();
                code.i32_const(3).i32_rem_u().local_set(2);
            }
            (Some(OldLayout::Subscription), Some(list)) => self.convert_subscriptions(code, list, count),
            _ => {}
        }

        // The error number stays on the stack.
        for index in 0..count {
            let pointer = pointers.iter().find(|pointer| pointer.original == index);
            code.local_get(pointer.map_or(index, |pointer| pointer.copy));
        }
        code.call(self.adapter_functions[wasi.name]);

        if let (Some(OldLayout::Filestat), Some(filestat)) = (wasi.old_layout, pointers.last()) {
            self.convert_filestat(code, filestat);
        }
        self.copy_out(code, &pointers);
        function
    }

    /// Copies what the pointers refer to. That includes outputs, so that the bytes which are not written stay.
    fn copy_in(&self, code: &mut InstructionSink<'_>, pointers: &[Pointer], old_layout: Option<OldLayout>) {
        let Some(first) = pointers.first() else { return };
        let difference = |layout| if old_layout == Some(layout) { OLD_DIFFERENCE_BYTES } else { 0 };

        // The padding also has room for the rest of a new `filestat`.
        code.i32_const(pointers.len() as i32 * ALIGNMENT);
        for pointer in pointers {
            match pointer.param {
                Param::Input(list) => list_bytes(code, list, difference(OldLayout::Subscription)),
                Param::Output(list) => list_bytes(code, list, 0),
                Param::Structure(bytes) => drop(code.i32_const(bytes - difference(OldLayout::Filestat))),
                Param::I32 | Param::I64 => continue,
            }
            code.local_tee(pointer.bytes).i32_add();
        }
        code.call(self.reserve).local_set(first.copy);

        for (previous, pointer) in pointers.iter().zip(&pointers[1..]) {
            code.local_get(previous.copy).local_get(previous.bytes).i32_add();
            code.i32_const(ALIGNMENT - 1).i32_add();
            code.i32_const(-ALIGNMENT).i32_and().local_set(pointer.copy);
        }
        for pointer in pointers {
            code.local_get(pointer.copy).local_get(pointer.original);
            code.local_get(pointer.bytes);
            code.memory_copy(self.adapter_memory, self.module_memory);
        }
    }

    fn copy_out(&self, code: &mut InstructionSink<'_>, pointers: &[Pointer]) {
        for pointer in pointers {
            if !matches!(pointer.param, Param::Input(_)) {
                code.local_get(pointer.original).local_get(pointer.copy);
                code.local_get(pointer.bytes);
                code.memory_copy(self.module_memory, self.adapter_memory);
            }
        }
    }

    /// Narrows the number of links, and moves the size and the three times behind it.
    fn convert_filestat(&self, code: &mut InstructionSink<'_>, filestat: &Pointer) {
        let memory = self.adapter_memory;
        code.local_get(filestat.copy).local_get(filestat.copy);
        code.i32_load(word(memory, 24)).i32_store(word(memory, 20));

        code.local_get(filestat.copy).i32_const(24).i32_add();
        code.local_get(filestat.copy).i32_const(32).i32_add();
        code.i32_const(32).memory_copy(memory, memory);
    }

    /// Removes the identifier from each subscription of a clock. `index` is an unused local variable.
    fn convert_subscriptions(&self, code: &mut InstructionSink<'_>, list: &Pointer, index: u32) {
        const HEAD_BYTES: i32 = 16;
        const OLD_BYTES: i32 = SUBSCRIPTION_BYTES + OLD_DIFFERENCE_BYTES;
        let count = 2;
        let memory = self.adapter_memory;
        let address = |code: &mut InstructionSink<'_>, item_bytes: i32, offset: i32| {
            code.local_get(index).i32_const(item_bytes).i32_mul();
            code.local_get(list.copy).i32_add().i32_const(offset).i32_add();
        };

        repeat(code, index, count, |code| {
            address(code, SUBSCRIPTION_BYTES, 0);
            address(code, OLD_BYTES, 0);
            code.i32_const(HEAD_BYTES).memory_copy(memory, memory);

            // The tag of a clock is 0.
            address(code, SUBSCRIPTION_BYTES, HEAD_BYTES);
            address(code, OLD_BYTES, HEAD_BYTES);
            address(code, OLD_BYTES, HEAD_BYTES + OLD_DIFFERENCE_BYTES);
            address(code, SUBSCRIPTION_BYTES, 8);
            code.i32_load8_u(word(memory, 0)).select();
            code.i32_const(SUBSCRIPTION_BYTES - HEAD_BYTES);
            code.memory_copy(memory, memory);
        });
    }

    fn strings(&self, name: &str, sizes: &str) -> Function {
        let list = 0;
        let count = 2;
        let size = 3;
        let index = 4;
        let output = |length, item_bytes| Param::Output(List { length, item_bytes });
        let pointers = pointers(&[output(count, 4), output(size, 1)], 5);
        let buffer = &pointers[1];
        let adapter = word(self.adapter_memory, 0);
        let mut function = Function::new([(7, ValType::I32)]);
        let code = &mut function.instructions();

        code.i32_const(COUNT).i32_const(SIZE);
        code.call(self.adapter_functions[sizes]).drop();
        code.i32_const(COUNT).i32_load(adapter).local_set(count);
        code.i32_const(SIZE).i32_load(adapter).local_set(size);

        // The error number stays on the stack.
        self.copy_in(code, &pointers, None);
        code.local_get(pointers[0].copy).local_get(buffer.copy);
        code.call(self.adapter_functions[name]);
        self.copy_out(code, &pointers);

        // The pointers in the list still refer to the copy of the buffer.
        let module = word(self.module_memory, 0);
        repeat(code, index, count, |code| {
            code.local_get(list).local_get(list).i32_load(module);
            code.local_get(buffer.copy).i32_sub();
            code.local_get(buffer.original).i32_add().i32_store(module);
            code.local_get(list).i32_const(4).i32_add().local_set(list);
        });
        function
    }

    /// Reads or writes the first buffer that is not empty, as Wasmtime does. The adapter alone would read only a part of
    /// a large one, which many programs take for the end of the file.
    fn transfer(&self, name: &str, is_write: bool, has_offset: bool) -> Function {
        let descriptor = 0;
        let iovecs = 1;
        let iovec_count = 2;
        let offset = 3;
        let result = 3 + u32::from(has_offset);
        let [address, length, done, part, error] = std::array::from_fn(|at| result + 1 + at as u32);
        let adapter = word(self.adapter_memory, 0);
        let mut function = Function::new([(5, ValType::I32)]);
        let code = &mut function.instructions();

        code.block(BlockType::Empty).loop_(BlockType::Empty);
        code.local_get(iovec_count).i32_eqz().br_if(1);
        code.local_get(iovecs).i32_load(word(self.module_memory, 0));
        code.local_set(address);
        code.local_get(iovecs).i32_load(word(self.module_memory, 4));
        code.local_tee(length).br_if(1);
        code.local_get(iovecs).i32_const(8).i32_add().local_set(iovecs);
        code.local_get(iovec_count).i32_const(1).i32_sub();
        code.local_set(iovec_count).br(0).end().end();

        code.loop_(BlockType::Empty);
        code.local_get(length).local_get(done).i32_sub().local_tee(part);
        at_most(code, part, CHUNK_BYTES);
        code.local_set(part);
        if is_write {
            code.i32_const(CHUNK).local_get(address).local_get(done).i32_add();
            code.local_get(part);
            code.memory_copy(self.adapter_memory, self.module_memory);
        }
        code.i32_const(IOVEC).i32_const(CHUNK).i32_store(adapter);
        code.i32_const(IOVEC + 4).local_get(part).i32_store(adapter);

        code.local_get(descriptor).i32_const(IOVEC).i32_const(1);
        if has_offset {
            code.local_get(offset)
                .local_get(done)
                .i64_extend_i32_u()
                .i64_add();
        }
        code.i32_const(COUNT).call(self.adapter_functions[name]);
        code.local_tee(error).if_(BlockType::Empty);
        code.local_get(error).return_().end();
        code.i32_const(COUNT).i32_load(adapter).local_set(part);

        if !is_write {
            code.local_get(address).local_get(done).i32_add().i32_const(CHUNK);
            code.local_get(part);
            code.memory_copy(self.module_memory, self.adapter_memory);
        }
        code.local_get(done).local_get(part).i32_add().local_tee(done);
        code.local_get(length).i32_lt_u();
        code.local_get(part).i32_const(CHUNK_BYTES).i32_eq();
        code.i32_and().br_if(0).end();

        code.local_get(result).local_get(done);
        code.i32_store(word(self.module_memory, 0)).i32_const(0);
        function
    }
}

/// Returns the pointers among the parameters. Each gets two local variables, beginning at `first_local`.
fn pointers(params: &[Param], first_local: u32) -> Vec<Pointer> {
    let pointers = (0..).zip(params);
    pointers
        .filter(|(_, param)| !matches!(param, Param::I32 | Param::I64))
        .zip((first_local..).step_by(2))
        .map(|((original, param), copy)| Pointer {
            original,
            copy,
            bytes: copy + 1,
            param: *param,
        })
        .collect()
}

/// Pushes the size of a list whose items have `more_bytes` more than its type says.
fn list_bytes(code: &mut InstructionSink<'_>, list: List, more_bytes: i32) {
    code.local_get(list.length);
    code.i32_const(list.item_bytes + more_bytes).i32_mul();
}

/// Limits the value on the stack, which the local variable `value` has too.
fn at_most(code: &mut InstructionSink<'_>, value: u32, max: i32) {
    code.i32_const(max).local_get(value).i32_const(max);
    code.i32_lt_u().select();
}

/// Repeats `body` while the local variable `index` counts from 0 to `count`.
fn repeat(
    code: &mut InstructionSink<'_>,
    index: u32,
    count: u32,
    body: impl FnOnce(&mut InstructionSink<'_>),
) {
    code.block(BlockType::Empty).loop_(BlockType::Empty);
    code.local_get(index).local_get(count).i32_ge_u().br_if(1);
    body(code);
    code.local_get(index).i32_const(1).i32_add().local_set(index);
    code.br(0).end().end();
}

/// Returns the argument of a load or a store, without a promise of alignment.
fn word(memory_index: u32, offset: u64) -> MemArg {
    MemArg {
        offset,
        align: 0,
        target: wasm_encoder::MemArgTarget::Memory(memory_index),
        ordering: None,
    }
}
