//! `ChangeLog`: the traces that the writer has changed or deleted, so that readers need not read the others again.

use std::collections::{BTreeSet, VecDeque};

use parking_lot::Mutex;

/// Number of changes that are kept. A reader that is further behind starts anew.
const CHANGES_MAX: usize = 8_192;

/// The newest changes. They are recorded after their commit.
#[derive(Debug, Default)]
pub(crate) struct ChangeLog(Mutex<Log>);

#[derive(Debug, Default)]
struct Log {
    /// Number of changes since the start.
    revision: u64,
    /// Row ids, the newest change first.
    changed: VecDeque<i64>,
    deleted_up_to: i64,
}

/// What has happened since a revision.
#[derive(Debug)]
pub(crate) struct Changes {
    pub(crate) revision: u64,
    /// Row ids of new and grown traces. `None` if there were too many.
    pub(crate) changed: Option<BTreeSet<i64>>,
    /// The traces up to this row id are deleted.
    pub(crate) deleted_up_to: i64,
}

impl ChangeLog {
    pub(super) fn record_changed(&self, ids: impl Iterator<Item = i64>) {
        let mut log = self.0.lock();
        for id in ids {
            log.revision += 1;
            log.changed.truncate(CHANGES_MAX - 1);
            log.changed.push_front(id);
        }
    }

    pub(super) fn record_deleted(&self, up_to: i64) {
        self.0.lock().deleted_up_to = up_to;
    }

    pub(crate) fn since(&self, revision: u64) -> Changes {
        let log = self.0.lock();
        let count = (log.revision - revision) as usize;
        Changes {
            revision: log.revision,
            changed: (count <= log.changed.len()).then(|| log.changed.iter().take(count).copied().collect()),
            deleted_up_to: log.deleted_up_to,
        }
    }
}
