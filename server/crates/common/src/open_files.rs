//! Limit of open files, which connections, handlers and child nodes need.
//!
//! Systems keep the soft limit at 1,024 for old programs that fail with higher file descriptors. The hard limit is the
//! one that administrators set on purpose. Child processes inherit both.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit to the hard limit.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current == limit.maximum {
        return;
    }
    let raised = Rlimit {
        current: limit.maximum,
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
