//! `Files`: takes the files that are dropped on any page, or chosen with a button, and sorts them by their content.
//!
//! Components are offered for deployment (`deploy.rs`), and traces are imported at once (`import.rs`). Any other file is
//! named for what it is. All of this outlives the pages, so the user can navigate meanwhile.

mod deploy;
mod import;

use cleave_protocol::HandlerName;
use cleave_protocol::file_kind::HEAD_BYTES;
use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos::{ev, html};
use wasm_bindgen::JsCast;
use wasm_bindgen_futures::JsFuture;
use web_sys::{DragEvent, Element, File, FileList};

use self::deploy::Deploy;
use self::import::Import;
use super::live::Live;
use super::navigation::Navigation;
use crate::deployment::Purpose;

/// Handle to the files of this window.
#[derive(Clone, Copy)]
pub struct Files {
    deploy: Deploy,
    import: Import,
    /// True while files are dragged over the window.
    is_over: RwSignal<bool>,
}

/// Returns the files of this window.
pub fn files() -> Files {
    expect_context()
}

impl Files {
    /// Accepts files that are dropped anywhere in the window.
    pub fn start(navigation: Navigation, live: Live) -> Self {
        let files = Self {
            deploy: Deploy::new(live),
            import: Import::start(navigation),
            is_over: RwSignal::new(false),
        };

        window_event_listener(ev::dragover, move |event| files.drag_over(&event));
        window_event_listener(ev::dragenter, move |event| files.drag_over(&event));
        window_event_listener(ev::dragleave, move |event| {
            // Otherwise the pointer only enters another element of the page.
            if event.related_target().is_none() {
                files.is_over.set(false);
            }
        });
        window_event_listener(ev::drop, move |event| {
            files.is_over.set(false);
            if claim(&event) {
                let list = event.data_transfer().and_then(|data| data.files());
                files.take(list, handler_of_card(&event));
            }
        });
        files
    }

    /// Shows the hint if a drag has files.
    pub fn drag_over(self, event: &DragEvent) {
        self.is_over.set(claim(event));
    }

    /// Returns a counter that is incremented after each import of traces.
    pub fn imports(self) -> RwSignal<u32> {
        self.import.count
    }

    /// Returns the progress or the result of an import, which stands above every page.
    pub fn status(self) -> AnyView {
        self.import.status()
    }

    /// Returns what covers the pages: the hint during a drag, and the dialog for deployments.
    pub fn overlays(self) -> AnyView {
        view! {
            <div class="drop-target" hidden=move || !self.is_over.get()>
                <b>"Drop components to deploy them, or trace files to import them"</b>
            </div>
            {self.deploy.dialog()}
        }
        .into_any()
    }

    /// Returns the card that asks for components. On that of a handler, a single component gets the handler's name.
    pub fn card(self, handler: Option<HandlerName>) -> AnyView {
        let text = match &handler {
            Some(name) => format!("Drop a new version of {name} on this card, or"),
            None => "Drop components (.wasm) on any page, or".to_owned(),
        };
        let name = handler.as_ref().map(ToString::to_string).unwrap_or_default();
        view! {
            <section class="card drop" data-drop=name aria-label="Upload">
                <span class="soft">{text}</span>
                <label class="btn small file-button">"Choose a file" {self.chooser("upload", handler)}</label>
            </section>
        }
        .into_any()
    }

    /// Returns the button that asks for trace files.
    pub fn import_button(self, class: &'static str, label: &'static str) -> AnyView {
        view! {
            <label class=format!("{class} file-button") title="Files of OpenTelemetry, Jaeger or Zipkin, also with gzip. You can drop them on any page.">
                {label} {self.chooser("import", None)}
            </label>
        }
        .into_any()
    }

    /// Returns the invisible field of a button. It shows all files, because their content decides.
    fn chooser(self, action: &'static str, handler: Option<HandlerName>) -> AnyView {
        let input = NodeRef::<html::Input>::new();
        let chosen = move |_| {
            if let Some(input) = input.get_untracked() {
                self.take(input.files(), handler.clone());
                // Allows the same files to be selected again.
                input.set_value("");
            }
        };
        view! { <input class="unseen" type="file" multiple data-action=action node_ref=input on:change=chosen /> }
            .into_any()
    }

    fn take(self, list: Option<FileList>, handler: Option<HandlerName>) {
        // The browser empties the list after the event.
        let taken: Vec<File> = list
            .iter()
            .flat_map(|list| (0..list.length()).filter_map(move |at| list.get(at)))
            .collect();

        spawn_local(async move {
            let mut components = Vec::new();
            let mut traces = Vec::new();
            let mut skipped = Vec::new();
            for file in taken {
                let head = read_head(&file).await;
                match head.map_or(Purpose::Import, |head| Purpose::of(&file.name(), &head)) {
                    Purpose::Deploy => components.push(file),
                    Purpose::Import => traces.push(file),
                    Purpose::Skip(wrong) => skipped.push((file.name(), wrong)),
                }
            }

            let handler = handler.filter(|_| components.len() == 1);
            self.import.add(traces, &skipped);
            self.deploy.offer(components, handler.as_ref());
        });
    }
}

/// Returns the first bytes of a file. If it cannot be read, its upload reports that.
async fn read_head(file: &File) -> Option<Vec<u8>> {
    let head = file.slice_with_i32_and_i32(0, HEAD_BYTES as i32).ok()?;
    let buffer = JsFuture::from(head.array_buffer()).await.ok()?;
    Some(js_sys::Uint8Array::new(&buffer).to_vec())
}

/// Claims a drag if it has files. The browser would open them in place of the UI.
fn claim(event: &DragEvent) -> bool {
    let types = event
        .data_transfer()
        .map(|data| data.types().to_vec())
        .unwrap_or_default();
    let has_files = types
        .iter()
        .any(|name| name.as_string().as_deref() == Some("Files"));
    if has_files {
        event.prevent_default();
    }
    has_files
}

/// Returns the handler on whose card the files were dropped.
fn handler_of_card(event: &DragEvent) -> Option<HandlerName> {
    let target: Element = event.target()?.dyn_into().ok()?;
    let card = target.closest("[data-drop]").ok()??;
    HandlerName::parse(&card.get_attribute("data-drop")?).ok()
}
