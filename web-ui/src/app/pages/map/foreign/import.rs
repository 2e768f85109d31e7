//! `Import`: files with traces that are dropped on the map, or chosen, are imported one after another.
//!
//! A damaged file is named and skipped. At the end the map shows the period of the imported traces.

use leptos::prelude::*;
use leptos::task::spawn_local;
use leptos::{ev, html};
use protocol::api::endpoints;
use web_sys::{DragEvent, File, FileList};

use crate::app::api;
use crate::app::components::prose;
use crate::app::navigation::Navigation;
use crate::app::optional::OptionalSignal;
use crate::app::while_shown;
use crate::foreign::import_report::ImportReport;
use crate::format;
use crate::period::Period;
use crate::route::{MapUrl, Route};

/// State of the import.
#[derive(Clone, Copy)]
pub struct Import {
    navigation: Navigation,
    /// Incremented after each import.
    reloads: RwSignal<u32>,
    /// Files of the running import. More can be added while it runs.
    files: StoredValue<Vec<File>, LocalStorage>,
    /// Number of files that are done, with the sent share of the next one, and the number of all files.
    progress: RwSignal<Option<(f64, usize)>>,
    report: RwSignal<Option<ImportReport>>,
    /// True while files are dragged over the page.
    is_over: RwSignal<bool>,
}

impl Import {
    /// Accepts files that are dropped anywhere on the page, until it is closed.
    pub fn start(navigation: Navigation, reloads: RwSignal<u32>) -> Self {
        let import = Self {
            navigation,
            reloads,
            files: StoredValue::new_local(Vec::new()),
            progress: RwSignal::new(None),
            report: RwSignal::new(None),
            is_over: RwSignal::new(false),
        };
        while_shown::listen(ev::dragover, move |event| import.is_over.set(accept(&event)));
        while_shown::listen(ev::dragleave, move |event| {
            // Otherwise the pointer only enters another element of the page.
            if event.related_target().is_none() {
                import.is_over.set(false);
            }
        });
        while_shown::listen(ev::drop, move |event| {
            import.is_over.set(false);
            if accept(&event) {
                import.add(event.data_transfer().and_then(|data| data.files()));
            }
        });
        import
    }

    /// Returns the button that opens the file chooser.
    pub fn button(self) -> AnyView {
        let input = NodeRef::<html::Input>::new();
        let chosen = move |_| {
            if let Some(input) = input.get_untracked() {
                self.add(input.files());
                // Allows the same files to be selected again.
                input.set_value("");
            }
        };
        view! {
            <label class="btn small import-button" title="Files of OpenTelemetry, Jaeger or Zipkin, also with gzip. You can drop them on this page.">
                "Import traces"
                <input class="unseen" type="file" multiple data-action="import" node_ref=input on:change=chosen />
            </label>
        }
        .into_any()
    }

    /// Returns the section for the page of a system without handlers.
    pub fn offer(self) -> AnyView {
        view! {
            <section>
                <h2>"Bring your own traces"</h2>
                <p class="soft">
                    "Drop files of OpenTelemetry, Jaeger or Zipkin here. The map shows your services, and what merging or splitting them would do."
                </p>
                <p>{self.button()}</p>
            </section>
        }
        .into_any()
    }

    /// Returns the progress or the result of the import.
    pub fn status(self) -> AnyView {
        let is_running = Memo::new(move |_| self.progress.is_some());
        let progress = move || self.progress.get().unwrap_or((0.0, 1));
        let position = Memo::new(move |_| {
            let (done, count) = progress();
            let file = (done as usize + 1).min(count) as u64;
            let count = count as u64;
            format!(
                "Importing file {} of {} …",
                format::count(file),
                format::count(count)
            )
        });
        let running = move || {
            let share = move || progress().0 / progress().1 as f64;
            view! { <p>{position}</p> <progress max="1" prop:value=share aria-label="Imported"></progress> }
        };
        let report = move || {
            let report = self.report.get()?;
            let summary = report.summary();
            let problems = report
                .problems
                .into_iter()
                .map(|text| view! { <li>{prose::with_code(&text)}</li> });
            Some(view! {
                <p data-imported="">{summary}</p>
                <ul class="bad small">{problems.collect_view()}</ul>
            })
        };
        view! {
            <div class="import-status" role="status">{move || is_running.get().then(running)} {report}</div>
            <div class="import-target" hidden=move || !self.is_over.get()><b>"Drop to import traces"</b></div>
        }
        .into_any()
    }

    fn add(self, list: Option<FileList>) {
        let Some(list) = list.filter(|list| list.length() > 0) else {
            return;
        };
        let is_idle = self.files.with_value(Vec::is_empty);
        self.files
            .update_value(|files| files.extend((0..list.length()).filter_map(|at| list.get(at))));
        if is_idle {
            self.report.set(None);
            spawn_local(self.run());
        }
    }

    /// Imports all files. It stops when the page is closed.
    async fn run(self) {
        let mut report = ImportReport::default();
        for at in 0_usize.. {
            let Some((next, count)) = self
                .files
                .try_with_value(|files| (files.get(at).cloned(), files.len()))
            else {
                return;
            };
            let Some(file) = next else { break };
            let progress = move |share: f64| {
                let _ = self.progress.try_set(Some((at as f64 + share.min(0.99), count)));
            };
            progress(0.0);
            report.add(
                &file.name(),
                api::upload(&endpoints::IMPORT_TRACES, "application/json", &file, progress).await,
            );
        }
        self.files.set_value(Vec::new());
        self.progress.set(None);
        if let Some(range) = report.range {
            let period = Period::Between(Some(range.since_unix_ms), Some(range.until_unix_ms));
            self.navigation.push(&Route::Map(MapUrl {
                period,
                ..MapUrl::default()
            }));
            self.reloads.update(|count| *count += 1);
        }
        self.report.set(Some(report));
    }
}

/// Claims a drag of files, unless the upload area for components has done so.
fn accept(event: &DragEvent) -> bool {
    let types = event
        .data_transfer()
        .map(|data| data.types().to_vec())
        .unwrap_or_default();
    let has_files = types
        .iter()
        .any(|name| name.as_string().as_deref() == Some("Files"));
    let is_accepted = has_files && !event.default_prevented();
    if is_accepted {
        event.prevent_default();
    }
    is_accepted
}
