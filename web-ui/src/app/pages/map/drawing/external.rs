//! Boxes of databases, gRPC services and TCP servers. They are on no node, so they cannot be dragged. Each opens the side panel.

use cleave_protocol::HandlerName;
use leptos::prelude::*;

use super::super::{MapState, side_panel};
use super::{handler_rect, names, placed};
use crate::activity::Subject;
use crate::format;

pub fn boxes(view: MapState) -> AnyView {
    let all = move || {
        names(view, |layout| {
            let externals = layout.externals.iter();
            externals.map(|external| external.name.clone()).collect()
        })
    };
    view! { <For each=all key=Clone::clone children=move |name| external_box(view, name) /> }.into_any()
}

fn external_box(view: MapState, name: HandlerName) -> AnyView {
    let (kind, shown) = match (name.as_database(), name.as_service()) {
        (Some(database), _) => ("database", database.to_owned()),
        (_, Some(service)) => ("service", service.to_owned()),
        _ => ("server", name.as_str().trim_start_matches("tcp:").to_owned()),
    };
    let title = name.to_string();
    let href = side_panel::address(view, Subject::Handler(name.clone()));
    let name = StoredValue::new(name);
    let is_own = move |other: &HandlerName| name.with_value(|name| name == other);
    let rect = Memo::new(move |_| name.with_value(|name| handler_rect(view, name)));
    let is_failing = move || {
        view.health_issues
            .with(|all| all.iter().any(|issue| is_own(&issue.handler)))
    };
    let caption = move || {
        if is_failing() {
            return format!("{kind} · failing");
        }
        view.edges.with(|edges| {
            let own = edges.iter().filter(|edge| is_own(&edge.callee));
            format!(
                "{kind} · {}",
                format::rate(own.fold(0.0, |sum, edge| sum + edge.rate_per_s))
            )
        })
    };
    view! {
        <a
            {..placed(rect)}
            class=format!("map-handler map-external {kind}")
            class:failing=is_failing
            class:matching=move || view.found.with(|found| found.iter().any(is_own))
            draggable="false"
            data-row=""
            data-in-place=""
            data-handler=title.clone()
            href=href
            title=title.clone()
        >
            <b>{shown}</b>
            <span>{caption}</span>
        </a>
    }
    .into_any()
}
