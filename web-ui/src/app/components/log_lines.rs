//! A log line of a handler, as the log page and the handler page show it.

use std::cmp::Reverse;

use leptos::prelude::*;
use protocol::api::logs::LogLine;

use super::badges;
use crate::app::shell;
use crate::route::Route;

/// Sorts lines by time, the newest first. Those of different nodes arrive some tenths of a second out of order.
pub fn newest_first(mut lines: Vec<LogLine>) -> Vec<LogLine> {
    lines.sort_by_key(|line| Reverse(line.record.unix_ns));
    lines
}

/// Returns a line. The time links to the call, if it is traced. `with_handler` adds the handler's name.
pub fn line(line: &LogLine, with_handler: bool) -> AnyView {
    let record = &line.record;
    let time = shell::time_of_day(record.unix_ns / 1_000_000);
    let time = if record.sampled {
        let href = Route::span(record.trace_id, record.span_id).path();
        view! { <a class="num-left faint" href=href title="Show the call">{time}</a> }.into_any()
    } else {
        view! { <span class="num-left faint" title="This call was not traced">{time}</span> }.into_any()
    };
    let function = record.function.rsplit('/').next().unwrap_or_default();
    let call = match function {
        "" => record.node.to_string(),
        function => format!("{function}, {}", record.node),
    };
    view! {
        <li class=format!("log log-{}", record.level) data-line=line.id.to_string()>
            {time}
            <span class="log-level">{record.level.to_string()}</span>
            <span class="log-text">
                {with_handler.then(|| view! { <span class="log-handler">{badges::handler_link(&record.handler)}</span> })}
                {record.message.clone()}
                <span class="faint log-call" title=record.function.to_string()>{call}</span>
            </span>
        </li>
    }
    .into_any()
}
