//! Topics with their subscribed queues, and the form that publishes a message.

use std::time::Duration;

use cleave_protocol::QueueName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::queues::{Subscriber, Topic};
use leptos::prelude::*;

use crate::app::components::async_state;
use crate::app::components::lab_deployment::Deployment;
use crate::app::components::table::{self, Column};
use crate::app::lesson::Lesson;
use crate::app::live::{FetchState, fetch_items_into, fetch_repeatedly};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::pages::queue::changes::Changes;
use crate::app::pages::queue::send::{self, Target};
use crate::app::shell;
use crate::format;

const COLUMNS: [Column<'static>; 6] = [
    Column::new("topic", "", "The name of the topic."),
    Column::new("kept messages", "num", "Messages that the topic still retains."),
    Column::new(
        "newest offset",
        "num wide",
        "Position of the newest message in the topic, or 0 if there never was one.",
    ),
    Column::new(
        "kept since",
        "num wide",
        "When the oldest retained message was published.",
    ),
    Column::new(
        "subscribed queues",
        "",
        "The queues that receive every message, each with its lag: the messages that it has not received \
         yet.",
    ),
    Column::new(
        "publish",
        "unnamed",
        "Opens a form that publishes a message to the topic.",
    ),
];

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);

type Topics = RwSignal<FetchState<Vec<Topic>>>;

pub fn card() -> AnyView {
    let topics: Topics = RwSignal::new(FetchState::Loading);
    let read = move || fetch_items_into(topics, endpoints::TOPICS);
    fetch_repeatedly(read, REFRESH_INTERVAL);

    let example = Deployment::new("pubsub", Lesson::Topics);
    let empty = move || {
        if example.is_available() {
            return example.offer_as("No topics yet, but there is an example", "Try publish/subscribe");
        }
        async_state::empty(
            "No topics yet",
            "Every queue that subscribes to a topic receives all of its messages. Add this to cleave.toml and restart:",
            "[queue.newsletter]\ntopic = \"news\"\nhandler = \"mailer\"",
        )
    };
    view! {
        <section class="card flush" aria-label="Topics">
            <h2 class="card-title">"Topics"</h2>
            {async_state::list(topics, read, empty, move || table(topics))}
            <div class="topic-example">
                <Show when=move || example.is_running()>
                    <p class="small soft">
                        "Publish a message to news: both subscribers log it. Stop "<a href="/handlers/search-1">"search-1"</a>
                        " and publish again: its queue keeps the message, and the other does not wait."
                    </p>
                </Show>
                {example.controls()}
            </div>
        </section>
    }
    .into_any()
}

fn table(topics: Topics) -> AnyView {
    let names = move || topics.map_items(|topic| topic.name.clone());
    view! {
        <table class="rows topics">
            {table::head(&COLUMNS)}
            <For each=names key=Clone::clone children=move |name| row(topics, name) />
        </table>
        {table::explanations(&COLUMNS)}
    }
    .into_any()
}

fn row(topics: Topics, name: QueueName) -> AnyView {
    let wanted = name.clone();
    let topic = Memo::new(move |_| topics.find_item(|topic| topic.name == wanted));
    let text = move |cell: fn(&Topic) -> String| move || topic.map(cell);
    let queues = move || {
        topic.with(|topic| {
            let queues = topic.iter().flat_map(|topic| &topic.queues);
            queues.map(|queue| queue.queue.clone()).collect::<Vec<_>>()
        })
    };
    let is_open = RwSignal::new(false);
    let target = StoredValue::new(name.clone());
    let form = move || {
        is_open.get().then(|| {
            let form = send::form(Target::Topic(target.get_value()), Changes::new());
            view! { <tr class="topic-form"><td colspan="6">{form}</td></tr> }
        })
    };
    view! {
        <tbody data-topic=name.to_string()>
            <tr>
                <td><span class="strong" data-row="" tabindex="0">{name.to_string()}</span></td>
                <td class="num">{text(|topic| topic.figure(format::count(topic.messages)))}</td>
                <td class="num wide">{text(|topic| topic.figure(topic.last_offset.to_string()))}</td>
                <td class="num wide">{text(|topic| topic.figure(kept_since(topic)))}</td>
                <td><ul class="subscribers"><For each=queues key=Clone::clone children=move |queue| subscriber(topic, queue) /></ul></td>
                <td class="num">
                    <button class="btn tiny" data-action="publish" aria-expanded=move || is_open.get().to_string()
                        on:click=move |_| is_open.update(|is_open| *is_open = !*is_open)>"Publish"</button>
                </td>
            </tr>
            {form}
        </tbody>
    }
    .into_any()
}

fn kept_since(topic: &Topic) -> String {
    let oldest = topic.oldest_unix_ms.and_then(|ms| u64::try_from(ms).ok());
    oldest.map_or_else(|| "–".to_owned(), shell::moment)
}

/// Returns a subscribed queue with the number of messages that it has not received yet.
fn subscriber(topic: Memo<Option<Topic>>, name: QueueName) -> AnyView {
    let href = format!("/queues/{name}");
    let label = name.to_string();
    let lag = move || {
        topic.and_then(|topic| {
            let queue = topic.queues.iter().find(|queue| queue.queue == name)?;
            Some(topic.figure(lag_text(queue)))
        })
    };
    view! { <li><a href=href>{label}</a> " " <span class="small soft">{lag}</span></li> }.into_any()
}

fn lag_text(queue: &Subscriber) -> String {
    match queue.lag {
        0 => "has received all".to_owned(),
        lag => format!("{} behind", format::count(lag)),
    }
}
