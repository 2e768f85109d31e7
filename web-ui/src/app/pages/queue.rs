//! Queue page: state and charts of a queue, its controls and its messages.
//!
//! The address has the search for messages. Their list does not change while the user works with it.

pub mod changes;
mod charts;
mod control;
mod messages;
mod replay;
pub mod row;
mod search;
mod selection;
pub mod send;

use cleave_protocol::QueueName;
use cleave_protocol::api::queues::{DeliveryFailure, Engine, Queue};
use leptos::prelude::*;

use self::changes::Changes;
use self::control::Panel;
use super::queues::{expected_wait, find, obstacle, oldest};
use crate::app::components::{async_state, badges, prose};
use crate::app::live::{Live, live};
use crate::app::optional::OptionalSignal;
use crate::app::shell;
use crate::{format, queues};

pub fn page(name: QueueName) -> AnyView {
    shell::set_title(name.as_str());
    let live = live();
    let queue = find(live, name.clone());
    let is_known = Memo::new(move |_| queue.is_some());
    let panel: RwSignal<Option<Panel>> = RwSignal::new(None);
    let changes = Changes::new();
    let title = name.to_string();
    let name = StoredValue::new(name);
    let actions = move || {
        is_known
            .get()
            .then(|| control::buttons(name.get_value(), queue, panel, changes))
    };
    let data = move || {
        (move || {
            if is_known.get() {
                body(live, name.get_value(), queue, panel, changes)
            } else {
                missing()
            }
        })
        .into_any()
    };
    view! {
        {badges::page_header(title, about(live, queue), actions)}
        {async_state::single(live.queues, move || live.fetch_queues(), data)}
    }
    .into_any()
}

/// Counters that change whenever a message of the queue changes its state.
pub type Counters = [u64; 7];

/// Returns the counters of a queue. Unlike its other figures, they stay the same while nothing happens.
pub fn counters(queue: Memo<Option<Queue>>) -> Memo<Counters> {
    Memo::new(move |_| {
        queue.map_or([0; 7], |queue| {
            [
                queue.ready,
                queue.delayed,
                queue.leased,
                queue.dead,
                queue.done,
                queue.kept_done,
                queue.failed_attempts,
            ]
        })
    })
}

/// Returns what hinders the queue, or the handlers that receive its messages.
fn about(live: Live, queue: Memo<Option<Queue>>) -> impl Fn() -> AnyView + Send + 'static {
    let obstacle = obstacle(live, queue);
    let receivers = Memo::new(move |_| {
        let queue = queue.get()?;
        let names: Vec<String> = live.edges.with(|edges| {
            let names = queues::receivers(&queue, edges.items()).into_iter();
            names.map(ToString::to_string).collect()
        });
        let tries = format::plural(queue.tries.into(), "attempt", "attempts");
        Some(match names.as_slice() {
            [] => format!("Each message has {tries}."),
            names => format!("Delivered to {}, with {tries} per message.", format::list(names)),
        })
    });
    move || {
        match obstacle.get() {
        Some(obstacle) => {
            view! { <span class="warn" data-obstacle=obstacle.label>{prose::with_code(&obstacle.text)}</span> }.into_any()
        }
        None => receivers.get().into_any(),
    }
    }
}

fn missing() -> AnyView {
    async_state::empty(
        "There is no such queue",
        "A queue exists from its first message on. This page shows it then.",
        "cleave queue ls",
    )
}

fn body(
    live: Live,
    name: QueueName,
    queue: Memo<Option<Queue>>,
    panel: RwSignal<Option<Panel>>,
    changes: Changes,
) -> AnyView {
    view! {
        {control::panel(name.clone(), panel, changes)}
        {facts(queue)}
        {charts::card(&name)}
        {messages::card(live, name, queue, changes)}
    }
    .into_any()
}

fn facts(queue: Memo<Option<Queue>>) -> AnyView {
    let text = move |cell: fn(&Queue) -> String| move || queue.map(cell);
    let fact = move |name: &'static str, cell: fn(&Queue) -> String| badges::fact(name, text(cell));
    let is_waiting_long =
        move || queue.is_some_and(|queue| queues::is_waiting_long(queue) || queue.failures_in_row > 0);
    let has_topic = Memo::new(move |_| queue.is_some_and(|queue| queue.topic.is_some()));
    let last_failure = Memo::new(move |_| queue.and_then(|queue| queue.last_failure.clone()));
    let engine = Memo::new(move |_| queue.and_then(|queue| queue.engine.clone()));
    view! {
        <dl class="facts card" aria-label="State">
            {fact("in", |queue| format::rate(queue.enqueue_rate_per_s))}
            {fact("out", |queue| format::rate(queue.done_rate_per_s))}
            <div class:warn=is_waiting_long><dt>"oldest message waits"</dt><dd class="num-left">{text(oldest)}</dd></div>
            {fact("expected wait", expected_wait)}
            {fact("unsuccessful attempts", queues::unsuccessful_attempts)}
            {fact("maximum", |queue| format::plural(queue.messages_max, "message", "messages"))}
            {move || has_topic.get().then(|| fact("topic", topic_text))}
            {move || engine.get().map(|engine| engine_facts(&engine))}
            {move || last_failure.get().map(|failure| failure_fact(&failure))}
        </dl>
    }
    .into_any()
}

/// Returns the time and the reason of the last attempt that did not succeed.
fn failure_fact(failure: &DeliveryFailure) -> AnyView {
    view! {
        <div class="queue-risk" data-last-failure=failure.outcome.as_str()>
            <dt>{format!("last failure, {}", row::moment(failure.ended_unix_ms))}</dt>
            <dd>{prose::with_code(&failure.text())}</dd>
        </div>
    }
    .into_any()
}

/// Returns the topic with the number of messages that the queue still has to receive.
fn topic_text(queue: &Queue) -> String {
    let topic = queue.topic.as_ref().map(ToString::to_string);
    format!(
        "{}, {} behind",
        topic.unwrap_or_default(),
        queue.figure(format::count(queue.lag))
    )
}

/// Returns the engine with its guarantee and the settings behind it.
fn engine_facts(engine: &Engine) -> AnyView {
    let settings: Vec<String> = engine
        .settings
        .iter()
        .map(|(name, value)| format!("{name}: {value}"))
        .collect();
    let guarantee = if settings.is_empty() {
        engine.durability.clone()
    } else {
        format!("{} ({})", engine.durability, settings.join(", "))
    };
    let risk = queues::durability_risk(engine);
    view! {
        {badges::fact("queue engine", engine.name.clone())}
        <div><dt>"stored in"</dt><dd class="num-left queue-address">{engine.address.clone()}</dd></div>
        <div class:warn=risk.is_some()><dt>"durability"</dt><dd class="num-left">{guarantee}</dd></div>
        {risk.map(|risk| view! { <div class="queue-risk warn" data-note="durability"><dt>"warning"</dt><dd>{prose::with_code(&risk)}</dd></div> })}
    }
    .into_any()
}
