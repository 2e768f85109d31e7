//! Form that makes a subscribed queue receive messages of its topic again.

use std::ops::Range;

use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::ReplayRequest;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api;
use crate::app::components::{confirm, period_fields};
use crate::app::live::live;
use crate::{format, queues};

/// Starting points with their labels. The last two need a value.
const STARTS: [(&str, &str); 4] = [
    ("earliest", "All kept messages"),
    ("latest", "Only new messages; skip the others"),
    ("offset", "Messages from an offset on"),
    ("time", "Messages from a time on"),
];

/// What the question has named.
#[derive(Clone, Copy)]
enum Subject {
    Replay(ReplayRequest),
    /// Skips the messages before this offset.
    SkipBefore(i64),
}

impl Subject {
    async fn to_request(self, name: &QueueName) -> Result<ReplayRequest, String> {
        match self {
            Self::Replay(request) => Ok(request),
            // A queue that has passed the offset meanwhile would receive later messages twice.
            Self::SkipBefore(end) => behind(name, end).await.map(|_| ReplayRequest::Offset(end)),
        }
    }
}

pub fn form(name: &QueueName) -> AnyView {
    let live = live();
    let start = RwSignal::new("earliest".to_owned());
    let value = RwSignal::new(String::new());
    let replayed = RwSignal::new(None::<u64>);
    let path = StoredValue::new(endpoints::REPLAY_QUEUE.at(name));
    let name = StoredValue::new(name.clone());
    let request = move || start.with_untracked(|start| value.with_untracked(|value| parse(start, value)));
    let prepare = move |question: confirm::Question<Subject>| match request() {
        Ok(ReplayRequest::Latest) => ask_to_skip(question, name.get_value()),
        Ok(request) => {
            let warning = "The queue also receives messages that it has already processed.";
            question.ask(warning.to_owned(), Subject::Replay(request));
        }
        Err(error) => question.fail(error),
    };
    let act = move |subject: Subject, error: RwSignal<Option<String>>| {
        let (name, path) = (name.get_value(), path.get_value());
        replayed.set(None);
        spawn_local(async move {
            match subject.to_request(&name).await {
                Ok(request) => api::submit(path, request, error, move |count| {
                    let _ = replayed.try_set(Some(count.messages));
                    live.fetch_queues();
                }),
                Err(reason) => _ = error.try_set(Some(reason)),
            }
        });
    };
    let button = move || {
        // A question belongs to the choice for which it was asked.
        start.track();
        value.track();
        confirm::button_about("Replay", "replay", prepare, act)
    };
    let options = STARTS.map(|(value, label)| view! { <option value=value>{label}</option> });
    let choose = move |event| {
        value.set(String::new());
        start.set(event_target_value(&event));
    };
    let outcome = move || {
        let count = replayed.get()?;
        Some(format!(
            "{} to receive.",
            format::plural(count, "message", "messages")
        ))
    };
    view! {
        <div class="log-filters queue-replay">
            <select aria-label="Messages to receive" on:change=choose>{options}</select>
            {move || start.with(|start| value_field(start, value))}
            {button}
            <span class="small soft" role="status">{outcome}</span>
        </div>
    }
    .into_any()
}

/// Asks whether to skip the messages that the queue is behind now. It still receives those that are published later.
fn ask_to_skip(question: confirm::Question<Subject>, name: QueueName) {
    spawn_local(async move {
        match behind(&name, i64::MAX).await {
            Ok(offsets) => {
                let messages = format::plural(
                    (offsets.end - offsets.start).unsigned_abs(),
                    "message",
                    "messages",
                );
                let warning = format!("The queue will never receive the {messages} that it is behind.");
                question.ask(warning, Subject::SkipBefore(offsets.end));
            }
            Err(error) => question.fail(error),
        }
    });
}

async fn behind(name: &QueueName, end: i64) -> Result<Range<i64>, String> {
    let topics = api::fetch(&endpoints::TOPICS)
        .await
        .map_err(|problem| problem.detail)?;
    queues::offsets_behind(&topics.items, name, end)
}

/// Returns the field for the offset or the time.
fn value_field(start: &str, value: RwSignal<String>) -> Option<AnyView> {
    let typed = move |event| value.set(event_target_value(&event));
    match start {
        "offset" => Some(
            view! { <input inputmode="numeric" aria-label="Offset" placeholder="offset" on:input=typed /> }
                .into_any(),
        ),
        "time" => Some(
            view! { <input type="datetime-local" step="1" aria-label="Time" on:input=typed /> }.into_any(),
        ),
        _ => None,
    }
}

fn parse(start: &str, value: &str) -> Result<ReplayRequest, String> {
    match start {
        "earliest" => Ok(ReplayRequest::Earliest),
        "latest" => Ok(ReplayRequest::Latest),
        "offset" => match value.trim().parse() {
            Ok(offset) => Ok(ReplayRequest::Offset(offset)),
            Err(_) => Err("Enter an offset, such as 120.".to_owned()),
        },
        _ => {
            let time = period_fields::parse_local(value)
                .and_then(|ms| i64::try_from(ms).ok())
                .ok_or_else(|| "Enter a time.".to_owned())?;
            Ok(ReplayRequest::TimeUnixMs(time))
        }
    }
}
