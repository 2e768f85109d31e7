//! Button that imports a file with traces, as `cleave trace --export` and other tracing tools write it.

use leptos::html;
use leptos::prelude::*;
use leptos::task::spawn_local;
use protocol::api::endpoints;
use protocol::api::traces::Imported;

use crate::app::api;
use crate::app::components::prose;
use crate::app::navigation::navigation;
use crate::format;
use crate::route::Route;

/// Returns the button and the result of the last import. A file with one trace opens it.
pub fn button() -> AnyView {
    let go = navigation();
    let input = NodeRef::<html::Input>::new();
    let result: RwSignal<Option<Result<String, String>>> = RwSignal::new(None);
    let chosen = move |_| {
        let Some(input) = input.get_untracked() else {
            return;
        };
        let file = input.files().and_then(|files| files.get(0));
        // Allows the same file to be selected again.
        input.set_value("");
        let Some(file) = file else { return };
        result.set(Some(Ok("Importing …".to_owned())));
        spawn_local(async move {
            let imported = api::upload(&endpoints::IMPORT_TRACES, "application/json", &file, |_| ()).await;
            if let Ok(Imported {
                traces, refused: 0, ..
            }) = &imported
                && let [only] = traces.as_slice()
            {
                return go.go(&Route::Trace(*only, None));
            }
            let text = match imported {
                Ok(imported) => Ok(describe(&imported)),
                Err(problem) => Err(api::problem_text(problem)),
            };
            // The page may have been closed.
            let _ = result.try_set(Some(text));
        });
    };
    let shown = move || {
        result.get().map(|result| {
            let is_error = result.is_err();
            let text = result.unwrap_or_else(|error| error);
            view! { <span class="small import-result" class:bad=is_error role="status" data-imported="">{prose::with_code(&text)}</span> }
        })
    };
    view! {
        <label class="btn" title="Add the traces of a file of OpenTelemetry, Jaeger or Zipkin">
            "Import"
            <input class="unseen" type="file" accept=".json,.jsonl,.gz,application/json" data-action="import" node_ref=input on:change=chosen />
        </label>
        {shown}
    }
    .into_any()
}

fn describe(imported: &Imported) -> String {
    let mut text = format!(
        "{} in {} imported",
        format::plural(imported.spans, "span", "spans"),
        format::plural(imported.traces.len() as u64, "trace", "traces")
    );
    if imported.refused > 0 {
        let reason = imported.reasons.first().map_or("", String::as_str);
        text.push_str(&format!(
            ", {} rejected: {reason}",
            format::count(imported.refused)
        ));
    }
    text
}
