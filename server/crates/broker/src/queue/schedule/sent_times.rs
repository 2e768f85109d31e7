//! `SentTimes`: the last time that each schedule has handled, in a file that survives restarts.
//!
//! The file has one line per schedule: its name, the time in ms since the Unix epoch, and its cron expression with the
//! time zone. A schedule that is new or was changed begins at the current time.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cleave_common::atomic_file;
use cleave_protocol::QueueName;

use super::Schedule;

const DAY_MS: i64 = 24 * 3_600_000;

/// Handled times of all schedules.
#[derive(Debug)]
pub(super) struct SentTimes {
    file: PathBuf,
    schedules: BTreeMap<QueueName, Handled>,
    has_changed: bool,
}

#[derive(Debug, PartialEq, Eq)]
struct Handled {
    /// All times up to this one were sent or given up.
    until_ms: i64,
    /// Cron expression and time zone.
    times: String,
}

impl SentTimes {
    /// Reads the file, if there is one.
    pub(super) fn read(file: &Path) -> Self {
        let text = std::fs::read_to_string(file).unwrap_or_default();
        let parse = |line: &str| {
            let mut parts = line.splitn(3, ' ');
            let name = parts.next()?;
            let until_ms = parts.next()?;
            let times = parts.next()?;
            let handled = Handled {
                until_ms: until_ms.parse().ok()?,
                times: times.to_owned(),
            };
            Some((QueueName::parse(name).ok()?, handled))
        };
        Self {
            file: file.to_owned(),
            schedules: text.lines().filter_map(parse).collect(),
            has_changed: false,
        }
    }

    /// Returns the latest time of a schedule that has passed and was not handled yet, unless it is older than a day.
    pub(super) fn due(&mut self, schedule: &Schedule, now_ms: i64) -> Option<i64> {
        let handled = self
            .schedules
            .get(&schedule.name)
            .filter(|handled| handled.times == schedule.times());
        // A time far in the future was recorded while the clock was wrong.
        let Some(handled) = handled.filter(|handled| handled.until_ms <= now_ms + DAY_MS) else {
            self.record(schedule, now_ms);
            return None;
        };
        let last_ms = schedule.last_time(now_ms)?;
        if last_ms <= handled.until_ms {
            return None;
        }
        if now_ms - last_ms >= DAY_MS {
            tracing::warn!(
                schedule.name = %schedule.name,
                "the last message of schedule `{}` was not sent, because the node was down for more than a day after its time",
                schedule.name
            );
            self.record(schedule, now_ms);
            return None;
        }
        Some(last_ms)
    }

    /// Returns the time of the last message that was sent. Other records have the time of the clock, not of the schedule.
    pub(super) fn last_sent(&self, schedule: &Schedule) -> Option<i64> {
        let handled = self.schedules.get(&schedule.name)?;
        let last_ms = schedule.last_time(handled.until_ms);
        last_ms.filter(|last_ms| *last_ms == handled.until_ms && handled.times == schedule.times())
    }

    /// Records that all times of a schedule up to this one were handled.
    pub(super) fn record(&mut self, schedule: &Schedule, until_ms: i64) {
        let handled = Handled {
            until_ms,
            times: schedule.times(),
        };
        self.schedules.insert(schedule.name.clone(), handled);
        self.has_changed = true;
    }

    /// Writes the times of these schedules, if any has changed. Without the file, a restart sends no missed messages.
    pub(super) fn save(&mut self, schedules: &[Schedule]) {
        if !std::mem::take(&mut self.has_changed) {
            return;
        }
        let is_configured = |name: &QueueName| schedules.iter().any(|schedule| schedule.name == *name);
        self.schedules.retain(|name, _| is_configured(name));
        let lines = self
            .schedules
            .iter()
            .map(|(name, handled)| format!("{name} {} {}\n", handled.until_ms, handled.times));
        if let Err(error) = atomic_file::write(&self.file, lines.collect::<String>().as_bytes()) {
            tracing::warn!(%error, "cannot write `{}`; after a restart, missed messages of schedules are not sent", self.file.display());
        }
    }
}
