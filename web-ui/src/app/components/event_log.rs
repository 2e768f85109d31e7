//! Entries of the event log: time, subject and event.

use cleave_protocol::api::event_log::{EventKind, LifecycleEvent};
use leptos::prelude::*;

use super::badges;
use super::prose;
use crate::app::live::{FetchState, fetch_on_connect, follow, live};
use crate::app::optional::OptionalSignal;
use crate::app::shell;
use crate::headlines;

/// Fetches events when a view is shown, after each reconnect, and whenever the status says that the log has changed.
pub fn fetch_on_change(fetch: impl Fn() + 'static) {
    let status = live().status;
    let changes = Memo::new(move |_| status.map(|status| status.event_log_changes));
    fetch_on_connect(move || {
        follow(changes);
        fetch();
    });
}

/// Displays the entries, newest first.
pub fn entries(list: RwSignal<FetchState<Vec<LifecycleEvent>>>) -> AnyView {
    selection(Memo::new(move |_| list.map_or_default(Clone::clone)))
}

/// Displays some entries, in their order.
pub fn selection(events: Memo<Vec<LifecycleEvent>>) -> AnyView {
    let all = move || events.get();
    // The numbers begin again when the server restarts.
    view! {
        <ul class="event-log"><For each=all key=|event| (event.number, event.unix_ms) children=|event| entry(&event) /></ul>
    }
    .into_any()
}

fn entry(entry: &LifecycleEvent) -> AnyView {
    let (class, label) = event_label(entry.kind);
    let who = match (&entry.node, &entry.handler) {
        (Some(node), _) => view! { <b>{node.to_string()}</b> }.into_any(),
        (_, Some(handler)) => badges::handler_link(handler),
        _ => ().into_any(),
    };
    view! {
        <li data-happening=label>
            <time class="num-left faint">{shell::time_of_day(entry.unix_ms)}</time>
            <span class=class>{label}</span>
            <span class="event-log-text">{who}" "<span class="soft">{prose::with_code(&headlines::sentence_case(&entry.text))}"."</span></span>
        </li>
    }
    .into_any()
}

fn event_label(what: EventKind) -> (&'static str, &'static str) {
    match what {
        EventKind::NodeStarted => ("state soft", "started"),
        EventKind::NodeReady => ("state ok", "ready"),
        EventKind::NodeDraining => ("state warn", "draining"),
        EventKind::NodeStopped => ("state soft", "ended"),
        EventKind::NodeDied => ("state bad", "died"),
        EventKind::CertificatesRotated => ("state soft", "renewed"),
        EventKind::HandlerServes => ("state ok", "serving"),
        EventKind::HandlerRefused => ("state bad", "rejected"),
        EventKind::DeploymentCancelled => ("state warn", "cancelled"),
        EventKind::HandlerGone => ("state warn", "deleted"),
        EventKind::HandlerStopped => ("state warn", "stopped"),
        EventKind::Placed => ("state ok", "placed"),
        EventKind::PlacementFailed => ("state bad", "placement failed"),
        EventKind::FaultStarted => ("state warn", "fault injected"),
        EventKind::FaultEnded => ("state soft", "fault ended"),
        EventKind::CanaryStarted => ("state warn", "canary"),
        EventKind::CanaryPromoted => ("state ok", "promoted"),
        EventKind::CanaryRolledBack => ("state bad", "rolled back"),
        EventKind::BreakerOpened => ("state bad", "circuit breaker open"),
        EventKind::BreakerClosed => ("state ok", "circuit breaker closed"),
        EventKind::ReplicaEjected => ("state bad", "ejected"),
        EventKind::ReplicaReturned => ("state ok", "back"),
        EventKind::SheddingStarted => ("state warn", "load shedding"),
        EventKind::SheddingEnded => ("state soft", "shedding ended"),
        EventKind::RateLimitStarted => ("state warn", "rate limit"),
        EventKind::RateLimitEnded => ("state soft", "below the limit"),
        EventKind::Experiment => ("state soft", "experiment"),
        EventKind::PolicyChanged => ("state soft", "policy changed"),
    }
}
