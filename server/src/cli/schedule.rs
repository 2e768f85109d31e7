//! `cleave schedule`: lists schedules with their next messages.

use clap::{Args, Subcommand};
use cleave_core::clock::Clock;
use cleave_core::text::escape;
use protocol::api::endpoints;
use protocol::api::schedules::Schedule;
use protocol::format::age;

use super::Remote;
use super::error::Error;
use super::output::{Table, time};
use super::show::ShowArgs;

/// Arguments of `cleave schedule`.
#[derive(Debug, Args)]
#[command(after_help = "\
Each section [schedule.NAME] of cleave.toml sends a message regularly.

EXAMPLES:
  cleave schedule ls            when each schedule sends its next message
  cleave schedule ls --json")]
pub(super) struct ScheduleArgs {
    #[command(subcommand)]
    command: ScheduleCommand,
}

#[derive(Debug, Subcommand)]
enum ScheduleCommand {
    /// List schedules with the times of their next and last messages
    #[command(after_help = "LAST is the last message that this node has sent since its start.")]
    Ls {
        #[command(flatten)]
        remote: Remote,
    },
    /// Show a schedule
    Show(ShowArgs),
}

pub(super) async fn run(args: &ScheduleArgs) -> Result<(), Error> {
    let remote = match &args.command {
        ScheduleCommand::Ls { remote } => remote,
        ScheduleCommand::Show(args) => {
            return args
                .run("schedule", &endpoints::SCHEDULES, |item| item.name.as_str())
                .await;
        }
    };
    let now_ms = Clock::system().unix_ms();
    remote
        .print_list(&endpoints::SCHEDULES, |items| table(items, now_ms))
        .await
}

fn table(schedules: &[Schedule], now_ms: i64) -> String {
    if schedules.is_empty() {
        return "no schedules; add a section [schedule.NAME] to cleave.toml\n".to_owned();
    }
    let heading = &["SCHEDULE", "SENDS TO", "CRON", "TIME ZONE", "NEXT", "LAST"];
    let mut table = Table::new(heading, &[]);
    let mut notes = String::new();
    for schedule in schedules {
        let destination = match (&schedule.queue, &schedule.topic) {
            (Some(queue), _) => format!("queue {queue}"),
            (None, Some(topic)) => format!("topic {topic}"),
            (None, None) => "-".to_owned(),
        };
        let next = schedule.next_unix_ms.map(|next_ms| {
            let wait_ms = next_ms.saturating_sub(now_ms).max(0).unsigned_abs();
            format!("{} (in {})", time(next_ms), age(wait_ms))
        });
        let last = schedule.last_unix_ms.map(|last_ms| {
            let age_ms = now_ms.saturating_sub(last_ms).max(0).unsigned_abs();
            format!("{} ago", age(age_ms))
        });
        table.row([
            schedule.name.to_string(),
            destination,
            schedule.cron.clone(),
            schedule.timezone.clone(),
            next.unwrap_or_else(|| "-".to_owned()),
            last.unwrap_or_else(|| "-".to_owned()),
        ]);
        if let Some(problem) = &schedule.problem {
            notes.push_str(&format!(
                "{}: the last message could not be sent: {}\n",
                schedule.name,
                escape(problem)
            ));
        }
    }
    table.render_with_notes(&notes)
}

#[cfg(test)]
mod tests {
    use protocol::QueueName;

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
        assert_eq!(table(&[schedule], 1_795_339_680_000), expected);
    }
}
