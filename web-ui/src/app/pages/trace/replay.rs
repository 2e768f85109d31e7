//! Arguments of the selected call, and a button that repeats it. Empty if the arguments were not stored.

use cleave_protocol::api::calls::CallRequest;
use cleave_protocol::api::rows::CallDetail;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::app::api;
use crate::app::components::{badges, prose};
use crate::app::navigation::navigation;
use crate::route::Route;

pub fn card(detail: &CallDetail) -> AnyView {
    let Some(arguments) = detail.arguments.clone() else {
        return ().into_any();
    };
    let span = &detail.own.span;
    let (Some(callee), Some((interface, function))) = (span.peer.clone(), span.name.rsplit_once('.')) else {
        return ().into_any();
    };
    let path = api::call(&callee, interface, function);
    let pretty = serde_json::to_string_pretty(&arguments).unwrap_or_default();
    let navigation = navigation();
    let error: RwSignal<Option<String>> = RwSignal::new(None);
    let waits = RwSignal::new(false);
    let act = move |_| {
        let path = path.clone();
        let args = arguments.clone();
        let go = navigation.go_later();
        waits.set(true);
        spawn_local(async move {
            let request = CallRequest {
                args,
                ..CallRequest::default()
            };
            match api::send(&path, &request).await {
                Ok(reply) => go(&Route::Trace(reply.trace_id, None)),
                Err(problem) => {
                    if let Some(id) = problem.trace_id {
                        go(&Route::Trace(id, None));
                    }
                    // The page may have been closed.
                    let _ = error.try_set(Some(problem.detail));
                    let _ = waits.try_set(false);
                }
            }
        });
    };
    let form = Route::Function(callee, span.name.to_string()).path();
    view! {
        <section class="card" data-arguments="">
            <div class="card-head"><h2>"Arguments"</h2>{badges::copy_button(pretty.clone(), "Copy the arguments as JSON")}</div>
            <pre class="code arguments">{pretty}</pre>
            <p class="buttons">
                <button class="btn" data-action="again" disabled=waits on:click=act
                    title="Runs the function again with the same arguments">"Call again"</button>
                <a class="btn" data-action="other-arguments" href=form>"Call with other arguments"</a>
            </p>
            <p class="small bad" role="status">{prose::changing(move || error.get())}</p>
        </section>
    }
    .into_any()
}
