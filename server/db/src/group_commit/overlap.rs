//! `Overlap`: limits the size of groups, so that senders work while the writer waits for the disk. Pure.
//!
//! A sender usually waits for its reply before it sends again. If all senders share one group, they are idle during its
//! commit, and the writer is idle until they are back. With two groups, one is written while the other is on its way.
//! That needs a second commit, so it pays only if the writer was idle for longer than a commit takes. The limit then
//! stays for many groups, because any delay would merge the two again.
//!
//! A limit never pays for bursts that do not follow their replies, or for one sender that waits for all its operations.
//! The writer is then idle as long as before, and the next groups get no limit.

use std::mem::take;
use std::time::Duration;

use super::BATCH_OPS_MAX;

/// Smallest limit, and smallest group that ends an idle time. Fewer senders have too little work to overlap.
const GROUP_OPS_MIN: usize = 12;
/// Number of groups after which a limit ends, because senders or disk may have changed.
const LIMITED_GROUPS_MAX: u32 = 128;
/// Number of full groups in a row that end a limit: more operations wait than two groups hold.
const FULL_GROUPS_MAX: u32 = 3;
/// Number of long waits from which a limit can count as ineffective. Fewer happen by chance.
const LONG_WAITS_MIN: u32 = 3;
/// Number of commit times from which every wait is long. Overlap can save only a small part of it.
const LONG_WAIT_COMMITS: u32 = 8;
/// Number of groups without a limit after an ineffective one.
const SKIPPED_GROUPS: u32 = 48;

/// What the writer knows about its last groups of at least [`GROUP_OPS_MIN`] operations.
#[derive(Debug, Default)]
pub(super) struct Overlap {
    /// Sizes of the last two. The larger one is taken for the number of senders.
    sizes: [usize; 2],
    commit_time: Duration,
    /// Idle time since the last one.
    idle_time: Duration,
    limit: Option<GroupLimit>,
    groups_to_skip: u32,
}

/// A limit, and how it has worked so far.
#[derive(Debug, Default)]
struct GroupLimit {
    ops_max: usize,
    /// Idle time above which the limit has not helped a group.
    long_wait: Duration,
    groups: u32,
    long_waits: u32,
    full_groups_in_row: u32,
}

impl Overlap {
    /// Begins a group for whose first operation the writer has waited so long. Returns its maximum size.
    pub(super) fn begin(&mut self, idle_time: Duration) -> usize {
        self.idle_time += idle_time;
        // A little more than half, so that the same senders do not fill every group.
        let ops_max = self.sizes[0].max(self.sizes[1]) * 9 / 16;
        if self.idle_time > self.commit_time && ops_max >= GROUP_OPS_MIN && self.groups_to_skip == 0 {
            self.limit.get_or_insert_with(|| GroupLimit {
                ops_max,
                // Half of the senders are back in about half of the time, unless they wait for something else.
                long_wait: (self.idle_time * 3 / 4).min(self.commit_time * LONG_WAIT_COMMITS),
                ..GroupLimit::default()
            });
        }
        self.limit.as_ref().map_or(BATCH_OPS_MAX, |limit| limit.ops_max)
    }

    /// Ends the group with its size and the time that its commit took.
    pub(super) fn end(&mut self, ops: usize, commit_time: Duration) {
        if ops < GROUP_OPS_MIN {
            // A few senders are often back early. Their commit would hide how long the others take.
            self.idle_time += commit_time;
            return;
        }
        let idle_time = take(&mut self.idle_time);
        self.sizes = [self.sizes[1], ops];
        self.commit_time = commit_time;
        self.groups_to_skip = self.groups_to_skip.saturating_sub(1);
        let Some(limit) = &mut self.limit else { return };
        limit.record(ops, idle_time);
        if limit.is_ineffective() {
            self.groups_to_skip = SKIPPED_GROUPS;
        }
        if limit.is_ineffective() || limit.is_outdated() {
            self.limit = None;
        }
    }
}

impl GroupLimit {
    fn record(&mut self, ops: usize, idle_time: Duration) {
        self.groups += 1;
        self.long_waits += u32::from(idle_time > self.long_wait);
        self.full_groups_in_row = if ops < self.ops_max { 0 } else { self.full_groups_in_row + 1 };
    }

    /// Returns true if the writer still waits long. With bursts, it does so before every second group.
    fn is_ineffective(&self) -> bool {
        self.long_waits >= LONG_WAITS_MIN && self.long_waits * 3 > self.groups
    }

    fn is_outdated(&self) -> bool {
        self.groups >= LIMITED_GROUPS_MAX || self.full_groups_in_row >= FULL_GROUPS_MAX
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
            let size = overlap.begin(take(&mut idle_time)).min(ops);
            overlap.end(size, COMMIT);
            ops -= size;
            commits += 1;
        }
        commits
    }

    #[test]
    fn limits_a_group_only_if_the_idle_time_pays_for_a_commit() {
        assert_eq!(after(&[64, 64]).begin(2 * COMMIT), 36);
        assert_eq!(after(&[64, 64]).begin(COMMIT), BATCH_OPS_MAX);
    }

    #[test]
    fn evens_out_a_large_and_a_small_group() {
        assert_eq!(after(&[59, 5]).begin(2 * COMMIT), 33);
        assert_eq!(after(&[48, 16]).begin(2 * COMMIT), 27);
    }

    #[test]
    fn commit_of_early_senders_counts_as_idle_time() {
        let mut overlap = after(&[64]);
        commits(&mut overlap, 5, COMMIT / 2);
        assert_eq!(commits(&mut overlap, 64, Duration::ZERO), 2);
    }

    #[test]
    fn does_not_limit_few_senders() {
        for sizes in [&[][..], &[1, 1], &[14, 14], &[64, 14, 14]] {
            assert_eq!(after(sizes).begin(2 * COMMIT), BATCH_OPS_MAX, "{sizes:?}");
        }
    }

    #[test]
    fn limit_outlasts_a_delay_but_not_its_number_of_groups() {
        let mut overlap = after(&[64]);
        for round in 0..LIMITED_GROUPS_MAX / 2 {
            let idle_time = if round % 10 == 0 { 4 * COMMIT } else { Duration::ZERO };
            assert_eq!(commits(&mut overlap, 64, idle_time), 2, "round {round}");
        }
        assert_eq!(commits(&mut overlap, 64, Duration::ZERO), 1);
    }

    #[test]
    fn keeps_limiting_while_that_shortens_the_idle_time() {
        let mut overlap = after(&[64]);
        for factor in [8, 4, 4, 4, 4, 4] {
            assert_eq!(commits(&mut overlap, 64, factor * COMMIT), 2);
        }
    }

    #[test]
    fn backlog_ends_the_limit() {
        let all = commits(&mut after(&[32]), BATCH_OPS_MAX, 2 * COMMIT);
        assert_eq!(all, FULL_GROUPS_MAX + 1);
    }

    #[test]
    fn rarely_splits_bursts() {
        for distances in [&[4][..], &[1_000, 20, 300, 50]] {
            let mut overlap = after(&[64]);
            let distances = distances.iter().cycle().take(1_000);
            let all: u32 = distances
                .map(|distance| commits(&mut overlap, 64, *distance * COMMIT))
                .sum();
            // Three bursts in fifty need a second commit.
            assert_eq!(all, 1_060);
        }
    }
}
