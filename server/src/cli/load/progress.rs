//! Progress of a run on standard error: for people, or as JSON for programs that start `cleave load`.

use std::io::IsTerminal;
use std::sync::Arc;

use clap::ValueEnum;
use cleave_load_generator::progress::{Event, Sink, measured_duration};
use cleave_protocol::api::load_tests::{LoadEstimate, LoadFailure, LoadProgress, LoadTestSecond};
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
            Self::Auto | Self::Text => Arc::new(|event| {
                // The phases and notices name the length of each part.
                if !matches!(event, Event::Remaining(_)) {
                    eprint_line(&event.to_string());
                }
            }),
            Self::Json => Arc::new(|event| print(&to_api(event))),
        }
    }

    /// Like [`Self::sink`], but a terminal gets one line of progress. So notices stay in sight during many short blocks.
    pub(super) fn compact_sink(self, is_quiet: bool) -> Sink {
        if self != Self::Auto || is_quiet || !std::io::stderr().is_terminal() {
            return self.sink(is_quiet);
        }

        let shown = Mutex::new((ProgressLine::new(true), CompactText::default()));
        Arc::new(move |event| {
            let (line, text) = &mut *shown.lock();
            if let Some(text) = text.after(event) {
                line.show(&text);
            }
            if let Event::Notice(notice) = event {
                eprint_line(notice);
            }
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

    /// Tells programs why the command has no result. An error without a text has been printed already.
    pub(super) fn report_failure(self, error: &Error) {
        let message = to_safe(&error.to_string()).to_string();
        if self.is_json() && !message.is_empty() {
            print(&LoadProgress::Failed(LoadFailure {
                message,
                needs_scenario: error.needs_scenario(),
            }));
        }
    }
}

/// The one line of progress in a terminal.
#[derive(Default)]
struct CompactText {
    /// The latest estimate of the current phase. With several sides, it stays with one, so that it can be read.
    estimate: Option<LoadEstimate>,
}

impl CompactText {
    /// Returns the line after an event, unless it stays. An estimate says more than the figures of a second.
    fn after(&mut self, event: &Event) -> Option<String> {
        Some(match event {
            Event::Remaining(_) => return None,
            Event::Notice(_) => String::new(),
            Event::Phase(text) => {
                self.estimate = None;
                text.clone()
            }
            Event::Estimate(latest) => {
                let shown = self.estimate.get_or_insert_with(|| latest.clone());
                if shown.placement == latest.placement {
                    shown.clone_from(latest);
                }
                shown.to_string()
            }
            Event::Second(second) => match &self.estimate {
                Some(estimate) if second.errors == 0 => estimate.to_string(),
                _ => format!(
                    "{}: p50 {}, errors {}",
                    second.label,
                    measured_duration(second.p50_ns),
                    second.errors
                ),
            },
        })
    }
}

/// Tells a program that reads the progress why the command has no result.
pub(crate) fn report_failure(error: &Error) {
    // The arguments may be what is wrong, so they are not parsed here.
    let arguments = Vec::from_iter(std::env::args_os());
    let is_json = arguments.iter().any(|argument| argument == "--progress=json")
        || arguments.windows(2).any(|pair| pair == ["--progress", "json"]);
    if is_json {
        ProgressFormat::Json.report_failure(error);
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
        Event::Estimate(estimate) => LoadProgress::Estimate(estimate.clone()),
        Event::Remaining(time) => LoadProgress::RemainingMs(time.as_millis() as u64),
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cleave_load_generator::progress::Window;

    use super::*;

    #[test]
    fn terminal_keeps_the_interval_of_one_side_until_the_next_phase() {
        let estimate = |placement: &str, pairs| LoadEstimate {
            placement: placement.to_owned(),
            pairs,
            ..LoadEstimate::default()
        };
        let second = Event::Second(Window::default().take("round 2", Duration::ZERO, false));
        let mut text = CompactText::default();

        text.after(&Event::Estimate(estimate("apart", 10)));
        text.after(&Event::Estimate(estimate("apart", 20)));
        text.after(&Event::Estimate(estimate("groups", 20)));
        assert_eq!(text.after(&second), Some(estimate("apart", 20).to_string()));

        text.after(&Event::Phase("capacities".to_owned()));
        assert!(text.after(&second).unwrap().starts_with("round 2: p50"));
    }
}
