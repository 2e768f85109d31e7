//! `cleave queue`: lists queues, shows and sends messages, and controls how queues are processed.

mod lines;
mod moves;
mod publish;
mod selection;
mod show;

use clap::{Args, Subcommand};
use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{Paused, ReplayRequest};
use cleave_protocol::format::plural;

use super::Remote;
use super::error::Error;
use super::moment::parse_time;
use super::{ls, work};

pub(super) use publish::{MessageArgs, send};

/// The verbs of `cleave queue`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
EXAMPLES:
  cleave queue ls                                   queues, their problems, and their queue engines
  cleave queue show checkout.email --state dead     the dead-letter queue, with each message's last error
  cleave queue show checkout.email 17               one message with its content and failed attempts
  cleave queue retry checkout.email                 retry all dead messages
  cleave queue retry checkout.email 17 18           retry only these
  cleave queue retry checkout.email --error timeout --since 1h
  cleave queue publish news 'Hello' --delay 10s     send a message to the handler of a queue
  cleave queue pause news                           accept messages, but do not process them
  cleave queue purge news --state dead --yes        delete all dead messages
  cleave queue move news --to redis://host          store its messages in another queue engine
  cleave queue work news                            process messages in the foreground")]
pub(super) enum QueueCommand {
    /// List queues, and any problems that block them
    #[command(after_help = "DONE and FAILED count the attempts of this node since its start.")]
    Ls(Remote),
    /// List a queue's messages, newest first, or show one with its content
    Show(show::ShowArgs),
    /// Show the newest message with its content, headers and failed attempts
    Peek(show::PeekArgs),
    /// Send a message, or one for each line of a file
    Publish(publish::PublishArgs),
    /// Retry messages in the dead-letter queue, with a fresh set of attempts
    Retry(selection::RetryArgs),
    /// Delete messages, including those that are being processed
    #[command(alias = "delete")]
    Rm(selection::DeleteArgs),
    /// Delete all messages of a queue
    Purge(selection::PurgeArgs),
    /// Process messages in the foreground, and print each attempt
    #[command(after_help = work::NOTES)]
    Work {
        /// Queue name
        queue: QueueName,

        #[command(flatten)]
        options: work::Options,
    },
    /// Process no more messages; the queue still accepts new ones
    Pause(ControlArgs),
    /// Process messages again after `pause`
    Resume(ControlArgs),
    /// Receive messages of the queue's topic again
    Replay(ReplayArgs),
    /// Move a queue to another queue engine, without downtime
    Move(moves::MoveArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave queue pause checkout.email     running attempts are finished
  cleave queue resume checkout.email")]
pub(super) struct ControlArgs {
    /// Queue name
    queue: QueueName,

    #[command(flatten)]
    remote: Remote,
}

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave queue replay newsletter --from earliest               all messages that the topic keeps
  cleave queue replay newsletter --from 1200                   from the message with this offset
  cleave queue replay newsletter --from 2026-11-22T09:30:00Z   from this time
  cleave queue replay newsletter --from latest                 skip messages that were not received yet")]
pub(super) struct ReplayArgs {
    /// Queue that receives the messages of a topic
    queue: QueueName,

    /// Start: `earliest`, `latest`, an offset, an age such as `10m`, or a time
    #[arg(long, value_name = "START", value_parser = replay_start)]
    from: ReplayRequest,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(command: &QueueCommand) -> Result<(), Error> {
    match command {
        QueueCommand::Ls(remote) => remote.print_list(&endpoints::QUEUES, ls::queues).await,
        QueueCommand::Show(args) => show::show(args).await,
        QueueCommand::Peek(args) => show::peek(args).await,
        QueueCommand::Publish(args) => publish::publish(args).await,
        QueueCommand::Retry(args) => selection::retry(args).await,
        QueueCommand::Rm(args) => selection::delete(args).await,
        QueueCommand::Purge(args) => selection::purge(args).await,
        QueueCommand::Work { queue, options } => work::work(queue, options).await,
        QueueCommand::Pause(args) => set_paused(args, true).await,
        QueueCommand::Resume(args) => set_paused(args, false).await,
        QueueCommand::Replay(args) => replay(args).await,
        QueueCommand::Move(args) => moves::run(args).await,
    }
}

async fn set_paused(args: &ControlArgs, paused: bool) -> Result<(), Error> {
    let client = args.remote.client().waiting(selection::CHANGE_TIMEOUT);
    let set = client
        .send(&endpoints::PAUSE_QUEUE.at(&args.queue), &Paused { paused })
        .await?;
    let state = if set.paused { "paused" } else { "resumed" };
    args.remote.print(&set, &format!("{}: {state}\n", args.queue))
}

async fn replay(args: &ReplayArgs) -> Result<(), Error> {
    let client = args.remote.client().waiting(selection::CHANGE_TIMEOUT);
    let count = client
        .send(&endpoints::REPLAY_QUEUE.at(&args.queue), &args.from)
        .await?;
    let text = format!(
        "{} will receive {}\n",
        args.queue,
        plural(count.messages, "message", "messages")
    );
    args.remote.print(&count, &text)
}

fn replay_start(text: &str) -> anyhow::Result<ReplayRequest> {
    match (text, text.parse::<i64>()) {
        ("earliest", _) => Ok(ReplayRequest::Earliest),
        ("latest", _) => Ok(ReplayRequest::Latest),
        (_, Ok(offset @ 1..)) => Ok(ReplayRequest::Offset(offset)),
        (_, Ok(_)) => anyhow::bail!("offsets count from 1"),
        _ => match parse_time(text) {
            Ok(ms) => Ok(ReplayRequest::TimeUnixMs(ms.cast_signed())),
            Err(error) => anyhow::bail!("{error}; or write `earliest`, `latest` or an offset"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_start_of_replay() {
        assert_eq!(replay_start("latest").unwrap(), ReplayRequest::Latest);
        assert_eq!(replay_start("12").unwrap(), ReplayRequest::Offset(12));
        assert_eq!(
            replay_start("2026-11-22T09:30:00Z").unwrap(),
            ReplayRequest::TimeUnixMs(1_795_339_800_000)
        );
        for text in ["", "0", "-1", "oldest"] {
            assert!(replay_start(text).is_err(), "{text}");
        }
    }
}
