//! `OpenFiles`: the limit for the open files and sockets of a handler on a node.

use std::sync::{Arc, LazyLock};

use cleave_common::open_files;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::store_state::StoreState;

/// The limit for each instance that a handler may have.
const PER_INSTANCE: u64 = 16;
/// The lowest limit, because one instance can serve many calls.
const LIMIT_MIN: u64 = 256;
/// The limit without a grant. It is not 0, because the host learns only afterwards what a guest wants to reach.
const WITHOUT_GRANT: u64 = 8;

/// The permits of all handlers. The node keeps the other half of its limit.
static ALL: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new((open_files::limit() / 2).min(u32::MAX.into()) as usize));

/// Counts one file, socket or lookup.
pub(super) type Permit = (OwnedSemaphorePermit, SemaphorePermit<'static>);

#[derive(Debug, Clone)]
pub(crate) struct OpenFiles {
    permits: Arc<Semaphore>,
    limit: u64,
}

impl OpenFiles {
    /// Returns the limit of a guest's handler for what is granted, or that for what is not.
    pub(super) fn of(guest: &StoreState, is_granted: bool) -> &Self {
        guest.limiter.stats().open_files[usize::from(is_granted)].get_or_init(|| {
            let wanted = (PER_INSTANCE * u64::from(guest.policy.limits.instances_max)).max(LIMIT_MIN);
            let limit = if is_granted { wanted.min(open_files::limit() / 4) } else { WITHOUT_GRANT };
            let permits = Arc::new(Semaphore::new(limit as usize));
            Self { permits, limit }
        })
    }

    /// Returns a permit, or the line for the log.
    pub(super) fn admit(&self) -> Result<Permit, String> {
        let reason = match (Arc::clone(&self.permits).try_acquire_owned(), ALL.try_acquire()) {
            (Ok(own), Ok(all)) => return Ok((own, all)),
            (Ok(_), _) => {
                "all handlers of this node have half of its limit of open files; raise that".to_owned()
            }
            _ if self.limit == WITHOUT_GRANT => {
                format!("the handler has {WITHOUT_GRANT} without a grant; grant it a folder or `sockets`")
            }
            _ => format!(
                "the handler has its limit of {} on this node; close unused ones, or raise its `instances` and the \
                 limit of open files",
                self.limit
            ),
        };
        Err(format!("a new file or socket is refused, because {reason}"))
    }
}
