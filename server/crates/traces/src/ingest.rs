//! Ingestion: buffers spans, applies tail sampling, writes batches and exports them.
//!
//! Accepting a span never waits. A span that does not fit is dropped and counted.

pub(super) mod batch_queue;
pub(super) mod exemplars;
pub(super) mod sides;
pub(super) mod tail_sampling;
pub(super) mod writer;
