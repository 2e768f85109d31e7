//! Card that compares the stable version of a handler with its canary, changes the share, promotes and rolls back.
//! Also the mark of a running canary for other pages.

use std::time::Duration;

use cleave_protocol::HandlerName;
use cleave_protocol::api::canaries::{Canary, CanaryShare, CanaryState, VersionStats, percent};
use cleave_protocol::api::endpoint::Endpoint;
use cleave_protocol::api::endpoints;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::components::confirm::{self, Proposal};
use crate::app::components::prose;
use crate::app::components::table::{self, Column};
use crate::app::live::{FetchState, LiveList, fetch_items_into, fetch_on_connect};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::app::{api, shell, while_shown};
use crate::{external, format, headlines};

const COLUMNS: [Column<'static>; 2] = [
    Column::new(
        "stable",
        "num",
        "The version that served all calls before the canary started.",
    ),
    Column::new(
        "canary",
        "num",
        "The new version, which receives its share of the calls until it is promoted or rolled back.",
    ),
];

/// Nodes report their counts equally often.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval while no canary runs.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The shares that the user can choose, besides the current one.
const SHARES: [f64; 7] = [0.0, 0.01, 0.05, 0.1, 0.25, 0.5, 1.0];

/// The running or the last canary of each handler.
#[derive(Clone, Copy)]
pub struct Canaries(LiveList<Canary>);

/// The running or the last canary of one handler.
#[derive(Clone, Copy)]
pub struct Shown {
    pub canary: Memo<Option<Canary>>,
    all: Canaries,
}

impl Canaries {
    /// Follows them until the page is closed.
    pub fn poll() -> Self {
        let canaries = Self(RwSignal::new(FetchState::Loading));
        fetch_on_connect(move || canaries.fetch());

        let interval = Memo::new(move |_| {
            let is_running = canaries.0.any_item(|canary| canary.state == CanaryState::Running);
            if is_running { POLL_INTERVAL } else { IDLE_POLL_INTERVAL }
        });
        Effect::new(move |_| while_shown::repeat(interval.get(), move || canaries.fetch()));
        canaries
    }

    fn fetch(self) {
        fetch_items_into(self.0, endpoints::CANARIES);
    }

    pub fn of(self, name: &HandlerName) -> Shown {
        let name = name.clone();
        let canary = Memo::new(move |_| self.0.find_item(|canary| canary.handler == name));
        Shown { canary, all: self }
    }
}

/// Returns the mark with the share of a canary while it runs.
pub fn mark(shown: Shown) -> AnyView {
    (move || {
        let canary = shown
            .canary
            .get()
            .filter(|canary| canary.state == CanaryState::Running)?;
        Some(view! { <small class="canary-mark">"canary " {percent(canary.share)}</small> })
    })
    .into_any()
}

/// Returns the card, which is absent without a canary.
pub fn card(shown: Shown, name: &HandlerName) -> AnyView {
    // The controls keep their focus and their question while the numbers change.
    let state = Memo::new(move |_| shown.canary.map(|canary| canary.state));
    let name = name.clone();
    (move || {
        let state = state.get()?;
        let class = match state {
            CanaryState::Running => "state warn",
            CanaryState::Promoted => "state ok",
            CanaryState::RolledBack => "state bad",
        };
        Some(view! {
            <section class="card canary" aria-label="Canary" data-canary=state.label()>
                <div class="card-head"><h2>"Canary"</h2><span class=class>{state.label()}</span></div>
                {move || shown.canary.map(comparison)}
                {(state == CanaryState::Running).then(|| controls(shown, &name))}
            </section>
        })
    })
    .into_any()
}

fn comparison(shown: &Canary) -> AnyView {
    let cells = |label: &'static str, texts: [String; 2]| {
        let [stable, canary] = texts;
        view! { <tr data-row=label><th scope="row">{label}</th><td class="num">{stable}</td><td class="num">{canary}</td></tr> }
    };
    let row =
        |label, text: fn(&VersionStats) -> String| cells(label, [&shown.stable, &shown.canary].map(text));
    let about = match (shown.state, &shown.reason) {
        (CanaryState::Running, _) => format!(
            "Sticky key: {}. Automatic rollback: {}.",
            shown.sticky,
            shown.rule.text()
        ),
        (_, Some(reason)) => format!("Rolled back, because {reason}."),
        (_, None) => "It has replaced the stable version.".to_owned(),
    };
    let notes: Vec<_> = shown
        .notes
        .iter()
        .map(|note| view! { <p class="small warn">{prose::with_code(&headlines::sentence(note))}</p> })
        .collect();
    view! {
        <p class="small soft">{format!("Started at {}. {about}", shell::time_of_day(shown.started_unix_ms))}</p>
        <table class="rows">
            <thead><tr><td></td>{table::headers(&COLUMNS)}</tr></thead>
            <tbody>
                {row("version", |stats| stats.version.clone())}
                {cells("share", [1.0 - shown.share, shown.share].map(percent))}
                {row("calls", |stats| format::count(stats.calls))}
                {row("failed", |stats| part(stats.failed, stats))}
                {row("returned errors", |stats| part(stats.returned_errors, stats))}
                {row("p50", |stats| external::duration(stats.p50_ns))}
                {row("p99", |stats| external::duration(stats.p99_ns))}
            </tbody>
        </table>
        {table::explanations(&COLUMNS)}
        {notes}
    }
    .into_any()
}

fn part(count: u64, stats: &VersionStats) -> String {
    match count {
        0 => "0".to_owned(),
        _ => format!(
            "{} ({})",
            format::count(count),
            percent(count as f64 / stats.calls as f64)
        ),
    }
}

fn controls(shown: Shown, name: &HandlerName) -> AnyView {
    let end = |label, action, question: fn(&Canary) -> String, endpoint: Endpoint<(), (), Canary>| {
        let name = name.clone();
        confirm::conditional(
            label,
            action,
            endpoint,
            move || propose(name.clone(), question),
            move |_| shown.all.fetch(),
        )
    };
    view! {
        <div class="buttons">
            {share_choice(shown, name)}
            {end("Promote", "promote", promotion_question, endpoints::PROMOTE_CANARY.at(name))}
            {end("Roll back", "rollback", rollback_question, endpoints::ROLL_BACK_CANARY.at(name))}
        </div>
    }
    .into_any()
}

async fn propose(name: HandlerName, question: fn(&Canary) -> String) -> Result<Proposal<()>, String> {
    let canary = api::fetch(&endpoints::CANARY.at(&name))
        .await
        .map_err(api::problem_text)?;
    Ok(Proposal {
        text: question(&canary),
        etag: canary.etag,
        body: (),
    })
}

fn promotion_question(Canary { stable, canary, .. }: &Canary) -> String {
    format!(
        "Version {} replaces the handler's file, version {}.",
        canary.version, stable.version
    )
}

fn rollback_question(Canary { stable, canary, .. }: &Canary) -> String {
    format!(
        "Version {} gets all calls, and version {} is discarded.",
        stable.version, canary.version
    )
}

/// Returns the list of shares. A button applies the choice, so that arrow keys do not move calls.
fn share_choice(shown: Shown, name: &HandlerName) -> AnyView {
    let current = Memo::new(move |_| shown.canary.map_or(0.0, |canary| canary.share));
    let chosen = RwSignal::new(None::<f64>);
    let error = RwSignal::new(None::<String>);
    let options = move || {
        let current = current.get();
        let mut shares = SHARES.to_vec();
        chosen.set(None);
        shares.push(current);
        shares.sort_by(f64::total_cmp);
        shares.dedup();
        let option = |share: f64| {
            let is_current = share.total_cmp(&current).is_eq();
            view! { <option value=share.to_string() prop:selected=is_current>{percent(share)}</option> }
        };
        shares.into_iter().map(option).collect::<Vec<_>>()
    };
    let endpoint = endpoints::SET_CANARY_SHARE.at(name);
    let apply = move |_| {
        let (Some(share), Some(canary)) = (chosen.get_untracked(), shown.canary.get_untracked()) else {
            return;
        };
        let endpoint = endpoint.clone();
        spawn_local(async move {
            let changed = api::send_if(&endpoint, &CanaryShare { share }, Some(&canary.etag)).await;
            let _ = error.try_set(changed.err().map(|problem| problem.detail));
            shown.all.fetch();
        });
    };
    view! {
        <select aria-label="Share of the canary" data-canary-share
            on:change=move |event| chosen.set(event_target_value(&event).parse().ok())>{options}</select>
        <button class="btn small" type="button" data-action="share" on:click=apply>"Set share"</button>
        {prose::alert(error)}
    }
    .into_any()
}
