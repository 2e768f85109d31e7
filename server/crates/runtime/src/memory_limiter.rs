//! `MemoryLimiter`: limits the total size of an instance's memories, that of its tables, and that of the messages which
//! the host keeps for it. The heap of garbage-collected objects and exceptions is one of the memories.
//!
//! wasmtime's own limiter applies the limit to each memory separately, so a component of several modules could use it
//! several times. A denied growth is remembered for the error message of the trap.
//!
//! It also tells when an instance must be replaced before it reaches the limit. One growth proves nothing, because
//! applications load code and tables when they first need them. So only a repeated growth is expected to happen again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use cleave_protocol::control::Limits;
use wasmtime::ResourceLimiter;

use super::instance_stats::InstanceStats;

/// An instance whose memory keeps growing is replaced when less than the limit divided by this is free.
const RESERVE_DIVISOR: usize = 8;

/// The memory and table usage of an instance, with its limits.
#[derive(Debug)]
pub(super) struct MemoryLimiter {
    bytes_max: usize,
    bytes: usize,
    /// The memory after the instance's start.
    bytes_at_start: usize,
    /// The memory after the last call.
    bytes_after_call: usize,
    /// The largest growth in one of the calls that have ended, in bytes.
    step_bytes_max: usize,
    elements_max: usize,
    elements: usize,
    /// The size of the messages that the host keeps for the guest. Their limit is also `bytes_max`.
    message_bytes: usize,
    denied_growth: Option<DeniedGrowth>,
    /// The last allowed growth of a memory in bytes, to undo it if it fails.
    last_growth: usize,
    /// The counters of all instances of the handler.
    stats: Arc<InstanceStats>,
}

/// A growth that was denied, with the requested total size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DeniedGrowth {
    /// The total size of the memories, in bytes.
    Memory(usize),
    /// The total size of the tables, in elements.
    Tables(usize),
}

impl MemoryLimiter {
    pub(super) fn new(limits: &Limits, stats: Arc<InstanceStats>) -> Self {
        Self {
            bytes_max: usize::try_from(limits.memory_bytes_max).unwrap_or(usize::MAX),
            bytes: 0,
            bytes_at_start: 0,
            bytes_after_call: 0,
            step_bytes_max: 0,
            elements_max: limits.table_elements_max as usize,
            elements: 0,
            message_bytes: 0,
            denied_growth: None,
            last_growth: 0,
            stats,
        }
    }

    /// Returns the maximum size of all memories in bytes.
    pub(super) fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Removes and returns the last denied growth.
    pub(super) fn take_denied_growth(&mut self) -> Option<DeniedGrowth> {
        self.denied_growth.take()
    }

    /// Counts a message that the host is about to keep for the guest. Fails if all of them would be too large.
    pub(super) fn add_message(&mut self, bytes: usize) -> wasmtime::Result<()> {
        let after = self.message_bytes.saturating_add(bytes);
        if after > self.bytes_max {
            wasmtime::bail!(
                "its messages have {after} bytes, the limit is {}; drop them earlier, or raise `memory` in its section \
                 of cleave.toml",
                self.bytes_max
            );
        }
        self.message_bytes = after;
        Ok(())
    }

    /// Removes a message that was counted with this size.
    pub(super) fn remove_message(&mut self, bytes: usize) {
        self.message_bytes = self.message_bytes.saturating_sub(bytes);
    }

    /// Records that the instance has started.
    pub(super) fn mark_started(&mut self) {
        self.bytes_at_start = self.bytes;
        self.bytes_after_call = self.bytes;
    }

    /// Records the end of a call. Returns true if the memory keeps growing, and its next growth may not fit.
    pub(super) fn end_call(&mut self) -> bool {
        let step = self.bytes - std::mem::replace(&mut self.bytes_after_call, self.bytes);
        if step == 0 {
            return false;
        }
        let has_outgrown = self.stats.has_outgrown.load(Ordering::Relaxed);
        let repeated = if has_outgrown { step } else { step.min(self.step_bytes_max) };
        self.step_bytes_max = self.step_bytes_max.max(step);
        let needed = (repeated + repeated / 2).max(self.bytes_max / RESERVE_DIVISOR);
        repeated > 0 && self.bytes_max - self.bytes < needed
    }

    /// Returns the counters that all instances of the handler share.
    pub(super) fn stats(&self) -> &InstanceStats {
        &self.stats
    }

    /// Returns the growth since the start, in bytes. Memory never shrinks, so this is also the peak.
    pub(super) fn grown_bytes(&self) -> usize {
        self.bytes - self.bytes_at_start
    }
}

impl Drop for MemoryLimiter {
    fn drop(&mut self) {
        self.stats.remove_memory(self.bytes);
    }
}

impl ResourceLimiter for MemoryLimiter {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let after = self.bytes.saturating_sub(current).saturating_add(desired);
        if after > self.bytes_max {
            self.denied_growth = Some(DeniedGrowth::Memory(after));
            if self.step_bytes_max > 0 {
                self.stats.has_outgrown.store(true, Ordering::Relaxed);
            }
            return Ok(false);
        }
        self.last_growth = after.saturating_sub(self.bytes);
        self.stats.add_memory(self.last_growth);
        self.bytes = after;
        Ok(true)
    }

    /// Undoes the count: the system had no memory, or the module declares a lower maximum.
    fn memory_grow_failed(&mut self, _: wasmtime::Error) -> wasmtime::Result<()> {
        let bytes = std::mem::take(&mut self.last_growth);
        self.bytes -= bytes;
        self.stats.remove_memory(bytes);
        Ok(())
    }

    /// A growth beyond `maximum` is not counted, because it fails afterwards. It cannot be undone in
    /// `table_grow_failed`: wasmtime also calls that for a size that overflows, without a call of this function.
    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> wasmtime::Result<bool> {
        let after = self.elements.saturating_sub(current).saturating_add(desired);
        if after > self.elements_max {
            self.denied_growth = Some(DeniedGrowth::Tables(after));
            return Ok(false);
        }
        if maximum.is_none_or(|maximum| desired <= maximum) {
            self.elements = after;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_growth_is_not_counted() {
        let mut limiter = limiter();
        let failed = || wasmtime::format_err!("no memory");
        assert!(limiter.memory_growing(0, 60, None).unwrap());
        for _ in 0..3 {
            assert!(limiter.memory_growing(60, 100, None).unwrap());
            limiter.memory_grow_failed(failed()).unwrap();
            assert!(limiter.table_growing(0, 10, Some(9)).unwrap());
            limiter.table_grow_failed(failed()).unwrap();
        }
        assert_eq!((limiter.bytes, limiter.elements), (60, 0));
        assert_eq!(limiter.stats.snapshot().memory_bytes, 60);
        // A size that overflows does not release the earlier growth.
        assert!(limiter.table_growing(0, 9, Some(9)).unwrap());
        limiter.table_grow_failed(failed()).unwrap();
        assert_eq!(limiter.elements, 9);
    }

    fn limiter() -> MemoryLimiter {
        let limits = Limits {
            memory_bytes_max: 100,
            table_elements_max: 10,
            ..Limits::default()
        };
        MemoryLimiter::new(&limits, Arc::default())
    }

    #[test]
    fn memories_share_one_limit() {
        let mut limiter = limiter();
        assert!(limiter.memory_growing(0, 60, None).unwrap());
        assert!(!limiter.memory_growing(0, 60, None).unwrap());
        assert_eq!(limiter.take_denied_growth(), Some(DeniedGrowth::Memory(120)));
        assert!(limiter.memory_growing(60, 100, None).unwrap());
        assert_eq!(limiter.bytes, 100);
        let stats = Arc::clone(&limiter.stats);
        assert_eq!(stats.snapshot().memory_bytes, 100);
        assert_eq!(limiter.grown_bytes(), 100);
        limiter.mark_started();
        assert_eq!(limiter.grown_bytes(), 0);
        drop(limiter);
        assert_eq!(
            stats.snapshot().memory_bytes,
            0,
            "a dropped instance releases all of its memory"
        );
    }

    #[test]
    fn messages_have_the_limit_of_the_memory() {
        let mut limiter = limiter();
        limiter.add_message(60).unwrap();
        let refused = limiter.add_message(41).unwrap_err().to_string();
        assert!(refused.contains("101 bytes"), "{refused}");
        limiter.remove_message(60);
        limiter.add_message(100).unwrap();
    }

    #[test]
    fn tables_share_one_limit() {
        let mut limiter = limiter();
        assert!(limiter.table_growing(0, 6, None).unwrap());
        assert!(!limiter.table_growing(0, 5, None).unwrap());
        assert_eq!(limiter.take_denied_growth(), Some(DeniedGrowth::Tables(11)));
        assert!(limiter.table_growing(0, 4, None).unwrap());
        assert!(!limiter.table_growing(6, 7, None).unwrap());
        assert_eq!(limiter.take_denied_growth(), Some(DeniedGrowth::Tables(11)));
    }
}
