//! Limit of open files, which connections, handlers and child nodes need.
//!
//! Systems keep the soft limit at 1,024 for old programs that fail with higher file descriptors. The hard limit is the
//! one that administrators set on purpose. Child processes inherit both.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The soft limit without a hard one. macOS refuses more than its `OPEN_MAX`.
const SOFT_LIMIT_MAX: u64 = 10_240;

/// Raises the soft limit to the hard limit.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.unwrap_or(SOFT_LIMIT_MAX);
    if self::limit() >= wanted {
        return;
    }
    let raised = Rlimit {
        current: Some(wanted),
        ..limit
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "raising the limit of open files failed; it stays at {}", self::limit());
    }
}

/// Returns the maximum number of open files of this process.
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}
