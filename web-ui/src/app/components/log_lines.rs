//! A log line of a handler, as the log page and the handler page show it.

use cleave_protocol::api::logs::LogLine;
use cleave_protocol::readable::readable;
use leptos::prelude::*;

use super::badges;
use crate::app::live::live;
use crate::app::shell;
pub use crate::log_blocks::newest_first;
use crate::route::Route;

/// Returns what identifies an entry in a list. A block can still grow.
pub fn key(line: &LogLine) -> (u64, usize) {
    (line.id, line.record.message.len())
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
    let function = readable(&record.function);
    let call = match function.rsplit_once('/') {
        _ if function.is_empty() => record.node.to_string(),
        Some((_, short)) if !function.contains(' ') => format!("{short}, {}", record.node),
        _ => format!("{function}, {}", record.node),
    };
    // External services have no page.
    let name = record.handler.clone();
    let live = live();
    let handler = with_handler.then(|| {
        let known = name.clone();
        let has_page = Memo::new(move |_| live.handler(&known, |_| ()).is_some());
        let label = move || {
            if has_page.get() {
                badges::handler_link(&name)
            } else {
                badges::handler_label(&name)
            }
        };
        view! { <span class="log-handler">{label}</span> }
    });
    let message = readable(&record.message);
    let (inline, block) = if message.contains('\n') {
        let copy = badges::copy_button(message.clone(), "Copy these lines");
        (
            None,
            Some(view! { " " {copy} <span class="log-block">{message}</span> }),
        )
    } else {
        (Some(message), None)
    };
    view! {
        <li class=format!("log log-{}", record.level) data-line=line.id.to_string()>
            {time}
            <span class="log-level">{record.level.to_string()}</span>
            <span class="log-text" translate="no">
                {handler}
                {inline}
                <span class="faint log-call" title=function>{call}</span>
                {block}
            </span>
        </li>
    }
    .into_any()
}
