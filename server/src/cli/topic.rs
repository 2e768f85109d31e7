//! `cleave topic`: lists topics, and publishes messages.

use clap::{Args, Subcommand};
use cleave_common::clock::Clock;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::Topic;
use cleave_protocol::{QueueName, suggest};

use super::Remote;
use super::error::{Error, failed};
use super::output::{Table, list, or_dash, time_between};
use super::queue::{MessageArgs, send};
use super::show::ShowArgs;

/// The verbs of `cleave topic`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Every queue with `topic = \"NAME\"` in its section of cleave.toml receives all messages of that topic.

EXAMPLES:
  cleave topic ls                        topics, and how far each queue is behind
  cleave topic publish news 'Hello'
  cleave topic publish news --lines news.jsonl
  cleave queue replay newsletter --from earliest")]
pub(super) enum TopicCommand {
    /// List topics with the queues that receive their messages
    Ls(Remote),
    /// Show a topic
    Show(ShowArgs),
    /// Publish a message, or one for each line of a file
    Publish(Box<PublishArgs>),
}

#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave topic publish news 'Hello'
  cleave topic publish news --file a.html --header content-type:text/html")]
pub(super) struct PublishArgs {
    /// Topic name
    topic: QueueName,

    #[command(flatten)]
    message: MessageArgs,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(command: &TopicCommand) -> Result<(), Error> {
    match command {
        TopicCommand::Ls(remote) => remote.print_list(&endpoints::TOPICS, table).await,
        TopicCommand::Show(args) => {
            args.run("topic", &endpoints::TOPICS, |topic| topic.name.as_str(), table)
                .await
        }
        TopicCommand::Publish(args) => publish(args).await,
    }
}

async fn publish(
    PublishArgs {
        topic,
        message,
        remote,
    }: &PublishArgs,
) -> Result<(), Error> {
    let sent = send(&endpoints::PUBLISH_MESSAGE, topic, message, remote).await;
    if let Err(error @ Error::Api(_)) = &sent
        && let Ok(known) = remote.client().fetch(&endpoints::TOPICS).await
        && let Some(meant) = suggest(
            topic.as_str(),
            known.items.iter().map(|known| known.name.as_str()),
        )
        && meant != topic.as_str()
    {
        return Err(failed!("{error}; did you mean `{meant}`?"));
    }
    sent
}

fn table(topics: &[Topic]) -> Table<'_, Topic> {
    let now_ms = Clock::system().unix_ms();
    Table::new(topics)
        .if_empty("no topics; add a queue with `topic = \"NAME\"` to cleave.toml\n")
        .left("TOPIC", |topic| &topic.name)
        .right("MESSAGES", |topic| topic.figure(topic.messages.to_string()))
        .right("NEWEST", |topic| topic.figure(topic.last_offset.to_string()))
        .right("OLDEST", |topic| {
            topic.figure(or_dash(topic.oldest_unix_ms.map(|ms| time_between(ms, now_ms))))
        })
        .left("QUEUES", |topic| {
            list(topic.queues.iter().map(|subscriber| match subscriber.lag {
                0 => subscriber.queue.to_string(),
                lag => format!("{} ({lag} behind)", subscriber.queue),
            }))
        })
        .notes(|topic| &topic.problem)
        .optional(&["NEWEST"])
}
