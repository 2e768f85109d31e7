//! `cleave topic`: lists topics, and publishes messages.

use clap::{Args, Subcommand};
use cleave_core::clock::Clock;
use cleave_core::text::escape;
use protocol::QueueName;
use protocol::api::endpoints;
use protocol::api::queues::Topic;
use protocol::format::age;

use super::Remote;
use super::error::Error;
use super::output::{Table, list};
use super::queue::{MessageArgs, send};
use super::show::ShowArgs;

/// Arguments of `cleave topic`.
#[derive(Debug, Args)]
#[command(after_help = "\
Every queue with `topic = \"NAME\"` in its section of cleave.toml receives all messages of that topic.

EXAMPLES:
  cleave topic ls                        topics, and how far each queue is behind
  cleave topic publish news 'Hello'
  cleave topic publish news --lines news.jsonl
  cleave queue replay newsletter --from earliest")]
pub(super) struct TopicArgs {
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// List topics with the queues that receive their messages
    Ls {
        #[command(flatten)]
        remote: Remote,
    },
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
struct PublishArgs {
    /// Topic name
    topic: QueueName,

    #[command(flatten)]
    message: MessageArgs,

    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &TopicArgs) -> Result<(), Error> {
    match &args.command {
        TopicCommand::Ls { remote } => {
            remote
                .print_list(&endpoints::TOPICS, |items| {
                    table(items, Clock::system().unix_ms())
                })
                .await
        }
        TopicCommand::Show(args) => {
            args.run("topic", &endpoints::TOPICS, |topic| topic.name.as_str())
                .await
        }
        TopicCommand::Publish(args) => {
            send(
                &endpoints::PUBLISH_MESSAGE,
                &args.topic,
                &args.message,
                &args.remote,
            )
            .await
        }
    }
}

fn table(topics: &[Topic], now_ms: i64) -> String {
    if topics.is_empty() {
        return "no topics; add a queue with `topic = \"NAME\"` to cleave.toml\n".to_owned();
    }
    let heading = &["TOPIC", "MESSAGES", "NEWEST", "OLDEST", "QUEUES"];
    let mut table = Table::new(heading, &[1, 2, 3]);
    let mut notes = String::new();
    for topic in topics {
        let queues = topic.queues.iter().map(|subscriber| match subscriber.lag {
            0 => subscriber.queue.to_string(),
            lag => format!("{} ({lag} behind)", subscriber.queue),
        });
        let oldest = topic
            .oldest_unix_ms
            .map(|ms| age(now_ms.saturating_sub(ms).max(0).unsigned_abs()));
        table.row([
            topic.name.to_string(),
            topic.figure(topic.messages.to_string()),
            topic.figure(topic.last_offset.to_string()),
            topic.figure(oldest.unwrap_or_else(|| "-".to_owned())),
            list(queues),
        ]);
        if let Some(problem) = &topic.problem {
            notes.push_str(&format!("{}: {}\n", topic.name, escape(problem)));
        }
    }
    table.render_with_notes(&notes)
}
