//! `cleave queue move`: moves a queue to another engine, and shows how far it is.

use std::time::{Duration, Instant};

use clap::Args;
use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{MoveRequest, QueueMove};
use cleave_protocol::format::{count, plural, shell_word};

use crate::cli::Remote;
use crate::cli::error::{Error, failed};
use crate::cli::output::{eprint_line, prefixed};

/// Additional time to connect to the new engine, and to check the messages.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval at which the node is asked for the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum time between two lines about the progress.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
#[command(after_help = "\
The queue stays in use, and running attempts finish. The node does the work: it continues after Ctrl-C, and after a
restart. Afterwards, write the new engine into cleave.toml.

The node first checks that the messages fit. To reverse a move, even one that is still running, move the queue to its
previous engine.

EXAMPLES:
  cleave queue move emails --to redis://queues.example
  cleave queue move emails --to env:QUEUE_URL     the node reads the URL from its environment
  cleave queue move emails --to sqlite            back to the data directory
  cleave queue move emails                        progress of the last move")]
pub(crate) struct MoveArgs {
    /// Queue name
    queue: QueueName,

    /// New queue engine, as in the key `engine` of cleave.toml; without it, show the last move
    #[arg(long, value_name = "URL")]
    to: Option<String>,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &MoveArgs) -> Result<(), Error> {
    let client = args.remote.client();
    let last_move = endpoints::QUEUE_MOVE.at(&args.queue);
    let mut state: QueueMove = match &args.to {
        Some(to) => {
            let start = endpoints::MOVE_QUEUE.at(&args.queue);
            let request = MoveRequest { to: to.clone() };
            client.waiting(CONNECT_TIMEOUT).send(&start, &request).await?
        }
        None => client.fetch(&last_move).await?,
    };
    let mut reported = (Instant::now(), None);
    while !state.is_complete {
        check_target(&args.queue, &state)?;
        let (at, problem) = &reported;
        if !args.remote.json && (at.elapsed() >= REPORT_INTERVAL || *problem != state.problem) {
            eprint_line(&progress(&args.queue, &state));
            reported = (Instant::now(), state.problem);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        state = client.fetch(&last_move).await?;
    }
    args.remote.print(&state, &result(&args.queue, &state))
}

/// Fails if the new engine has lost its data, because waiting would not help.
fn check_target(queue: &QueueName, state: &QueueMove) -> Result<(), Error> {
    if state.is_target_lost {
        return Err(failed!(
            "`{queue}` has stopped moving to {}: it was emptied or exchanged during the move, and has lost the messages \
             that it had by then ({} moved); the others are still in the former engine; \
             put the data back, or run `cleave queue move {queue} --to {}`",
            state.to,
            count(state.copied),
            shell_word(&state.from)
        ));
    }
    Ok(())
}

fn progress(queue: &QueueName, state: &QueueMove) -> String {
    let copied = plural(state.copied, "message", "messages");
    let remaining = state
        .remaining
        .map(|remaining| format!(", {} left", count(remaining)));
    let problem = prefixed("; ", state.problem.as_ref());
    format!(
        "{queue}: {copied} moved{}{problem}",
        remaining.unwrap_or_default()
    )
}

fn result(queue: &QueueName, state: &QueueMove) -> String {
    let copied = plural(state.copied, "message", "messages");
    let mut text = format!("{queue}: {copied} moved from {} to {}\n", state.from, state.to);
    if let Some(setting) = &state.setting {
        text.push_str(&format!("now write {setting} in cleave.toml\n"));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_tells_what_to_write() {
        let queue = QueueName::parse("emails").unwrap();
        let state = QueueMove {
            from: "sqlite".into(),
            to: "redis://host".into(),
            copied: 1,
            remaining: Some(7),
            is_complete: true,
            problem: Some("the server does not respond".into()),
            is_target_lost: false,
            setting: Some("`engine = \"redis://host\"` under [queue.emails]".into()),
        };
        assert_eq!(
            progress(&queue, &state),
            "emails: 1 message moved, 7 left; the server does not respond"
        );
        assert_eq!(
            result(&queue, &state),
            "emails: 1 message moved from sqlite to redis://host\n\
             now write `engine = \"redis://host\"` under [queue.emails] in cleave.toml\n"
        );
    }
}
