//! `Schedule`: sends a message at the times of a cron expression, in a time zone.
//!
//! When clocks go forward, a message at a time that does not exist is sent at the end of the gap. When they go back, it
//! is sent once. Expressions with `*` or a step in the hour or minute follow the clock: they skip the gap, and run in
//! both repeated hours. `runner.rs` sends the messages.

mod progress;
mod runner;
mod sent_times;

use bytes::Bytes;
use cleave_protocol::{HandlerName, InvalidInput, QueueName};
use cleave_queue_engines::{NewMessage, QueueOptions};
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

pub(super) use progress::ScheduleProgress;
pub use runner::ScheduleRunner;
pub(super) use sent_times::SENT_TIMES;

/// Header of a scheduled message. Its value is the name of the schedule.
const SCHEDULE_HEADER: &str = "cleave-schedule";

/// A message that is sent regularly.
#[derive(Debug, Clone, PartialEq)]
pub struct Schedule {
    /// Name, which has the form of a queue name.
    pub name: QueueName,
    pub destination: Destination,
    pub cron: Cron,
    pub time_zone: TimeZone,
    pub body: String,
    pub order_key: Option<String>,
    pub priority: i32,
}

/// Destination of a message.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Destination {
    Queue(QueueName),
    Topic(QueueName),
}

impl Destination {
    pub(super) fn new(is_topic: bool, name: QueueName) -> Self {
        if is_topic { Self::Topic(name) } else { Self::Queue(name) }
    }

    /// Returns the name of the queue or topic.
    pub fn name(&self) -> &QueueName {
        match self {
            Self::Queue(name) | Self::Topic(name) => name,
        }
    }
}

/// Parses a cron expression with five fields, or six with the seconds first.
pub fn parse_cron(text: &str) -> Result<Cron, InvalidInput> {
    let fields = text.split_whitespace().count();
    // An alias such as `@daily` is a single word.
    if !text.starts_with('@') && !(5..=6).contains(&fields) {
        let reason = "write minute, hour, day, month and weekday, such as `30 9 * * MON-FRI`";
        return Err(reason.into());
    }
    // In cron, day and weekday are alternatives only if neither begins with `*`. croner also takes `*/2` as one.
    let mut day_fields = text.split_whitespace().rev().step_by(2).take(2);
    let parser = CronParser::builder()
        .dom_and_dow(day_fields.any(|field| field.starts_with('*')))
        .year(Year::Disallowed)
        .fixed_time_rule(FixedTimeRule::NoWildcard)
        .build();
    let cron = parser.parse(text).map_err(|error| {
        let reason = error.to_string();
        let reason = reason.trim_start_matches("Component error: ");
        format!("not a cron expression: {}", reason.trim_end_matches('.'))
    })?;
    // The search ends after some thousand years, so any start will do.
    let start = Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC);
    match cron.find_next_occurrence(&start, false) {
        Ok(_) => Ok(cron),
        Err(_) => Err("there is no such date; correct the day or the month".into()),
    }
}

/// Parses the name of a time zone in the IANA database.
pub fn parse_time_zone(name: &str) -> Result<TimeZone, InvalidInput> {
    TimeZone::get(name)
        .map_err(|_| "not a time zone; write an IANA name, such as `Europe/Berlin` or `UTC`".into())
}

impl Schedule {
    /// Returns the last time at or before `now_ms`, if there is one.
    fn last_time(&self, now_ms: i64) -> Option<i64> {
        let last = self.cron.find_previous_occurrence(&self.zoned(now_ms)?, true);
        last.ok().map(|time| time.timestamp().as_millisecond())
    }

    /// Returns the first time after `now_ms`, if there is one.
    fn next_time(&self, now_ms: i64) -> Option<i64> {
        let next = self.cron.find_next_occurrence(&self.zoned(now_ms)?, false);
        next.ok().map(|time| time.timestamp().as_millisecond())
    }

    fn zoned(&self, unix_ms: i64) -> Option<ZonedDateTime> {
        let timestamp = Timestamp::from_millisecond(unix_ms).ok()?;
        Some(timestamp.to_zoned_datetime(self.time_zone.clone()))
    }

    /// Returns a text that changes when the times do.
    fn times(&self) -> String {
        let fields = self.cron.as_str().split_whitespace();
        fields.chain([self.zone_name()]).collect::<Vec<_>>().join(" ")
    }

    fn zone_name(&self) -> &str {
        self.time_zone.iana_name().unwrap_or("UTC")
    }

    /// Returns the message for one of the times. Machines with the same schedule use the same dedupe key, so that only
    /// one message is accepted.
    fn message(&self, time_ms: i64, options: &QueueOptions) -> NewMessage {
        let time = Timestamp::from_millisecond(time_ms).unwrap_or_default();
        let body = Bytes::copy_from_slice(self.body.as_bytes());
        NewMessage {
            headers: vec![(SCHEDULE_HEADER.to_owned(), self.name.to_string())],
            priority: self.priority,
            order_key: self.order_key.clone(),
            dedupe_key: Some(format!("schedule:{}:{time}", self.name)),
            ..NewMessage::plain(
                self.destination.name().clone(),
                HandlerName::queue(),
                body,
                options,
            )
        }
    }
}

#[cfg(test)]
mod tests;
