//! Machines of the cluster with their load and clocks, and a test of the connections between them. Without a cluster, the
//! card is missing.

use std::time::Duration;

use cleave_protocol::MachineName;
use cleave_protocol::api::doctor::TestedConnection;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::machines::{Machine, MachineState};
use cleave_protocol::machine::MachineStatus;
use leptos::prelude::*;

use crate::app::components::table::{self, Column};
use crate::app::components::{async_state, prose};
use crate::app::live::{FetchState, fetch_items_into, fetch_repeatedly, live};
use crate::app::optional::{ListSignal, OptionalSignal};
use crate::format;

const COLUMNS: [Column<'static>; 7] = [
    Column::new("machine", "", "The name of the machine in the cluster."),
    Column::new(
        "state",
        "",
        "Joining: not reached yet. Preparing: compiles the components. Ready: can run handlers. Draining: \
         its handlers are moving away. Lost: unreachable.",
    ),
    Column::new("nodes", "num", "Number of nodes that run on the machine."),
    Column::new(
        "CPU",
        "num",
        "Cores in use on the whole machine, and the number that it has.",
    ),
    Column::new(
        "free memory",
        "num wide",
        "Memory that processes on the machine can still allocate.",
    ),
    Column::new(
        "clock",
        "num wide",
        "How far its clock is ahead of the home node's, with the largest possible error. Traces are \
         corrected for this skew.",
    ),
    Column::new("address", "wide", "The network address of the machine's agent."),
];

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);

type Machines = RwSignal<FetchState<Vec<Machine>>>;

pub fn card() -> AnyView {
    let live = live();
    let has_cluster = Memo::new(move |_| live.status.is_some_and(|status| status.cluster.is_some()));
    (move || has_cluster.get().then(cluster_card)).into_any()
}

fn cluster_card() -> AnyView {
    let machines: Machines = RwSignal::new(FetchState::Loading);
    let read = move || fetch_items_into(machines, endpoints::MACHINES);
    fetch_repeatedly(read, REFRESH_INTERVAL);
    let test = RwSignal::new(FetchState::Loading);
    let has_started = RwSignal::new(false);
    let start = move |_| {
        has_started.set(true);
        test.set(FetchState::Loading);
        fetch_items_into(test, endpoints::DOCTOR);
    };
    let is_running = move || has_started.get() && test.with(FetchState::is_loading);
    view! {
        <section class="card flush" aria-label="Machines">
            <h2 class="card-title">"Machines"</h2>
            // Home's own machine is always listed.
            {async_state::list(machines, read, || ().into_any(), move || table(machines))}
            <div class="machine-test small">
                <button class="btn tiny" data-action="test-connections" disabled=is_running on:click=start>"Test connections"</button>
                <div role="status">{move || has_started.get().then(|| test.with(test_result))}</div>
            </div>
        </section>
    }
    .into_any()
}

fn table(machines: Machines) -> AnyView {
    let names = move || machines.map_items(|machine| machine.name.clone());
    let rows = view! { <For each=names key=Clone::clone children=move |name| row(machines, name) /> };
    table::table("rows", &COLUMNS, rows)
}

fn row(machines: Machines, name: MachineName) -> AnyView {
    let wanted = name.clone();
    let machine = Memo::new(move |_| machines.find_item(|machine| machine.name == wanted));
    let text = move |cell: fn(&Machine) -> String| move || machine.map(cell);
    let reported = move |cell: fn(&MachineStatus) -> String| {
        move || machine.map(|machine| machine.status.as_ref().map_or_else(|| "–".to_owned(), cell))
    };
    let state = move || {
        machine.map(|machine| {
            let (class, label) = state_badge(machine.state);
            view! { <span class=class>{label}</span> }
        })
    };
    let trouble = move || {
        machine.and_then(|machine| {
            let text = problem(machine)?;
            Some(view! { <p class="small trouble">{prose::with_code(&text)}</p> })
        })
    };
    view! {
        <tr data-machine=name.to_string()>
            <td><span class="strong" data-row="" tabindex="0">{name.to_string()}</span>{trouble}</td>
            <td>{state}</td>
            <td class="num">{text(|machine| format::count(machine.nodes.len() as u64))}</td>
            <td class="num">{reported(|status| status.cpu.map_or_else(|| super::NOT_KNOWN.to_owned(), |cpu| format!("{cpu:.1} of {}", status.cpus)))}</td>
            <td class="num wide">{reported(|status| super::memory_text(status.memory_free_bytes))}</td>
            <td class="num wide">{text(clock)}</td>
            <td class="wide">{text(|machine| machine.address.clone().unwrap_or_else(|| "–".to_owned()))}</td>
        </tr>
    }
    .into_any()
}

fn state_badge(state: MachineState) -> (&'static str, &'static str) {
    match state {
        MachineState::Joining => ("state warn", "joining"),
        MachineState::Preparing => ("state warn", "preparing"),
        MachineState::Ready => ("state ok", "ready"),
        MachineState::Draining => ("state warn", "draining"),
        MachineState::Lost => ("state bad", "lost"),
    }
}

/// Returns what its operator has to know. An old failure is not shown any more when the machine is ready again.
fn problem(machine: &Machine) -> Option<String> {
    let reported = machine.status.as_ref().and_then(|status| status.problem.clone());
    let error = machine.last_error.clone();
    reported.or_else(|| error.filter(|_| machine.state != MachineState::Ready))
}

fn clock(machine: &Machine) -> String {
    if machine.is_home || machine.status.is_none() {
        return "–".to_owned();
    }
    let sign = if machine.clock_offset_ns < 0 { '−' } else { '+' };
    let offset = format::duration(machine.clock_offset_ns.unsigned_abs());
    format!("{sign}{offset} ±{}", format::duration(machine.clock_error_ns))
}

fn test_result(test: &FetchState<Vec<TestedConnection>>) -> AnyView {
    let tested = match test {
        FetchState::Loading => {
            return view! { <p>"Every machine connects to all others …"</p> }.into_any();
        }
        FetchState::Failed(problem) => {
            return view! { <p class="trouble">{prose::with_code(&problem.detail)}</p> }.into_any();
        }
        FetchState::Ready(tested) => tested,
    };
    let failed: Vec<String> = tested
        .iter()
        .filter_map(|connection| {
            let TestedConnection { from, to, error, .. } = connection;
            Some(format!("{from} → {to}: {}", error.as_ref()?))
        })
        .collect();
    if !failed.is_empty() {
        let lines = failed
            .into_iter()
            .map(|line| view! { <li>{prose::with_code(&line)}</li> });
        return view! { <ul class="trouble">{lines.collect_view()}</ul> }.into_any();
    }
    if tested.is_empty() {
        return view! { <p>"There is no other machine to connect to."</p> }.into_any();
    }
    let count = format::plural(tested.len() as u64, "connection works", "connections work");
    let slowest = tested
        .iter()
        .filter_map(|connection| connection.round_trip_us)
        .max()
        .map(|us| format!("; the slowest takes {}", format::duration(us * 1_000)));
    view! { <p>{format!("{count}{}", slowest.unwrap_or_default())}</p> }.into_any()
}
