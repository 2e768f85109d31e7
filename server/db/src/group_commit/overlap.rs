//! `Overlap`: limits the size of a group, so that senders work while the writer waits for the disk. Pure.
//!
//! A sender usually waits for its reply before it sends again. If all senders share one group, they are idle during its
//! commit, and the writer is idle until they are back. With two groups, one is written while the other is on its way.
//! That needs a second commit, so it pays only if the writer was idle for longer than a commit takes.
//!
//! It never pays for bursts that do not follow their replies, or for one sender that waits for all its operations. The
//! writer is then idle as long as before, and the next groups get no limit.

use std::time::Duration;

use super::BATCH_OPS_MAX;

/// Smallest limit. Fewer senders have too little work to overlap.
const GROUP_OPS_MIN: usize = 8;
/// Number of limits that are left out after one that was in vain.
const SKIPPED_LIMITS: u32 = 16;

/// What the writer knows about its last groups.
#[derive(Debug, Default)]
pub(super) struct Overlap {
    /// The last two groups. After a small one, the one before shows how many senders there are.
    groups: [PastGroup; 2],
    commit_time: Duration,
    limits_to_skip: u32,
}

#[derive(Debug, Default, Clone, Copy)]
struct PastGroup {
    ops: usize,
    /// The idle time for which it was limited, if it was.
    limited_for: Option<Duration>,
}

impl Overlap {
    /// Begins a group for whose first operation the writer has waited so long. Returns its maximum size.
    pub(super) fn begin(&mut self, idle_time: Duration) -> usize {
        let [earlier, last] = self.groups;
        self.groups = [last, PastGroup::default()];
        let half = earlier.ops.max(last.ops).div_ceil(2);
        if idle_time <= self.commit_time || half < GROUP_OPS_MIN {
            return BATCH_OPS_MAX;
        }
        // Half of the senders are back in at most half of the time, unless they wait for something else.
        if earlier
            .limited_for
            .is_some_and(|before| idle_time > before * 3 / 4)
        {
            self.limits_to_skip = SKIPPED_LIMITS;
        }
        if self.limits_to_skip > 0 {
            self.limits_to_skip -= 1;
            return BATCH_OPS_MAX;
        }
        self.groups[1].limited_for = Some(idle_time);
        half
    }

    /// Ends the group with its size and the time that its commit took.
    pub(super) fn end(&mut self, ops: usize, commit_time: Duration) {
        self.groups[1].ops = ops;
        self.commit_time = commit_time;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMIT: Duration = Duration::from_micros(500);

    /// Returns the state after groups for which the writer did not wait.
    fn after(sizes: &[usize]) -> Overlap {
        let mut overlap = Overlap::default();
        for ops in sizes {
            overlap.begin(Duration::ZERO);
            overlap.end(*ops, COMMIT);
        }
        overlap
    }

    /// Writes operations that arrive together after an idle time. Returns the number of commits.
    fn commits(overlap: &mut Overlap, mut ops: usize, mut idle_time: Duration) -> u32 {
        let mut commits = 0;
        while ops > 0 {
            let size = overlap.begin(std::mem::take(&mut idle_time)).min(ops);
            overlap.end(size, COMMIT);
            ops -= size;
            commits += 1;
        }
        commits
    }

    #[test]
    fn limits_a_group_only_if_the_idle_time_pays_for_a_commit() {
        assert_eq!(after(&[64, 64]).begin(2 * COMMIT), 32);
        assert_eq!(after(&[64, 64]).begin(COMMIT), BATCH_OPS_MAX);
    }

    #[test]
    fn evens_out_a_large_and_a_small_group() {
        assert_eq!(after(&[59, 5]).begin(2 * COMMIT), 30);
    }

    #[test]
    fn does_not_limit_few_senders() {
        for sizes in [&[][..], &[14, 14], &[64, 1, 1]] {
            assert_eq!(after(sizes).begin(2 * COMMIT), BATCH_OPS_MAX, "{sizes:?}");
        }
    }

    #[test]
    fn keeps_limiting_while_that_shortens_the_idle_time() {
        let mut overlap = after(&[64]);
        for idle_time in [8 * COMMIT, 4 * COMMIT, 2 * COMMIT] {
            assert_eq!(commits(&mut overlap, 64, idle_time), 2, "{idle_time:?}");
        }
    }

    #[test]
    fn rarely_splits_bursts_that_keep_their_distance() {
        let mut overlap = after(&[64]);
        let bursts = 10 * (SKIPPED_LIMITS + 1);
        let all: u32 = (0..bursts).map(|_| commits(&mut overlap, 64, 4 * COMMIT)).sum();
        assert_eq!(all, bursts + 10);
    }
}
