//! `Import`: imports files with traces one after another.
//!
//! A damaged file is named and skipped. At the end the UI shows the imported traces, unless the user has opened another
//! page meanwhile.

use cleave_protocol::api::endpoints;
use cleave_protocol::file_kind::WrongFile;
use leptos::prelude::*;
use leptos::task::spawn_local;
use web_sys::File;

use crate::app::api;
use crate::app::components::prose;
use crate::app::focus::focus;
use crate::app::navigation::Navigation;
use crate::app::optional::OptionalSignal;
use crate::external::import_report::ImportReport;
use crate::format;
use crate::route::Route;

const TAKES: &str =
    "Cleave takes WebAssembly components (.wasm), and trace files of OpenTelemetry, Jaeger or Zipkin.";

/// State of the import.
#[derive(Clone, Copy)]
pub(super) struct Import {
    navigation: Navigation,
    /// Incremented after each import that has added traces.
    pub(super) count: RwSignal<u32>,
    /// Files of the running import. More can be added while it runs.
    files: StoredValue<Vec<File>, LocalStorage>,
    /// Number of files that are done, with the sent share of the next one, and the number of all files.
    progress: RwSignal<Option<(f64, usize)>>,
    report: RwSignal<ImportReport>,
    /// Page that shows the finished report. Leaving it removes the report.
    page: StoredValue<&'static str>,
}

impl Import {
    pub(super) fn start(navigation: Navigation) -> Self {
        let import = Self {
            navigation,
            count: RwSignal::new(0),
            files: StoredValue::new_local(Vec::new()),
            progress: RwSignal::new(None),
            report: RwSignal::new(ImportReport::default()),
            page: StoredValue::new(""),
        };
        Effect::new(move |_| {
            if navigation.route.with(Route::page) != import.page.get_value() && import.is_idle() {
                import.report.set(ImportReport::default());
            }
        });
        import
    }

    /// Returns the progress or the result of the import.
    pub(super) fn status(self) -> AnyView {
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

        let shown = move || {
            if !is_running.get() {
                return self.report.with(|report| self.result(report));
            }
            let share = move || progress().0 / progress().1 as f64;
            view! { <div><p>{position}</p> <progress max="1" prop:value=share aria-label="Imported"></progress></div> }
                .into_any()
        };
        view! { <div class="import-status" role="status">{shown}</div> }.into_any()
    }

    fn result(self, report: &ImportReport) -> AnyView {
        if *report == ImportReport::default() {
            return ().into_any();
        }

        let summary = report
            .summary()
            .map(|text| view! { <p data-imported="">{text}</p> });
        let problems: Vec<_> = report
            .problems
            .iter()
            .map(|text| view! { <li>{prose::with_code(text)}</li> })
            .collect();
        let dismiss = move |_| {
            self.report.set(ImportReport::default());
            focus("#main");
        };
        view! {
            <div>{summary} {report.has_skipped.then(|| view! { <p class="soft" data-takes="">{TAKES}</p> })} <ul class="bad">{problems}</ul></div>
            <button class="btn small" data-action="dismiss-import" on:click=dismiss>"Dismiss"</button>
        }
        .into_any()
    }

    /// Imports files, and reports those that are `skipped`, by their names.
    pub(super) fn add(self, files: Vec<File>, skipped: &[(String, WrongFile)]) {
        if files.is_empty() && skipped.is_empty() {
            return;
        }

        let is_idle = self.is_idle();
        if is_idle {
            self.report.set(ImportReport::default());
            self.page.set_value(self.current_page());
        }
        for (name, wrong) in skipped {
            self.report.update(|report| report.skip(name, &wrong.to_string()));
        }
        // The status is at the top of the page.
        window().scroll_to_with_x_and_y(0.0, 0.0);

        self.files.update_value(|all| all.extend(files));
        if is_idle && !self.is_idle() {
            spawn_local(self.run());
        }
    }

    fn is_idle(self) -> bool {
        self.files.with_value(Vec::is_empty)
    }

    fn current_page(self) -> &'static str {
        self.navigation.route.with_untracked(Route::page)
    }

    async fn run(self) {
        for at in 0_usize.. {
            let (next, count) = self
                .files
                .with_value(|files| (files.get(at).cloned(), files.len()));
            let Some(file) = next else { break };
            let progress = move |share: f64| self.progress.set(Some((at as f64 + share.min(0.99), count)));
            progress(0.0);
            let result = api::upload(&endpoints::IMPORT_TRACES, "application/json", &file, progress).await;
            self.report.update(|report| report.add(&file.name(), result));
        }
        self.files.set_value(Vec::new());
        self.progress.set(None);

        let page = self.current_page();
        let report = self.report.get_untracked();
        match report.destination(page).filter(|_| page == self.page.get_value()) {
            Some(route) if route.page() == page => self.navigation.push(&route),
            Some(route) => self.navigation.go(&route),
            None => {}
        }
        self.page.set_value(self.current_page());
        if report.range.is_some() {
            self.count.update(|count| *count += 1);
        }
    }
}
