//! `ConfirmedTime`: the wall time that decides which traces have expired.
//!
//! A clock that is far ahead must not delete traces. A forward jump is therefore ignored until it has lasted for a day,
//! because a wrong clock is usually corrected earlier. The state is stored: a restart neither accepts a wrong clock nor
//! begins the day again.

use std::time::Duration;

use cleave_sqlite::{Connection, SqlError, Synchronous, Writer};

use crate::numbers::saturating_i64;

/// Minimum forward jump of the clock that must be confirmed.
const JUMP_MIN: Duration = Duration::from_secs(60 * 60);
/// Time after which a jump is confirmed.
const CONFIRMED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);
/// Maximum part of that time that passes while the program is stopped. The clock may have been changed meanwhile.
const STOPPED_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// Maximum time between two writes of the state.
const SAVE_INTERVAL: Duration = Duration::from_secs(10 * 60);

/// Wall time for measuring the age of traces. A forward jump is ignored until it is confirmed. This also applies after
/// the machine was suspended or the program was stopped, so their traces can stay some days longer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConfirmedTime {
    /// Last accepted wall time, and the monotonic time at which it was read.
    unix_ns: u64,
    steady_ns: u64,
    /// Monotonic time since which the wall time has been ahead.
    ahead_since_ns: Option<u64>,
    /// Monotonic time of the last attempt to write.
    saved_ns: Option<u64>,
}

impl ConfirmedTime {
    /// Starts with a wall time that is accepted without confirmation.
    pub(crate) fn new(unix_ns: u64, steady_ns: u64) -> Self {
        Self {
            unix_ns,
            steady_ns,
            ahead_since_ns: None,
            saved_ns: None,
        }
    }

    /// Returns the accepted time for the current readings of both clocks.
    pub(crate) fn update(&mut self, unix_ns: u64, steady_ns: u64) -> u64 {
        let expected_ns = self.expected_ns(steady_ns);
        if unix_ns.saturating_sub(expected_ns) > JUMP_MIN.as_nanos() as u64 {
            let since_ns = *self.ahead_since_ns.get_or_insert(steady_ns);
            if steady_ns.saturating_sub(since_ns) < CONFIRMED_AFTER.as_nanos() as u64 {
                return expected_ns;
            }
        }
        self.unix_ns = unix_ns;
        self.steady_ns = steady_ns;
        self.ahead_since_ns = None;
        unix_ns
    }

    /// Returns the wall time that follows from the last accepted one.
    fn expected_ns(&self, steady_ns: u64) -> u64 {
        self.unix_ns
            .saturating_add(steady_ns.saturating_sub(self.steady_ns))
    }

    /// Returns true if the last write is too old.
    pub(crate) fn is_save_due(&self, steady_ns: u64) -> bool {
        self.saved_ns
            .is_none_or(|saved_ns| steady_ns.saturating_sub(saved_ns) >= SAVE_INTERVAL.as_nanos() as u64)
    }

    /// Loads the state of the previous process, if it stored one. The arguments are the current readings of both clocks.
    pub(super) fn load(
        connection: &Connection,
        unix_ns: u64,
        steady_ns: u64,
    ) -> Result<Option<Self>, SqlError> {
        let row: Option<(u64, u64, Option<u64>)> = connection
            .rows("SELECT confirmed_at, clock_at, ahead_ns FROM confirmed_time", ())?
            .pop();
        Ok(row.map(|(confirmed_at, clock_at, ahead_ns)| {
            let stopped_ns = unix_ns
                .saturating_sub(clock_at)
                .min(STOPPED_MAX.as_nanos() as u64);
            let since_ns = |ahead_ns: u64| steady_ns.saturating_sub(ahead_ns.saturating_add(stopped_ns));
            Self {
                ahead_since_ns: ahead_ns.map(since_ns),
                ..Self::new(confirmed_at, steady_ns)
            }
        }))
    }

    /// Stores the state for the next process. The arguments are the current readings of both clocks.
    pub(super) fn save(&mut self, writer: &mut Writer, unix_ns: u64, steady_ns: u64) -> Result<(), SqlError> {
        // Also after a failure, so that a broken database is not tried at each check.
        self.saved_ns = Some(steady_ns);
        let confirmed_ns = self.update(unix_ns, steady_ns);
        let ahead_ns = self
            .ahead_since_ns
            .map(|since_ns| saturating_i64(steady_ns.saturating_sub(since_ns)));
        writer.write(Synchronous::Normal, |connection| {
            connection.execute(
                "INSERT OR REPLACE INTO confirmed_time (id, confirmed_at, clock_at, ahead_ns) VALUES (1, ?, ?, ?)",
                (saturating_i64(confirmed_ns), saturating_i64(unix_ns), ahead_ns),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forward_jump_needs_a_day_and_backward_jump_applies_at_once() {
        const HOUR: u64 = 3_600_000_000_000;
        let start = 500_000 * HOUR;
        let mut time = ConfirmedTime::new(start, 0);
        assert_eq!(
            time.update(start + 2 * HOUR, HOUR),
            start + 2 * HOUR,
            "too little"
        );
        let ahead = |steady: u64| start + 1_000 * HOUR + steady;
        assert_eq!(time.update(ahead(2 * HOUR), 2 * HOUR), start + 3 * HOUR);
        assert_eq!(time.update(ahead(25 * HOUR), 25 * HOUR), start + 26 * HOUR);
        assert_eq!(time.update(start, 25 * HOUR), start, "set right");
        assert_eq!(time.update(ahead(26 * HOUR), 26 * HOUR), start + HOUR);
        assert_eq!(time.update(ahead(50 * HOUR), 50 * HOUR), ahead(50 * HOUR));
        assert_eq!(time.update(ahead(51 * HOUR), 51 * HOUR), ahead(51 * HOUR));
    }
}
