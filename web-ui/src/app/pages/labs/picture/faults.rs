//! Faults and values that the user gives to participants in the picture. They act on the running lab, also during a replay.

use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::faults::HandlerFault;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;

use super::super::actions;
use super::Player;
use crate::app::api::{self, problem_text};
use crate::app::components::prose;
use crate::app::live::live;
use crate::app::optional::OptionalSignal;
use crate::labs::outages::{CUT, Outages};
use crate::labs::scene::{Part, Scene};
use crate::labs::{LASTING, injection};
use crate::route::Route;

fn active() -> Vec<HandlerFault> {
    live().faults.map_or_default(Clone::clone)
}

/// Cuts the links between a participant and its peers, or restores them if most are cut.
pub fn toggle_links(player: Player, name: &str, peers: &[String]) {
    let faults = injection::cut(&[name.to_owned()], peers, LASTING);
    change(player, faults, untrack(|| are_cut(name, peers)));
}

fn are_cut(name: &str, peers: &[String]) -> bool {
    let outages = Outages::new(&active(), &[]);
    peers
        .iter()
        .filter(|peer| outages.link(name, peer) == Some(CUT))
        .count()
        * 2
        > peers.len()
}

/// Injects faults, or ends them if they are active.
fn change(player: Player, mut faults: Vec<HandlerFault>, are_active: bool) {
    let live = live();
    let active = untrack(active);
    player.go_live();
    spawn_local(async move {
        let result = if are_active {
            faults.retain(|one| active.iter().any(|other| other.target() == one.target()));
            end(&faults).await
        } else {
            actions::inject(faults).await
        };
        player.problem.try_set(result.err());
        live.fetch_faults();
    });
}

async fn end(faults: &[HandlerFault]) -> Result<(), String> {
    for fault in faults {
        let path = endpoints::CLEAR_FAULT.at(&fault.handler);
        let path = match &fault.caller {
            Some(caller) => path.with("from", caller),
            None => path.with("own", true),
        };
        api::fetch(&path).await.map_err(problem_text)?;
    }
    Ok(())
}

/// Returns the facts and buttons of the selected participant.
pub fn panel(player: Player, scene: Memo<Scene>) -> AnyView {
    let content = move || match player.selected.get() {
        Some(name) => selected(player, scene, name),
        None => {
            let more = match player.lab.id {
                "gossip" => "",
                "raft" => " Select the leader to store a value. Click the dot on a link to cut it.",
                "paxos" => " Select a proposer to give it a value. Click the dot on a link to cut it.",
                _ => " Click the dot on a link to cut it.",
            };
            view! { <p class="soft small">"Select a participant to stop it or to cut it off."{more}</p> }
                .into_any()
        }
    };
    let problem = move || {
        player
            .problem
            .get()
            .map(|text| view! { <p class="bad" role="alert">{prose::with_code(&text)}</p> })
    };
    view! { <div class="picture-selected">{content}{problem}</div> }.into_any()
}

fn selected(player: Player, scene: Memo<Scene>, name: String) -> AnyView {
    let figures = scene.with_untracked(|scene| scene.figures.clone());
    let Some(index) = figures.iter().position(|figure| figure.name == name) else {
        return ().into_any();
    };
    let part = figures[index].part;
    let peers = figures
        .iter()
        .filter(|peer| peer.name != name && peer.part.talks_to(part));
    let peers = StoredValue::new(peers.map(|peer| peer.name.clone()).collect::<Vec<_>>());
    let href = HandlerName::parse(&name).map(|name| Route::Handler(name).path());
    let name = StoredValue::new(name);
    let is_down = move || {
        active()
            .iter()
            .any(|one| one.fault.down && one.handler.as_str() == name.get_value())
    };
    let is_cut = move || are_cut(&name.get_value(), &peers.get_value());
    let stop = move |_| {
        let faults = injection::stop(&[name.get_value()], &[], LASTING);
        change(player, faults, untrack(is_down));
    };
    let facts = move || {
        let state = scene.with(|scene| scene.states.get(index).cloned().unwrap_or_default());
        let facts = state.facts.iter().map(|(name, value)| format!("{name}: {value}"));
        facts.collect::<Vec<_>>().join(" · ")
    };
    view! {
        <div class="buttons">
            <a class="strong" href=href.unwrap_or_default()>{name.get_value()}</a>
            <button class="btn small" data-action="stop" on:click=stop>{move || if is_down() { "Start again" } else { "Stop" }}</button>
            <button class="btn small" data-action="cut-off" on:click=move |_| toggle_links(player, &name.get_value(), &peers.get_value())>
                {move || if is_cut() { "Reconnect" } else { "Cut off" }}
            </button>
            {matches!(part, Part::Raft | Part::Proposer).then(|| proposal(player, index, part))}
        </div>
        <p class="soft small picture-facts">{facts}</p>
        <p class="soft small">"An injected fault ends after 5 minutes. A short stop is a pause; after 10 to 20 s, it loses what is not on disk."</p>
    }
    .into_any()
}

/// Returns a form that gives a value to a participant, and its answer.
fn proposal(player: Player, index: usize, part: Part) -> AnyView {
    let value = RwSignal::new("water".to_owned());
    let answer = RwSignal::new(String::new());
    let submit = move |event: leptos::ev::SubmitEvent| {
        event.prevent_default();
        player.go_live();
        let value = value.get_untracked();
        let arguments = if part == Part::Raft { json!([value]) } else { json!([value, false]) };
        let all = player.participants.get_untracked();
        spawn_local(async move {
            let result = actions::call_each(all.get(index).as_slice(), "propose", &arguments).await;
            answer.try_set(result.map_or_else(|problem| problem, |result| result.text));
        });
    };
    view! {
        <form on:submit=submit>
            <input type="text" aria-label="Value" required prop:value=value on:input=move |event| value.set(event_target_value(&event)) />
            <button class="btn small" data-action="store">"Store a value"</button>
        </form>
        <span class="small" role="status" data-answer="">{move || prose::with_code(&answer.get())}</span>
    }
    .into_any()
}
