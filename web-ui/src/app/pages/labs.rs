//! Labs page: a list of the protocols, and the steps of one of them with the live state of its participants.
//!
//! The address holds the lab and the step. The browser stores the completed steps. Texts and goals are in `labs`.

mod actions;
mod crowd;
mod participants;
mod picture;

use leptos::prelude::*;
use leptos::task::spawn_local;

use self::actions::ActionResult;
use self::picture::Player;
use crate::app::browser_storage::{store, stored};
use crate::app::components::lab_deployment::Deployment;
use crate::app::components::table::{self, Column};
use crate::app::components::{async_state, badges, prose, step_list};
use crate::app::lesson::Lesson;
use crate::app::live::{FetchState, Live, live};
use crate::app::optional::ListSignal;
use crate::app::shell;
use crate::app::waiting::{TIMEOUT_MS, sleep};
use crate::labs::{self, Action, END_FAULTS, LABS, Lab, LabStep, Participant, Run, Verdict};
use crate::learn::Obstacle;
use crate::route::Route;

const COLUMNS: [Column<'static>; 2] = [
    Column::new(
        "simplification",
        "",
        "A common statement about the algorithm that is not quite true.",
    ),
    Column::new("correct", "", "What holds instead."),
];

const CONTINUES_RUN: &str = "This step continues from the state that the previous step leaves.";

const DONE_KEY: &str = "cleave.labs.done";
/// Pause between two checks of the claim of a step, in ms.
const CHECK_INTERVAL_MS: u64 = 300;

/// Progress of the last action.
#[derive(Clone, PartialEq)]
enum ActionState {
    Idle,
    Running,
    Done(ActionResult),
    Failed(String),
}

/// The page of a step.
#[derive(Clone, Copy)]
struct StepPage {
    lab: &'static Lab,
    number: u8,
    step: &'static LabStep,
    participants: RwSignal<Vec<Participant>>,
    player: Player,
    /// States before the first action.
    before: RwSignal<Vec<Participant>>,
    /// Number of actions that have succeeded one after the other.
    performed: RwSignal<usize>,
    state: RwSignal<ActionState>,
    /// Number of times that a button was pressed. A check ends with the next time.
    presses: RwSignal<u32>,
    verdict: RwSignal<Verdict>,
    live: Live,
    done: RwSignal<Vec<(String, u8)>>,
}

/// Returns the page with all labs.
pub fn overview() -> AnyView {
    shell::set_title("Labs");
    let done = labs::read_done(&stored(DONE_KEY));
    let handlers = live().handlers;
    let card = |lab: &'static Lab| {
        let count = done.iter().filter(|(id, _)| id == lab.id).count();
        let progress = format!("{count} of {} steps done", lab.steps.len());
        let running = move || {
            let is_running = handlers.any_item(|handler| participants::role(lab, handler).is_some());
            is_running.then(|| view! { " · "<b data-running="">"running"</b> })
        };
        view! {
            <a class="card lab-link" data-lab=lab.id data-row="" href=Route::Lab(lab.id.to_owned(), None).path()>
                <h2>{lab.title}</h2>
                <p>{lab.question}</p>
                <p class="soft small">{progress}{running}</p>
            </a>
        }
    };
    let cards: Vec<_> = LABS.into_iter().map(card).collect();
    view! {
        {badges::page_header("Labs", "Protocols by which machines agree, as running systems that you can disturb.", ())}
        <div class="lab-links">{cards}</div>
    }
    .into_any()
}

/// Returns the page of a step. Without a number, that is the first step that was not completed.
pub fn page(id: &str, number: Option<u8>) -> AnyView {
    let not_found = || super::not_found(&Route::Lab(id.to_owned(), number).path());
    let Some(lab) = labs::find(id) else {
        return not_found();
    };
    let done = labs::read_done(&stored(DONE_KEY));
    let is_open = |number: &u8| !done.contains(&(id.to_owned(), *number));
    let number = number.unwrap_or_else(|| (1..=lab.steps.len() as u8).find(is_open).unwrap_or(1));
    let Some(step) = lab.step(number) else {
        return not_found();
    };
    shell::set_title(step.title);
    let participants = RwSignal::new(Vec::new());
    let page = StepPage {
        lab,
        number,
        step,
        participants,
        player: Player::new(lab, participants),
        before: RwSignal::new(Vec::new()),
        performed: RwSignal::new(0),
        state: RwSignal::new(ActionState::Idle),
        presses: RwSignal::new(0),
        verdict: RwSignal::new(Verdict::Waiting),
        live: live(),
        done: RwSignal::new(done),
    };
    participants::poll(lab, participants);
    let deployment = Deployment::new(lab.id, Lesson::Labs);
    // The states change all the time, and the buttons must stay.
    let is_empty = Memo::new(move |_| page.participants.with(Vec::is_empty));
    Effect::new(move |was_empty: Option<bool>| {
        let is_empty = is_empty.get();
        if is_empty && was_empty == Some(false) {
            page.forget_run();
        }
        is_empty
    });
    let paragraphs = step
        .paragraphs
        .iter()
        .map(|text| view! { <p class="lesson-words">{*text}</p> });
    let titles = lab.steps.iter().map(|step| step.title);
    let route = |number| Route::Lab(lab.id.to_owned(), Some(number));
    let is_done = move |number: u8| {
        page.done
            .with(|done| done.iter().any(|(id, step)| id == lab.id && *step == number))
    };
    // The link in the sidebar would end the lab.
    let map = move || (!is_empty.get()).then(|| view! { <a class="btn" href="/">"Show on the map"</a> });
    view! {
        {badges::page_header(format!("{}: {}", lab.title, step.title), lab.question, (map, deployment.controls()))}
        <div class="lab">
            <div class="stack">
                {step_list::list(titles, number, route, is_done)}
                <section class="card" data-step=number.to_string() aria-label=step.title>
                    {paragraphs.collect_view()}
                    {step.continues_run().then(|| view! { <p class="lesson-words soft">{CONTINUES_RUN}</p> })}
                    {buttons_or_remedy(page, deployment, is_empty)}
                    <div class="proof" aria-live="polite">{move || page.conclusion()}{move || page.result()}</div>
                    {step_list::links(number, |number| lab.step(number).map(|step| step.title), route)}
                </section>
            </div>
            {picture::view(page.player)}
            {(usize::from(number) == lab.steps.len()).then(|| summary(lab))}
            {participants::changes(participants)}
        </div>
    }
    .into_any()
}

/// Returns the buttons of a step, or what must be done first. The texts count on all participants.
fn buttons_or_remedy(page: StepPage, deployment: Deployment, is_empty: Memo<bool>) -> AnyView {
    let handlers = page.live.handlers;
    let stopped = Memo::new(move |_| {
        handlers.with(|list| {
            let all = list.items().iter();
            let stopped = all.filter(|one| one.stopped && participants::role(page.lab, one).is_some());
            stopped.map(|one| one.name.to_string()).collect::<Vec<_>>()
        })
    });

    (move || {
        let stopped = stopped.get();
        if !stopped.is_empty() {
            let names: Vec<&str> = stopped.iter().map(String::as_str).collect();
            super::learn::obstacle_view(Obstacle::Stopped, &names)
        } else if is_empty.get() || deployment.is_starting() {
            if handlers.with(FetchState::is_loading) {
                async_state::skeleton()
            } else {
                deployment.offer()
            }
        } else if deployment.is_incomplete() {
            deployment.offer_as("Participants of this lab are missing", "Add them")
        } else {
            page.buttons()
        }
    })
    .into_any()
}

/// Returns what the user should remember at the end of a lab: corrected simplifications, and real systems.
fn summary(lab: &'static Lab) -> AnyView {
    let corrections = lab
        .corrections
        .iter()
        .map(|(wrong, right)| view! { <tr><td>{*wrong}</td><td>{*right}</td></tr> });
    let systems = lab
        .systems
        .iter()
        .map(|(name, text)| view! { <li><b>{*name}</b>" "{*text}</li> });
    view! {
        <section class="card lab-summary" data-summary=lab.id>
            <h2>"Often simplified too much"</h2>
            <table>
                {table::head(&COLUMNS)}
                <tbody>{corrections.collect_view()}</tbody>
            </table>
            {table::explanations(&COLUMNS)}
            <h2>"Real systems"</h2>
            <ul>{systems.collect_view()}</ul>
        </section>
    }
    .into_any()
}

impl StepPage {
    /// Performs an action, and checks the claim of the step after the last one. The page may be closed meanwhile.
    fn perform(self, index: usize, action: &'static Action) {
        let known = self.participants.get_untracked();
        let earlier = self.before.get_untracked();
        // A repeated action makes the later ones necessary again.
        self.reset(index, ActionState::Running);
        let press = self.presses.get_untracked();
        spawn_local(async move {
            let states = actions::states_for(action, known).await;
            let before = if index == 0 { states.clone() } else { earlier };
            let _ = self.before.try_set(before.clone());
            let outcome = actions::perform(self.lab, action, &states).await;
            self.live.fetch_faults();
            if self.presses.try_get_untracked() != Some(press) {
                return;
            }
            let result = match outcome {
                Ok(result) => result,
                Err(text) => return drop(self.state.try_set(ActionState::Failed(text))),
            };
            let _ = self.performed.try_set(index + 1);
            let _ = self.state.try_set(ActionState::Done(result.clone()));
            if index + 1 == self.step.actions.len() {
                let run = Run {
                    before: &before,
                    before_last: &states,
                    now: &[],
                    answer_ns: result.answer_ns,
                    lines: &result.lines,
                    costs: &result.costs(),
                };
                self.check(&run, press).await;
            }
        });
    }

    fn reset(self, performed: usize, state: ActionState) {
        self.presses.update(|presses| *presses += 1);
        self.player.go_live();
        self.performed.set(performed);
        self.verdict.set(Verdict::Waiting);
        self.state.set(state);
    }

    /// Removes all that is shown of a lab whose participants are gone. A running action or check shows nothing more.
    fn forget_run(self) {
        self.reset(0, ActionState::Idle);
        self.player.forget_run();
    }

    /// Checks the claim until there is a verdict. After a long time, it offers to repeat the step, but still watches.
    async fn check(self, run: &Run<'_>, press: u32) {
        let began = js_sys::Date::now();
        let is_current = || self.presses.try_get_untracked() == Some(press);
        let judge = |now: &[Participant]| (self.step.check)(&Run { now, ..*run });
        let mut is_late = false;
        while is_current() {
            // The live states cost nothing, but only new ones are certain to show this run.
            let live = self.participants.get_untracked();
            if judge(&live) != Verdict::Waiting {
                let verdict = judge(&actions::read_states(live).await);
                // A simulation has its lines instead of the picture.
                if verdict != Verdict::Waiting && run.lines.is_empty() {
                    self.player.catch_up().await;
                }
                if !is_current() {
                    return;
                }
                if verdict != Verdict::Waiting {
                    return self.conclude(verdict);
                }
            }
            if !is_late && js_sys::Date::now() - began > TIMEOUT_MS as f64 {
                is_late = true;
                let reason = format!("Nothing showed it within {} seconds.", TIMEOUT_MS / 1_000);
                self.conclude(Verdict::missed(reason, 0));
            }
            sleep(CHECK_INTERVAL_MS).await;
        }
    }

    fn conclude(self, verdict: Verdict) {
        let entry = (self.lab.id.to_owned(), self.number);
        if matches!(verdict, Verdict::Shown(_)) {
            // Another tab can have completed steps.
            let mut done = labs::read_done(&stored(DONE_KEY));
            if !done.contains(&entry) {
                done.push(entry);
            }
            store(DONE_KEY, &labs::write_done(&done));
            self.done.set(done);
        }
        self.verdict.set(verdict);
    }

    /// Ends the faults of the attempt that missed the effect, so that the next one begins like the first.
    fn prepare_repeat(self) {
        self.reset(0, ActionState::Running);
        let press = self.presses.get_untracked();
        let participants = self.participants.get_untracked();
        spawn_local(async move {
            let ended = actions::perform(self.lab, &END_FAULTS, &participants).await;
            self.live.fetch_faults();
            if self.presses.try_get_untracked() == Some(press) {
                self.state
                    .set(ended.map_or_else(ActionState::Failed, ActionState::Done));
            }
        });
    }

    /// Returns the buttons. Each one is available after the previous one, and the first one when the states are known.
    fn buttons(self) -> AnyView {
        let button = |(index, action): (usize, &'static Action)| {
            let is_disabled = move || {
                let is_running = self.state.with(|state| *state == ActionState::Running);
                let are_known = self.participants.with(|all| all.iter().all(|one| one.was_asked));
                is_running || !are_known || self.performed.get() < index
            };
            view! {
                <button class="btn go" data-action=format!("do-{}", index + 1) disabled=is_disabled on:click=move |_| self.perform(index, action)>
                    {action.label}
                </button>
            }
        };
        let buttons: Vec<_> = self.step.actions.iter().enumerate().map(button).collect();
        view! { <p class="buttons">{buttons}</p> }.into_any()
    }

    /// Returns the result of the last action.
    fn result(self) -> AnyView {
        match self.state.get() {
            ActionState::Idle => ().into_any(),
            ActionState::Running => {
                view! { <p class="soft"><span class="pulse" aria-hidden="true"></span>" Running …"</p> }
                    .into_any()
            }
            ActionState::Failed(text) => {
                view! { <p class="bad" role="alert" data-proof="failed">{prose::with_code(&text)}</p> }
                    .into_any()
            }
            ActionState::Done(result) => result.view(),
        }
    }

    /// Returns what the user waits for, and then the lesson or the offer to repeat.
    fn conclusion(self) -> AnyView {
        match self.verdict.get() {
            Verdict::Waiting => (self.performed.get() == self.step.actions.len())
                .then(|| view! { <p class="lesson-look"><span class="pulse" aria-hidden="true"></span>" "{self.step.goal}</p> })
                .into_any(),
            Verdict::Shown(lesson) => view! {
                <div data-proof="done"><p class="proof-finding">{lesson}</p><p class="lesson-words">{self.step.explanation}</p></div>
            }
            .into_any(),
            Verdict::Missed { reason, steps_back } => {
                let first = self.number.saturating_sub(steps_back);
                let press = move |_| self.prepare_repeat();
                let repeat = if steps_back == 0 {
                    view! { <button class="btn" data-action="repeat" on:click=press>"Repeat this step"</button> }.into_any()
                } else {
                    let href = Route::Lab(self.lab.id.to_owned(), Some(first)).path();
                    view! { <a class="btn" data-action="repeat" href=href on:click=press>{format!("Repeat from step {first}")}</a> }.into_any()
                };
                view! {
                    <div data-proof="missed">
                        <p class="proof-finding">"The effect did not occur."</p>
                        <p class="lesson-words">{reason}</p>
                        <p class="buttons">{repeat}</p>
                    </div>
                }
                .into_any()
            }
        }
    }
}
