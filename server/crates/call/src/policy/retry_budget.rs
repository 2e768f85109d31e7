//! `RetryBudget`: allows one retry for every five calls that have succeeded, and a small reserve.
//!
//! Failed calls earn nothing, so a dead callee gets no more calls than were sent, once the reserve is used up. The budget
//! reads the edge's count of successes when it is asked, so a call that succeeds does not touch it.

const SUCCESSES_PER_RETRY: u64 = 5;
/// The maximum number of retries that can be saved up.
const RESERVE: u64 = 20;

#[derive(Debug, Default)]
pub(super) struct RetryBudget {
    /// The number of successes that are needed until the reserve is full again.
    debt: u64,
    successes: u64,
}

impl RetryBudget {
    /// Pays for a retry if that is possible. `successes` is the number of all calls that have succeeded so far.
    pub(super) fn try_spend(&mut self, successes: u64) -> bool {
        self.debt = self.debt.saturating_sub(successes.saturating_sub(self.successes));
        self.successes = self.successes.max(successes);
        let is_covered = self.debt + SUCCESSES_PER_RETRY <= RESERVE * SUCCESSES_PER_RETRY;
        if is_covered {
            self.debt += SUCCESSES_PER_RETRY;
        }
        is_covered
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successes_refill_the_reserve_up_to_its_size() {
        let mut budget = RetryBudget::default();
        let mut retries = |successes| (0..100).filter(|_| budget.try_spend(successes)).count();
        assert_eq!([0, 0, 4, 5, 35, 100_000].map(&mut retries), [20, 0, 0, 1, 6, 20]);
    }
}
