//! `SentTimes`: the last time that each schedule has handled, in a file that survives restarts.
//!
//! The file has one line per schedule: its name, the time in ms since the Unix epoch, and its cron expression with the
//! time zone. A schedule that is new or was changed begins at the current time.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use cleave_common::document::{Backup, Declaration, Document, Format, SetAside, decode_lines, encode_lines};
use cleave_protocol::QueueName;

use super::Schedule;

const DAY_MS: i64 = 24 * 3_600_000;

pub(in crate::queue) const SENT_TIMES: Document<BTreeMap<QueueName, Handled>, SetAside> = Document {
    declaration: Declaration {
        name: "schedules.sent",
        backup: Backup::BeforeQueues,
        is_replicated: true,
        has_id: false,
        risk: "schedules do not send the messages that they missed while the node was down",
    },
    format: Format {
        decode: |bytes| decode_lines(bytes, parse_line),
        encode: |schedules| encode_lines(schedules.iter().map(format_line)),
    },
    on_damage: SetAside,
};

/// Handled times of all schedules.
#[derive(Debug)]
pub(super) struct SentTimes {
    data: PathBuf,
    schedules: BTreeMap<QueueName, Handled>,
    has_changed: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::queue) struct Handled {
    /// All times up to this one were sent or given up.
    until_ms: i64,
    /// Cron expression and time zone.
    times: String,
}

fn parse_line(line: &str) -> Option<(QueueName, Handled)> {
    let mut parts = line.splitn(3, ' ');
    let name = QueueName::parse(parts.next()?).ok()?;
    let handled = Handled {
        until_ms: parts.next()?.parse().ok()?,
        times: parts.next()?.to_owned(),
    };
    Some((name, handled))
}

fn format_line((name, handled): (&QueueName, &Handled)) -> String {
    format!("{name} {} {}", handled.until_ms, handled.times)
}

impl SentTimes {
    /// Reads the file in a data directory, if there is one.
    pub(super) fn read(data: &Path) -> Self {
        Self {
            data: data.to_owned(),
            schedules: SENT_TIMES.read(data).unwrap_or_default(),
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

    /// Writes the times of these schedules, if any has changed.
    pub(super) async fn save(&mut self, schedules: &[Schedule]) {
        if !std::mem::take(&mut self.has_changed) {
            return;
        }
        let is_configured = |name: &QueueName| schedules.iter().any(|schedule| schedule.name == *name);
        self.schedules.retain(|name, _| is_configured(name));

        let data = self.data.clone();
        let times = self.schedules.clone();
        let _ = tokio::task::spawn_blocking(move || SENT_TIMES.write_or_warn(&data, &times)).await;
    }
}
