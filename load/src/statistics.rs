//! Turns recorded latencies into totals, intervals and verdicts. Nothing here does I/O.

pub(crate) mod bottleneck;
pub(crate) mod jackknife;
pub mod knee;
pub mod rounds;
pub mod statements;
pub(crate) mod student;
pub(crate) mod tail;
pub(crate) mod timeline;
pub(crate) mod totals;
pub mod verdict;
