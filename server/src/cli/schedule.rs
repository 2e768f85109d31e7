//! `cleave schedule`: lists schedules with their next messages.

use clap::Subcommand;
use cleave_common::clock::Clock;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::schedules::Schedule;

use super::Remote;
use super::error::Error;
use super::output::{Table, or_dash, time, time_between};
use super::show::ShowArgs;

/// The verbs of `cleave schedule`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Each section [schedule.NAME] of cleave.toml sends a message regularly.

EXAMPLES:
  cleave schedule ls            when each schedule sends its next message
  cleave schedule ls --json")]
pub(super) enum ScheduleCommand {
    /// List schedules with the times of their next and last messages
    #[command(after_help = "LAST is the last message that this node has sent since its start.")]
    Ls(Remote),
    /// Show a schedule
    Show(ShowArgs),
}

pub(super) async fn run(command: &ScheduleCommand) -> Result<(), Error> {
    match command {
        ScheduleCommand::Ls(remote) => remote.print_list(&endpoints::SCHEDULES, table).await,
        ScheduleCommand::Show(args) => {
            args.run(
                "schedule",
                &endpoints::SCHEDULES,
                |item| item.name.as_str(),
                table,
            )
            .await
        }
    }
}

fn table(schedules: &[Schedule]) -> Table<'_, Schedule> {
    table_at(schedules, Clock::system().unix_ms())
}

fn table_at(schedules: &[Schedule], now_ms: i64) -> Table<'_, Schedule> {
    let next = |next_ms| format!("{} (in {})", time(next_ms), time_between(now_ms, next_ms));
    let last = |last_ms| format!("{} ago", time_between(last_ms, now_ms));
    Table::new(schedules)
        .if_empty("no schedules; add a section [schedule.NAME] to cleave.toml\n")
        .left("SCHEDULE", |schedule| &schedule.name)
        .left("SENDS TO", |schedule| match (&schedule.queue, &schedule.topic) {
            (Some(queue), _) => format!("queue {queue}"),
            (None, Some(topic)) => format!("topic {topic}"),
            (None, None) => "-".to_owned(),
        })
        .left("CRON", |schedule| &schedule.cron)
        .left("TIME ZONE", |schedule| &schedule.timezone)
        .left("NEXT", |schedule| or_dash(schedule.next_unix_ms.map(next)))
        .left("LAST", |schedule| or_dash(schedule.last_unix_ms.map(last)))
        .notes(|schedule| {
            let problem = schedule.problem.as_ref();
            problem.map(|problem| format!("the last message could not be sent: {problem}"))
        })
        .optional(&["TIME ZONE", "SENDS TO", "LAST"])
}

#[cfg(test)]
mod tests {
    use cleave_protocol::QueueName;

    use super::*;

    #[test]
    fn lists_times_and_problems() {
        let schedule = Schedule {
            name: QueueName::parse("report").unwrap(),
            queue: Some(QueueName::parse("reports").unwrap()),
            topic: None,
            cron: "30 9 * * *".to_owned(),
            timezone: "UTC".to_owned(),
            next_unix_ms: Some(1_795_339_800_000),
            last_unix_ms: None,
            problem: Some("the queue is full".to_owned()),
        };
        let expected = "\
SCHEDULE  SENDS TO       CRON        TIME ZONE  NEXT                                     LAST
report    queue reports  30 9 * * *  UTC        2026-11-22T09:30:00.000Z (in 2 min 0 s)  -

report: the last message could not be sent: the queue is full
";
        assert_eq!(table_at(&[schedule], 1_795_339_680_000).render(), expected);
    }
}
