//! Upload area: a component that is dropped or selected becomes a handler.
//!
//! The handler is named after the file, or after the page's handler. A running handler is replaced only after
//! confirmation.

use leptos::html;
use leptos::prelude::*;
use leptos::task::spawn_local;
use protocol::HandlerName;
use protocol::api::endpoints;
use protocol::api::handlers::Handler;
use web_sys::{DragEvent, File};

use crate::app::api;
use crate::app::components::prose;
use crate::app::live::live;
use crate::{format, headlines};

/// State of the upload area.
#[derive(Clone)]
enum UploadState {
    Idle,
    /// The file would replace a running handler. The user has to confirm.
    ConfirmReplace(HandlerName),
    Uploading(String, f64),
    Done(String, Option<HandlerName>),
    Failed(String),
}

/// Upload area with its button. If `name` is set, every file is uploaded as that handler.
#[derive(Clone, Copy)]
struct DropZone {
    name: StoredValue<Option<HandlerName>>,
    state: RwSignal<UploadState>,
    is_over: RwSignal<bool>,
    file: StoredValue<Option<File>, LocalStorage>,
}

/// Returns the upload area.
pub fn drop_zone(name: Option<HandlerName>) -> AnyView {
    let text = match &name {
        Some(name) => format!("Drop a new {name}.wasm here or"),
        None => "Drop a component (.wasm) anywhere on this card, or".to_owned(),
    };
    let zone = DropZone {
        name: StoredValue::new(name),
        state: RwSignal::new(UploadState::Idle),
        is_over: RwSignal::new(false),
        file: StoredValue::new_local(None),
    };
    let input = NodeRef::<html::Input>::new();
    let over = move |event: DragEvent| {
        event.prevent_default();
        zone.is_over.set(true);
    };
    let dropped = move |event: DragEvent| {
        event.prevent_default();
        zone.is_over.set(false);
        let files = event.data_transfer().and_then(|data| data.files());
        if let Some(file) = files.and_then(|files| files.get(0)) {
            zone.accept_file(file);
        }
    };
    let chosen = move |_| {
        let Some(input) = input.get_untracked() else {
            return;
        };
        if let Some(file) = input.files().and_then(|files| files.get(0)) {
            zone.accept_file(file);
        }
        // Allows the same file to be selected again.
        input.set_value("");
    };
    view! {
        <section
            class="card drop"
            class:over=zone.is_over
            data-drop=""
            aria-label="Upload"
            on:dragover=over
            on:dragleave=move |_| zone.is_over.set(false)
            on:drop=dropped
        >
            <p class="drop-words">
                <span class="soft">{text}</span>
                <label class="btn small" tabindex="-1">
                    "Choose a file"
                    <input class="unseen" type="file" accept=".wasm,application/wasm" node_ref=input on:change=chosen />
                </label>
            </p>
            <div role="status" class="drop-said" data-said=move || zone.state_name()>{move || zone.show()}</div>
        </section>
    }
    .into_any()
}

impl DropZone {
    fn state_name(self) -> &'static str {
        self.state.with(|state| match state {
            UploadState::Idle => "",
            UploadState::ConfirmReplace(_) => "asks",
            UploadState::Uploading(..) => "sending",
            UploadState::Done(..) => "done",
            UploadState::Failed(_) => "failed",
        })
    }

    fn show(self) -> AnyView {
        match self.state.get() {
            UploadState::Idle => ().into_any(),
            UploadState::ConfirmReplace(name) => {
                let text = format!(
                    "{name} is already running. Replace it with this file? Calls in progress finish on the old version."
                );
                let go = name.clone();
                view! {
                    <p>{text}</p>
                    <p class="buttons">
                        <button class="btn go small" data-action="replace" on:click=move |_| self.upload_as(go.clone())>"Replace"</button>
                        <button class="btn small" on:click=move |_| self.state.set(UploadState::Idle)>"Keep current version"</button>
                    </p>
                }
                .into_any()
            }
            UploadState::Uploading(text, share) => view! {
                <p class="soft">{text}</p>
                <progress max="1" prop:value=share aria-label="Sent"></progress>
            }
            .into_any(),
            UploadState::Done(text, name) => {
                let link = name.map(
                    |name| view! { " "<a href=format!("/handlers/{name}")>{format!("Open {name}")}</a> },
                );
                view! { <p class="ok">{text}{link}</p> }.into_any()
            }
            UploadState::Failed(text) => {
                view! { <p class="bad" role="alert">{prose::with_code(&text)}</p> }.into_any()
            }
        }
    }

    fn accept_file(self, file: File) {
        let named = self.name.get_value();
        let name = match named {
            Some(name) => Ok(name),
            None => {
                let file_name = file.name();
                let stem = file_name.strip_suffix(".wasm").unwrap_or(&file_name);
                HandlerName::parse(stem).map_err(|error| {
                    format!("{file_name} is not a valid handler name: {error}. Rename the file.")
                })
            }
        };
        self.file.set_value(Some(file));
        match name {
            Ok(name) => {
                let serves = live().handler(&name, |handler| !handler.version.is_empty());
                if serves == Some(true) {
                    self.state.set(UploadState::ConfirmReplace(name))
                } else {
                    self.upload_as(name)
                }
            }
            Err(text) => self.state.set(UploadState::Failed(text)),
        }
    }

    fn upload_as(self, name: HandlerName) {
        let Some(file) = self.file.get_value() else { return };
        let size = format::size(file.size() as u64);
        self.state
            .set(UploadState::Uploading(format!("Sending {size} as {name} …"), 0.0));
        spawn_local(async move {
            let path = endpoints::DEPLOY_HANDLER.at(&name);
            let target = name.clone();
            let progress = move |share: f64| {
                let text = if share < 1.0 {
                    format!("Sending {size} as {target} …")
                } else {
                    format!("Compiling and deploying {target} …")
                };
                // The page may have been closed.
                let _ = self.state.try_set(UploadState::Uploading(text, share));
            };
            let outcome = match api::upload(&path, "application/wasm", &file, progress).await {
                Ok(handler) => UploadState::Done(
                    result_text(&handler),
                    self.name.get_value().is_none().then_some(name),
                ),
                Err(problem) => UploadState::Failed(format!(
                    "{}: {}.",
                    problem.title,
                    headlines::sentence_case(problem.detail.trim_end_matches('.'))
                )),
            };
            let _ = self.state.try_set(outcome);
        });
    }
}

fn result_text(handler: &Handler) -> String {
    let compiled = match handler.compile_ms {
        0 => "compiled code was cached".to_owned(),
        ms => format!("compiled in {}", format::duration(ms * 1_000_000)),
    };
    let nodes: Vec<&str> = handler.nodes.iter().map(|node| node.as_str()).collect();
    format!(
        "Version {} is running on {} ({compiled}).",
        handler.version,
        format::list(&nodes)
    )
}
