//! Learn page: a tour in ten steps. Each step changes or measures the running system and shows the result.
//!
//! The address holds the step. The browser stores the completed steps. What the steps change ends with a lease.

mod actions;
mod changes;
mod load_spike;
mod overhead;
mod protocols;
mod result;
mod shop;

use leptos::prelude::*;
use leptos::task::spawn_local;

use self::result::StepResult;
use crate::app::browser_storage::{store, stored};
use crate::app::components::{async_state, badges, step_list};
use crate::app::lesson::Lesson;
use crate::app::live::{Live, live};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::shell;
use crate::learn::{self, STEPS, STEPS_MAX, TutorialStep};
use crate::route::Route;

const DONE_KEY: &str = "cleave.learn.done";

/// Progress of one step.
#[derive(Clone)]
enum StepState {
    Idle,
    /// Running, with a description of the current action.
    Running(String),
    Done(Box<StepResult>),
    Failed(String),
}

#[derive(Clone, Copy)]
struct Tutorial {
    number: u8,
    done: RwSignal<Vec<u8>>,
    state: RwSignal<StepState>,
}

/// Returns the page of a step. Without a number, that is the first step that was not completed.
pub fn page(number: Option<u8>) -> AnyView {
    let done = learn::read_done(&stored(DONE_KEY));
    let number = number.unwrap_or_else(|| learn::next_step(&done));
    let Some(step) = learn::step(number) else {
        return super::not_found(&Route::Learn(Some(number)).path());
    };
    shell::set_title(step.title);
    let tutorial = Tutorial {
        number,
        done: RwSignal::new(done),
        state: RwSignal::new(StepState::Idle),
    };
    let about = move || match tutorial.done.with(Vec::len) {
        0 => "Ten short steps. Each one runs for real on this system.".to_owned(),
        10 => "All ten steps done. You can repeat any of them.".to_owned(),
        count => format!("{count} of {STEPS_MAX} steps done."),
    };
    let titles = STEPS.iter().map(|step| step.title);
    let route = |number| Route::Learn(Some(number));
    let is_done = move |number: u8| tutorial.done.with(|done| done.contains(&number));
    view! {
        {badges::page_header(format!("{number}. {}", step.title), about, undo_button(tutorial))}
        <div class="lesson">
            {step_list::list(titles, number, route, is_done)}
            <section class="card lesson-card" data-step=number.to_string() aria-label=step.title>
                {step.paragraphs.iter().map(|text| view! { <p class="lesson-words">{*text}</p> }).collect_view()}
                {action_button(tutorial, step)}
                <div class="proof" aria-live="polite">{move || state_view(tutorial, step)}</div>
                {step_list::links(number, |number| learn::step(number).map(|step| step.title), route)}
            </section>
        </div>
    }
    .into_any()
}

/// Returns the button that runs the step, or the handlers that are missing.
fn action_button(tutorial: Tutorial, step: &'static TutorialStep) -> AnyView {
    let live = live();
    // `None` until the handlers are known.
    let missing = Memo::new(move |_| {
        let is_known = live.handlers.is_some();
        is_known.then(|| learn::missing_handlers(step, |name| serves(live, name)))
    });
    let is_busy = move || {
        tutorial
            .state
            .with(|state| matches!(state, StepState::Running(_)))
    };
    (move || match missing.get() {
        None => async_state::skeleton(),
        Some(missing) if missing.is_empty() => view! {
            <p class="buttons">
                <button class="btn go" data-action="do" disabled=is_busy on:click=move |_| start(tutorial)>{step.action}</button>
            </p>
        }
        .into_any(),
        Some(missing) => view! {
            <div class="face" data-face="empty">
                <h2>"This step needs the shop"</h2>
                <p class="soft">{format!("{} must be running. The tour uses the example shop that ships with Cleave:", crate::format::list(&missing))}</p>
                <pre class="command"><code>"cleave demo"</code></pre>
            </div>
        }
        .into_any(),
    })
    .into_any()
}

fn serves(live: Live, name: &str) -> bool {
    live.handlers
        .any_item(|handler| handler.name.as_str() == name && !handler.nodes.is_empty())
}

fn start(tutorial: Tutorial) {
    tutorial.state.set(StepState::Running("Starting …".to_owned()));
    spawn_local(async move {
        // The page may be closed while the step runs.
        let report = move |text: String| {
            let _ = tutorial.state.try_set(StepState::Running(text));
        };
        let outcome = match actions::run_step(tutorial.number, &report).await {
            Ok(result) if result.missed.is_some() => StepState::Done(Box::new(result)),
            Ok(result) => {
                let _ = tutorial.done.try_update(|done| {
                    done.push(tutorial.number);
                    done.sort_unstable();
                    done.dedup();
                    store(DONE_KEY, &learn::write_done(done));
                });
                StepState::Done(Box::new(result))
            }
            Err(text) => StepState::Failed(text),
        };
        let _ = tutorial.state.try_set(outcome);
    });
}

fn state_view(tutorial: Tutorial, step: &'static TutorialStep) -> AnyView {
    match tutorial.state.get() {
        StepState::Idle => ().into_any(),
        StepState::Running(text) => {
            view! { <p class="soft" data-proof="doing"><span class="pulse" aria-hidden="true"></span>" "{text}</p> }.into_any()
        }
        StepState::Failed(text) => {
            view! { <p class="bad" role="alert" data-proof="failed">{text}</p> }.into_any()
        }
        StepState::Done(result) if result.missed.is_some() => view! {
            <div data-proof="missed">
                {result.view()}
                <p class="buttons"><button class="btn" data-action="repeat" on:click=move |_| start(tutorial)>"Repeat this step"</button></p>
            </div>
        }
        .into_any(),
        StepState::Done(result) => {
            view! { <div data-proof="done">{result.view()}<p class="lesson-look"><b>"Look: "</b>{step.hint}</p></div> }
                .into_any()
        }
    }
}

/// Returns the button that ends the changes of the tour.
fn undo_button(tutorial: Tutorial) -> AnyView {
    let press = move |_| {
        spawn_local(async move {
            if let Err(text) = Lesson::Tour.end().await {
                let _ = tutorial.state.try_set(StepState::Failed(text));
            }
        });
    };
    (move || {
        Lesson::Tour.has_changes().then(|| {
            view! { <button class="btn" data-action="undo" title="Return to your own settings" on:click=press>"Undo the changes"</button> }
        })
    })
    .into_any()
}
