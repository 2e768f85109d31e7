//! Progress of a run on standard error: for people, or as JSON for programs that start `cleave load`.

use std::io::IsTerminal;
use std::sync::Arc;

use clap::ValueEnum;
use cleave_load_generator::progress::{Event, Sink, measured_duration};
use cleave_protocol::api::load_tests::{LoadFailure, LoadProgress, LoadTestSecond};
use parking_lot::Mutex;

use crate::cli::error::Error;
use crate::cli::output::{eprint_line, parser_error, to_safe};
use crate::cli::progress_line::ProgressLine;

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
        match self {
            Self::None => Arc::new(|_| {}),
            Self::Auto if is_quiet => Arc::new(|_| {}),
            Self::Auto if !std::io::stderr().is_terminal() => Arc::new(|event| {
                if let Event::Notice(text) = event {
                    eprint_line(text);
                }
            }),
            Self::Auto | Self::Text => Arc::new(|event| eprint_line(&event.to_string())),
            Self::Json => Arc::new(|event| print(&to_api(event))),
        }
    }

    /// Like [`Self::sink`], but a terminal gets one line of progress. So notices stay in sight during many short blocks.
    pub(super) fn compact_sink(self, is_quiet: bool) -> Sink {
        if self != Self::Auto || is_quiet || !std::io::stderr().is_terminal() {
            return self.sink(is_quiet);
        }

        let line = Mutex::new(ProgressLine::new(true));
        Arc::new(move |event| match event {
            Event::Notice(text) => {
                line.lock().show("");
                eprint_line(text);
            }
            Event::Phase(text) => line.lock().show(text),
            Event::Second(second) => line.lock().show(&format!(
                "{}: p50 {}, errors {}",
                second.label,
                measured_duration(second.p50_ns),
                second.errors
            )),
        })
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

/// Tells a program that reads the progress why the command has no result.
pub(crate) fn report_failure(error: &Error) {
    // The arguments may be what is wrong, so they are not parsed here.
    let arguments = Vec::from_iter(std::env::args_os());
    let is_json = arguments.iter().any(|argument| argument == "--progress=json")
        || arguments.windows(2).any(|pair| pair == ["--progress", "json"]);
    if is_json {
        print(&LoadProgress::Failed(LoadFailure {
            message: to_safe(&error.to_string()).to_string(),
            needs_scenario: error.needs_scenario(),
        }));
    }
}

/// Does the same for an error of the parser, without its advice for a terminal.
pub(crate) fn report_wrong_arguments(error: &clap::Error) {
    if error.use_stderr() {
        let text = parser_error(error);
        let reason = text.split("\n\n").next().unwrap_or_default();
        report_failure(&Error::usage(reason.trim_start_matches("error: ")));
    }
}

fn print(progress: &LoadProgress) {
    eprint_line(&serde_json::to_string(progress).expect("progress is plain data"));
}

fn to_api(event: &Event) -> LoadProgress {
    match event {
        Event::Phase(text) => LoadProgress::Phase(text.clone()),
        Event::Notice(text) => LoadProgress::Notice(text.clone()),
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
