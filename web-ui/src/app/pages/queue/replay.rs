//! Form that makes a subscribed queue receive messages of its topic again.

use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{MessageCount, ReplayRequest};
use leptos::prelude::*;

use super::changes::Changes;
use crate::app::api;
use crate::app::components::confirm::{self, Proposal};
use crate::app::components::period_fields;
use crate::{format, queues};

/// Starting points with their labels. The last two need a value.
const STARTS: [(&str, &str); 4] = [
    ("earliest", "All kept messages"),
    ("latest", "Only new messages; skip the others"),
    ("offset", "Messages from an offset on"),
    ("time", "Messages from a time on"),
];

pub fn form(name: &QueueName, changes: Changes) -> AnyView {
    let start = RwSignal::new("earliest".to_owned());
    let value = RwSignal::new(String::new());
    let replayed = RwSignal::new(None::<u64>);
    let name = name.clone();
    // A question belongs to the choice for which it was asked.
    let button = move || {
        let request = parse(&start.get(), &value.get());
        let endpoint = endpoints::REPLAY_QUEUE.at(&name);
        let name = name.clone();
        let propose = move || {
            let _ = replayed.try_set(None);
            propose(name.clone(), request.clone())
        };
        confirm::conditional(
            "Replay",
            "replay",
            endpoint,
            propose,
            move |count: MessageCount| {
                let _ = replayed.try_set(Some(count.messages));
                changes.announce();
            },
        )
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

async fn propose(
    name: QueueName,
    chosen: Result<ReplayRequest, String>,
) -> Result<Proposal<ReplayRequest>, String> {
    let chosen = chosen?;
    let topics = api::fetch(&endpoints::TOPICS)
        .await
        .map_err(|problem| problem.detail)?;
    let (topic, subscriber) = queues::subscription(&topics.items, &name)?;
    let (text, body) = queues::replay_question(topic, subscriber, chosen)?;
    let etag = subscriber.etag.clone();
    Ok(Proposal { text, etag, body })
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
