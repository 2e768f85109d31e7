//! Form that makes a subscribed queue receive messages of its topic again.

use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{Queue, ReplayRequest};
use leptos::prelude::*;

use crate::app::api;
use crate::app::components::{confirm, period_fields};
use crate::app::live::live;
use crate::format;

/// Starting points with their labels. The last two need a value.
const STARTS: [(&str, &str); 4] = [
    ("earliest", "All kept messages"),
    ("latest", "Only new messages; skip the others"),
    ("offset", "Messages from an offset on"),
    ("time", "Messages from a time on"),
];

pub fn form(name: &QueueName, queue: Memo<Option<Queue>>) -> AnyView {
    let live = live();
    let start = RwSignal::new("earliest".to_owned());
    let value = RwSignal::new(String::new());
    let replayed = RwSignal::new(None::<u64>);
    let path = StoredValue::new(endpoints::REPLAY_QUEUE.at(name));
    let request = move || start.with_untracked(|start| value.with_untracked(|value| parse(start, value)));
    let lag = move || queue.with_untracked(|queue| queue.as_ref().map_or(0, |queue| queue.lag));
    let prepare = move |question: confirm::Question| match request() {
        Ok(ReplayRequest::Latest) => match lag() {
            0 => question.fail("The queue has already received all messages.".to_owned()),
            lag => question.ask(format!(
                "The queue will never receive the {} that it is behind.",
                format::plural(lag, "message", "messages")
            )),
        },
        Ok(_) => question.ask("The queue also receives messages that it has already processed.".to_owned()),
        Err(error) => question.fail(error),
    };
    let act = move |error: RwSignal<Option<String>>| {
        let Ok(request) = request() else { return };
        replayed.set(None);
        api::submit(path.get_value(), request, error, move |count| {
            let _ = replayed.try_set(Some(count.messages));
            live.fetch_queues();
        });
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
            {confirm::button_after("Replay", "replay", prepare, act)}
            <span class="small soft" role="status">{outcome}</span>
        </div>
    }
    .into_any()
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
