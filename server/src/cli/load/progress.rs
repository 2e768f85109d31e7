//! Progress of a run on standard error: for people, or as JSON for programs that start `cleave load`.

use std::io::IsTerminal;
use std::sync::Arc;

use clap::ValueEnum;
use load_generator::progress::{Event, Sink};
use protocol::api::load_tests::{LoadProgress, LoadTestSecond};

use crate::cli::output::eprint_line;

/// The format of the progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum ProgressFormat {
    #[default]
    Auto,
    Text,
    Json,
    None,
}

impl ProgressFormat {
    /// Returns the receiver of progress events. `is_quiet` is true if the report goes to a script.
    pub(super) fn sink(self, is_quiet: bool) -> Sink {
        let is_watched = !is_quiet && std::io::stderr().is_terminal();
        match self {
            Self::None => Arc::new(|_| {}),
            Self::Auto if !is_watched => Arc::new(|_| {}),
            Self::Auto | Self::Text => Arc::new(|event| eprint_line(&event.to_string())),
            Self::Json => Arc::new(|event| print(&to_api(event))),
        }
    }

    /// Returns true if a program reads the progress.
    pub(super) fn is_json(self) -> bool {
        self == Self::Json
    }

    /// Reports the number of the stored run to programs. Returns false if the reader is a person.
    pub(super) fn report_stored(self, run: u32) -> bool {
        if self.is_json() {
            print(&LoadProgress::Stored(run));
        }
        self.is_json()
    }
}

fn print(progress: &LoadProgress) {
    eprint_line(&serde_json::to_string(progress).expect("progress is plain data"));
}

fn to_api(event: &Event) -> LoadProgress {
    match event {
        Event::Phase(text) => LoadProgress::Phase(text.clone()),
        Event::Second(second) => LoadProgress::Second(LoadTestSecond {
            label: second.label.clone(),
            is_warmup: second.is_warmup,
            requests: second.requests,
            errors: second.errors,
            p50_ns: second.p50_ns,
            p99_ns: second.p99_ns,
        }),
    }
}
