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

use cleave_protocol::HandlerName;
use leptos::prelude::*;
use leptos::task::spawn_local;

use self::result::StepResult;
use crate::app::browser_storage::{store, stored};
use crate::app::components::{async_state, badges, prose, step_list};
use crate::app::lesson::Lesson;
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::app::shell;
use crate::learn::{self, Obstacle, STEPS, STEPS_MAX, TutorialStep};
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
                <p class="lesson-words soft" data-note="placement">{step.placement_note()}</p>
                {action_button(tutorial, step)}
                <div class="proof" aria-live="polite">{ended_notice(tutorial)}{move || state_view(tutorial, step)}</div>
                {step_list::links(number, |number| learn::step(number).map(|step| step.title), route)}
            </section>
        </div>
    }
    .into_any()
}

/// Returns the button that runs the step, or why it cannot run.
fn action_button(tutorial: Tutorial, step: &'static TutorialStep) -> AnyView {
    let live = live();
    // `None` until the handlers are known.
    let obstacle = Memo::new(move |_| {
        let faults = live.faults.map_or_default(Clone::clone);
        live.handlers.map(|all| {
            learn::first_obstacle(step, |name| {
                let fault = step.is_disturbed(name, &faults).then_some(Obstacle::Faulty);
                Obstacle::of(name, all).into_iter().chain(fault).min()
            })
        })
    });
    let is_busy = move || {
        tutorial
            .state
            .with(|state| matches!(state, StepState::Running(_)))
    };
    (move || match obstacle.get() {
        None => async_state::skeleton(),
        Some(None) => view! {
            <p class="buttons">
                <button class="btn go" data-action="do" disabled=is_busy on:click=move |_| start(tutorial)>{step.action}</button>
            </p>
        }
        .into_any(),
        Some(Some((obstacle, names))) => obstacle_view(obstacle, &names),
    })
    .into_any()
}

/// Says why a step cannot run, and offers the remedy.
pub(super) fn obstacle_view(obstacle: Obstacle, names: &[&str]) -> AnyView {
    let cause = obstacle.describe(names);
    if obstacle == Obstacle::NotDeployed {
        return view! {
            <div class="face" data-face="empty">
                <h2>"This step needs the shop"</h2>
                <p class="soft">{format!("{cause}. The tour uses the example shop that ships with Cleave:")}</p>
                <pre class="command"><code>"cleave demo"</code></pre>
            </div>
        }
        .into_any();
    }

    let is_stopped = obstacle == Obstacle::Stopped;
    let advice = match obstacle {
        Obstacle::Stopped => "This step can run after the start.",
        Obstacle::Faulty => "The step would measure the fault. End it on the map, or wait until it expires.",
        Obstacle::NotDeployed | Obstacle::NotRunning => {
            "This step must wait. The page of a handler shows its state."
        }
    };
    let row = |name: HandlerName| {
        let start = is_stopped.then(|| super::handler::start_button(&name));
        view! { <p>{badges::handler_link(&name)}" "{start}</p> }
    };
    let rows = Vec::from_iter(names.iter().filter_map(|name| name.parse().ok()).map(row));
    view! { <div class="face" data-face="empty"><h2>{cause}</h2><p class="soft">{advice}</p>{rows}</div> }
        .into_any()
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
                let _ = tutorial.done.try_set(store_done(tutorial.number));
                StepState::Done(Box::new(result))
            }
            Err(text) => StepState::Failed(text),
        };
        let _ = tutorial.state.try_set(outcome);
    });
}

/// Adds a step to the stored ones, and returns all. Another tab can have added some.
fn store_done(number: u8) -> Vec<u8> {
    let mut done = learn::read_done(&stored(DONE_KEY));
    done.push(number);
    done.sort_unstable();
    done.dedup();
    store(DONE_KEY, &learn::write_done(&done));
    done
}

/// Returns the notice that a result no longer describes the node, because the changes behind it have ended.
fn ended_notice(tutorial: Tutorial) -> AnyView {
    let is_done = Memo::new(move |_| tutorial.state.with(|state| matches!(state, StepState::Done(_))));
    // `None` until the tour has had changes beside this result.
    let has_ended = Memo::new(move |before: Option<&Option<bool>>| {
        let has_changes = Lesson::Tour.has_changes();
        let had_changes = has_changes || before.is_some_and(Option::is_some);
        (is_done.get() && had_changes).then_some(!has_changes)
    });
    let text =
        "The changes of the tour have ended, and your own settings apply. The result below is from before.";
    (move || (has_ended.get() == Some(true)).then(|| async_state::gone(text))).into_any()
}

fn state_view(tutorial: Tutorial, step: &'static TutorialStep) -> AnyView {
    match tutorial.state.get() {
        StepState::Idle => ().into_any(),
        StepState::Running(text) => {
            view! { <p class="soft" data-proof="doing"><span class="pulse" aria-hidden="true"></span>" "{prose::with_code(&text)}</p> }.into_any()
        }
        StepState::Failed(text) => {
            view! { <p class="bad" role="alert" data-proof="failed">{prose::with_code(&text)}</p> }.into_any()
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
