//! `Allocator`: a global allocator that keeps small freed blocks for the next allocation of their size.
//!
//! Each string and list of a call is an allocation of its own, and the next call needs the same sizes again. The
//! standard allocator merges and splits them each time. A bump allocator would be as fast as this one, but could not
//! free the arguments of a call while the handler keeps one of them.

#![expect(unsafe_code, reason = "an allocator hands out raw memory")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr;

/// Sizes of kept blocks are multiples of this number of bytes.
const STEP_BYTES: usize = 16;
/// Number of sizes. Larger blocks are not kept.
const SIZES: usize = 32;
/// Alignment of kept blocks.
const ALIGN: usize = 8;
/// Maximum number of kept blocks of each size: about 1 MiB for all sizes together.
const KEPT_MAX: usize = 128;

/// A faster allocator for handlers, in front of the standard one.
///
/// ```ignore
/// #[cfg(target_arch = "wasm32")]
/// #[global_allocator]
/// static ALLOCATOR: sdk::Allocator = sdk::Allocator::new();
/// ```
#[derive(Debug)]
pub struct Allocator {
    lists: [FreeList; SIZES],
}

/// Free blocks of one size. Each begins with the address of the next one.
#[derive(Debug)]
struct FreeList {
    first: Cell<*mut u8>,
    len: Cell<usize>,
}

// SAFETY: without atomics, a WebAssembly program has only one thread.
#[cfg(all(target_arch = "wasm32", not(target_feature = "atomics")))]
unsafe impl Sync for Allocator {}

impl Allocator {
    /// Creates an allocator that keeps no blocks yet.
    pub const fn new() -> Self {
        Self {
            lists: [const {
                FreeList {
                    first: Cell::new(ptr::null_mut()),
                    len: Cell::new(0),
                }
            }; SIZES],
        }
    }

    /// Returns the list of the blocks with this layout, if they are kept.
    fn list(&self, layout: Layout) -> Option<&FreeList> {
        let list = self.lists.get(layout.size().wrapping_sub(1) / STEP_BYTES);
        list.filter(|_| layout.align() <= ALIGN)
    }

    /// Returns the layout of the block that the standard allocator provides for this one.
    fn block(&self, layout: Layout) -> Layout {
        match self.list(layout) {
            // SAFETY: the size is small, and the alignment is a power of two.
            Some(_) => unsafe {
                Layout::from_size_align_unchecked(layout.size().next_multiple_of(STEP_BYTES), ALIGN)
            },
            None => layout,
        }
    }
}

impl Default for Allocator {
    fn default() -> Self {
        Self::new()
    }
}

// SAFETY: every block comes from `System` with the layout of `block`, which fits the requested one. It is either in use
// or in the list of that layout, until it returns to `System`.
//
// The functions are never inlined, because a call that finds its caches cold pays for each copy of them.
unsafe impl GlobalAlloc for Allocator {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(list) = self.list(layout).filter(|list| list.len.get() > 0) else {
            // SAFETY: the size is not smaller than that of the caller, which is not zero.
            return unsafe { System.alloc(self.block(layout)) };
        };
        let block = list.first.get();
        // SAFETY: `dealloc` has written the address.
        list.first.set(unsafe { block.cast::<*mut u8>().read() });
        list.len.set(list.len.get() - 1);
        block
    }

    #[inline(never)]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let Some(list) = self.list(layout).filter(|list| list.len.get() < KEPT_MAX) else {
            // SAFETY: the block was allocated with this layout.
            return unsafe { System.dealloc(block, self.block(layout)) };
        };
        // SAFETY: the block is no longer used, and has the size and the alignment for an address.
        unsafe { block.cast::<*mut u8>().write(list.first.replace(block)) };
        list.len.set(list.len.get() + 1);
    }

    #[inline(never)]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the size is valid for this alignment.
        let wanted = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        if self.block(layout) == self.block(wanted) {
            return block;
        }
        if self.list(layout).is_none() && self.list(wanted).is_none() {
            // SAFETY: such blocks have the caller's own layout.
            return unsafe { System.realloc(block, layout, size) };
        }
        // SAFETY: both blocks are in use, so they do not overlap, and both hold the copied bytes.
        unsafe {
            let moved = self.alloc(wanted);
            if !moved.is_null() {
                ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A block that is filled with one byte.
    struct Filled {
        block: *mut u8,
        layout: Layout,
        byte: u8,
    }

    impl Filled {
        fn new(block: *mut u8, layout: Layout, byte: u8) -> Self {
            assert!(block.addr().is_multiple_of(layout.align()), "{layout:?}");
            // SAFETY: the block was just allocated with this layout.
            unsafe { block.write_bytes(byte, layout.size()) };
            Self { block, layout, byte }
        }

        fn assert_start_is_unchanged(&self, length: usize) {
            // SAFETY: the block is in use and has this length.
            let bytes = unsafe { std::slice::from_raw_parts(self.block, length) };
            assert!(bytes.iter().all(|byte| *byte == self.byte), "{:?}", self.layout);
        }
    }

    #[test]
    fn blocks_in_use_keep_their_bytes() {
        let mut state = 7_u64;
        let mut below = |end: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize % end
        };
        let allocator = Allocator::new();
        let mut used: Vec<Filled> = Vec::new();
        for step in 0..20_000 {
            let size = 1 + below(SIZES * STEP_BYTES + 100);
            if used.is_empty() || below(5) < 2 {
                let layout = Layout::from_size_align(size, 1 << below(7)).unwrap();
                // SAFETY: the size is not zero.
                used.push(Filled::new(
                    unsafe { allocator.alloc(layout) },
                    layout,
                    step as u8,
                ));
                continue;
            }
            let mut old = used.swap_remove(below(used.len()));
            old.assert_start_is_unchanged(old.layout.size());
            if below(2) == 0 {
                // SAFETY: the block has this layout and is forgotten.
                unsafe { allocator.dealloc(old.block, old.layout) };
                continue;
            }
            // SAFETY: the block has this layout and is replaced.
            old.block = unsafe { allocator.realloc(old.block, old.layout, size) };
            old.assert_start_is_unchanged(old.layout.size().min(size));
            let layout = Layout::from_size_align(size, old.layout.align()).unwrap();
            used.push(Filled::new(old.block, layout, step as u8));
        }
    }

    #[test]
    fn keeps_a_limited_number_of_blocks_for_similar_sizes() {
        let allocator = Allocator::new();
        let layout = Layout::new::<[u8; 17]>();
        let similar = Layout::new::<[u64; 4]>();
        // SAFETY: the sizes are not zero, and each block is freed at most once.
        unsafe {
            let blocks: Vec<*mut u8> = (0..2 * KEPT_MAX).map(|_| allocator.alloc(layout)).collect();
            blocks.iter().for_each(|block| allocator.dealloc(*block, layout));
            assert_eq!(allocator.list(layout).unwrap().len.get(), KEPT_MAX);
            assert_eq!(allocator.alloc(similar), blocks[KEPT_MAX - 1]);
        }
    }
}
