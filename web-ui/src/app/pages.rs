//! Pages of the UI. Each fetches the data that `Live` does not have.

pub mod compare;
pub mod edges;
pub mod handler;
pub mod handlers;
pub mod labs;
pub mod learn;
pub mod load;
pub mod logs;
pub mod map;
pub mod message;
pub mod nodes;
pub mod queue;
pub mod queues;
pub mod trace;
pub mod traces;

use leptos::prelude::*;

use super::shell;
use crate::route::Route;

/// Returns the page of a route.
pub fn show(route: Route) -> AnyView {
    match route {
        Route::Map(_) => map::page(),
        Route::Traces(_) => traces::page(),
        Route::Trace(id, _) => trace::page(id),
        Route::Compare(a, b, _) => compare::page(a, b),
        Route::Edges(_) => edges::page(),
        Route::Queues => queues::page(),
        Route::Queue(name, _) => queue::page(name),
        Route::Message(name, id) => message::page(name, id),
        Route::Handlers => handlers::page(),
        Route::Handler(name) | Route::Function(name, _) => handler::page(name),
        Route::Logs(_) => logs::page(),
        Route::Nodes => nodes::page(),
        Route::Load(run) => load::page(run),
        Route::LoadDiff { run, baseline } => load::report::page(run, Some(baseline)),
        Route::Learn(step) => learn::page(step),
        Route::Labs => labs::overview(),
        Route::Lab(id, step) => labs::page(&id, step),
        Route::Missing(path) => not_found(&path),
    }
}

/// Returns the page for an unknown address.
fn not_found(path: &str) -> AnyView {
    shell::set_title("Not found");
    view! {
        <div class="face" data-face="error">
            <h1>"Page not found"</h1>
            <p class="soft">"There is no page at" <code>{path.to_owned()}</code> ". It may exist in a newer version."</p>
            <p><a class="btn" href="/">"Go to the map"</a></p>
        </div>
    }
    .into_any()
}
