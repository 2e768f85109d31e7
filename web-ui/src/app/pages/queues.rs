//! Queues page: all queues with their load, waits and obstacles, and the topics with their subscribed queues.

mod topics;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::Queue;
use leptos::prelude::*;

use crate::app::components::table::{self, Column};
use crate::app::components::{async_state, badges};
use crate::app::live::{Live, live};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::shell;
use crate::format;
use crate::queues::{self, Obstacle, WAIT_WARNING_MS};

const COLUMNS: [Column<'static>; 11] = [
    Column::new(
        "queue",
        "",
        "The name of the queue, with its queue engine, its durability and its topic if it has one.",
    ),
    Column::new("ready", "num", "Waiting messages that can be processed now."),
    Column::new(
        "delayed",
        "num wide",
        "Waiting messages that are held back by a delay, by the backoff before a retry, or by an earlier one with their order key.",
    ),
    Column::new(
        "processing",
        "num wide",
        "Messages that a consumer has leased and not yet finished.",
    ),
    Column::new(
        "dead",
        "num",
        "Messages in the dead-letter queue. They get no further attempt unless you retry them.",
    ),
    Column::new("in", "num", "Messages enqueued per second in the last 10 s."),
    Column::new("out", "num", "Messages processed per second in the last 10 s."),
    Column::new(
        "done since start",
        "num wide",
        "Messages processed since Cleave started. The tab Done of a queue has those that are still kept.",
    ),
    Column::new(
        "unsuccessful attempts",
        "num wide",
        "Attempts that have not succeeded since Cleave started. One message can fail several times. In a refused or stopped attempt, the handler did not run.",
    ),
    Column::new(
        "oldest",
        "num wide",
        "Time since the oldest ready, delayed or processing message was sent.",
    ),
    Column::new(
        "wait",
        "num wide",
        "Estimated wait of a new message: the ready messages divided by those processed per second.",
    ),
];

/// Number of queues that a warning names. It only counts more of them.
const NAMED_MAX: usize = 3;

pub fn page() -> AnyView {
    shell::set_title("Queues");
    let live = live();
    let title = move || {
        live.queues
            .map_or("Queues".to_owned(), |list| queues::headline(list))
    };
    let about = format!(
        "After its last failed attempt, a message is dead: it stays in the dead-letter queue, where you can \
         retry it. “Long wait” marks queues in which a message has been ready for more than {} s.",
        WAIT_WARNING_MS / 1_000
    );
    let empty = || {
        async_state::empty(
            "No queues yet",
            "Calls of a function without a result can wait in a queue. Name their caller and their interface in cleave.toml, and restart:",
            "[edge.\"CALLER -> PACKAGE/INTERFACE\"]\nvia = \"queue\"",
        )
    };
    view! {
        {badges::page_header(title, about, ())}
        <section class="card flush" aria-label="Queues">
            {async_state::list(live.queues, move || live.fetch_queues(), empty, move || table(live))}
        </section>
        {topics::card()}
    }
    .into_any()
}

/// Returns the current state of a queue, or `None` while it is not known.
pub fn find(live: Live, name: QueueName) -> Memo<Option<Queue>> {
    Memo::new(move |_| live.queues.find_item(|queue| queue.name == name))
}

/// Returns what hinders a queue.
pub fn obstacle(live: Live, queue: Memo<Option<Queue>>) -> Memo<Option<Obstacle>> {
    Memo::new(move |_| {
        let queue = queue.get()?;
        let edges = live.edges.read();
        let handlers = live.handlers.read();
        queues::main_obstacle(&queue, edges.items(), handlers.ready().map(Vec::as_slice))
    })
}

/// Returns a warning for each engine that can lose accepted messages.
fn durability_warnings(live: Live) -> AnyView {
    let warnings = Memo::new(move |_| {
        live.queues.with(|list| {
            let weak = queues::weak_engines(list.items()).into_iter();
            weak.map(|(engine, names)| {
                let affected = match names.len() {
                    0..=NAMED_MAX => format::list(&names),
                    count => format::plural(count as u64, "queue", "queues"),
                };
                let risk = queues::durability_risk(engine).unwrap_or_default();
                let text = format!("{} at {}: {risk}", engine.name, engine.address);
                (format!("Messages in {affected} can be lost"), text)
            })
            .collect::<Vec<_>>()
        })
    });
    let warning = |(title, text): (String, String)| {
        view! { <div class="note queue-note" data-note="durability"><h2>{title}</h2><p>{text}</p></div> }
    };
    (move || warnings.get().into_iter().map(warning).collect_view()).into_any()
}

fn table(live: Live) -> AnyView {
    let names = move || live.queues.map_items(|queue| queue.name.clone());
    let rows = view! { <For each=names key=Clone::clone children=move |name| row(live, name) /> };
    view! { {durability_warnings(live)} {table::table("rows", &COLUMNS, rows)} }.into_any()
}

fn row(live: Live, name: QueueName) -> AnyView {
    let queue = find(live, name.clone());
    let text = move |cell: fn(&Queue) -> String| move || queue.map(cell);
    let is = move |test: fn(&Queue) -> bool| move || queue.is_some_and(test);
    let obstacle = obstacle(live, queue);
    let hindered = move || {
        obstacle.map(|obstacle| {
            view! { <span class="state warn" title=obstacle.text.clone()>{obstacle.label}</span> }
        })
    };
    let long_wait = is(queues::is_waiting_long);
    view! {
        <tr data-queue=name.to_string()>
            <td>
                <a class="row-link" data-row="" href=format!("/queues/{name}")>
                    <span class="queue-dots" aria-hidden="true"></span>{name.to_string()}
                </a>
                " " {hindered}
                <span class="state warn" data-warning="wait" hidden=move || !long_wait()>"long wait"</span>
                <p class="small faint wide">{text(origin)}</p>
            </td>
            <td class="num">{text(|queue| queue.figure(format::count(queue.ready)))}</td>
            <td class="num wide">{text(|queue| queue.figure(format::count(queue.delayed)))}</td>
            <td class="num wide">{text(|queue| queue.figure(format::count(queue.leased)))}</td>
            <td class="num" class:bad=is(|queue| queue.dead > 0)>{text(|queue| queue.figure(format::count(queue.dead)))}</td>
            <td class="num">{text(|queue| format::rate(queue.enqueue_rate_per_s))}</td>
            <td class="num">{text(|queue| format::rate(queue.done_rate_per_s))}</td>
            <td class="num wide">{text(|queue| format::count(queue.done))}</td>
            <td class="num wide">{text(queues::unsuccessful_attempts)}</td>
            <td class="num wide" class:warn=is(queues::is_waiting_long)>{text(oldest)}</td>
            <td class="num wide">{text(expected_wait)}</td>
        </tr>
    }
    .into_any()
}

/// Returns the engine with its guarantee, and the topic with the number of messages that the queue still has to receive.
fn origin(queue: &Queue) -> String {
    let engine = queue
        .engine
        .as_ref()
        .map(|engine| format!("{}, durability: {}", engine.name, engine.durability));
    let topic = queue.topic.as_ref().map(|topic| match queue.lag {
        0 => format!("topic {topic}"),
        lag => format!("topic {topic}, {} behind", format::count(lag)),
    });
    let parts: Vec<String> = engine.into_iter().chain(topic).collect();
    parts.join(" · ")
}

/// Returns the age of the oldest message that is neither done nor dead.
pub fn oldest(queue: &Queue) -> String {
    queue.figure(queue.oldest_ms.map_or_else(|| "–".to_owned(), format::age))
}

/// Returns the estimated wait of a new message.
pub fn expected_wait(queue: &Queue) -> String {
    queues::expected_wait_ms(queue).map_or_else(|| "–".to_owned(), |ms| format!("≈ {}", format::age(ms)))
}
