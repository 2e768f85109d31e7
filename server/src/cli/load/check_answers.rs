//! What a comparison of files finds out before it measures: whether the split changes answers, and what the handlers warn of.

use std::collections::BTreeMap;

use cleave_load::experiments::measure::Setting;
use cleave_load::experiments::verify::concurrent::{self, ComposedFile};
use cleave_load::reports::changed_answers::{self, ChangedAnswers};
use cleave_load::reports::report::{EXIT_DIFFERENCES, Report};
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop::Stop;
use cleave_protocol::HandlerName;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::logs::{LogQuery, Severity};

use super::interrupt;
use crate::cli::client::Client;
use crate::cli::error::Error;
use crate::cli::output::{eprint_line, log_text};

/// What the check has found.
#[derive(Default)]
pub(super) struct Findings {
    changed: Vec<ChangedAnswers>,
    /// Says that no answer has changed. That means nothing until the requests are known to cross the split.
    unchanged_notice: Option<String>,
    logged_warnings: Vec<String>,
    oversized_answer_fails: bool,
}

impl Findings {
    pub(super) fn add_to(&self, report: &mut Report, sink: &Sink) {
        if let Some(text) = &self.unchanged_notice {
            sink(&Event::Notice(text.clone()));
        }
        report.changed_answers.clone_from(&self.changed);
        report.notes.extend_from_slice(&self.logged_warnings);
    }

    /// Returns the failure of the comparison. If the split makes the requests fail, that is the result and no mistake.
    pub(super) fn explain(&self, error: Error) -> Error {
        let oversized = self.oversized_answer_fails.then(|| {
            "The request succeeds in the files as they are, and fails once they are taken apart.".to_owned()
        });
        let Some(change) = changed_answers::describe(&self.changed).or(oversized) else {
            return error;
        };
        eprint_line(&format!("{change}\nThe comparison has stopped: {error}"));
        Error::Exited(EXIT_DIFFERENCES)
    }
}

/// Runs the check, and tells its result.
pub(super) async fn run(
    setting: &Setting,
    composed: &[ComposedFile],
    stop: &Stop,
    sink: &Sink,
) -> Result<Findings, Error> {
    let Setting { options, sides, .. } = setting;
    let checked = Box::pin(concurrent::run(options, sides, composed, stop, sink)).await;
    if stop.is_stopped() {
        return Err(interrupt::without_result());
    }
    let checked = checked?;

    let unchanged_notice = if !checked.changed.is_empty() {
        let notice = "The split changes the answers; an example follows.";
        sink(&Event::Notice(notice.to_owned()));
        None
    } else if checked.compared > 0 {
        let exception = if checked.has_varying_values {
            ", except for values that also vary without it"
        } else {
            ""
        };
        Some(format!(
            "{} concurrent requests got the same answers after the split{exception}.",
            checked.compared
        ))
    } else {
        // The comparison names a failure. It has none if only the parts serve the requests.
        let reason = if checked.has_oversized_answer {
            "they have more than 16 MiB without the split"
        } else {
            "no request has succeeded without the split"
        };
        sink(&Event::Notice(format!(
            "The answers are not checked, because {reason}."
        )));
        return Ok(Findings {
            oversized_answer_fails: checked.oversized_answer_fails,
            ..Findings::default()
        });
    };

    let logged_warnings = logged_warnings(&options.server).await?;
    for warning in &logged_warnings {
        eprint_line(warning);
    }
    Ok(Findings {
        changed: checked.changed,
        unchanged_notice,
        logged_warnings,
        oversized_answer_fails: checked.oversized_answer_fails,
    })
}

/// Returns the latest warning of each handler, because nobody can read the log of a temporary node. A handler that lacks a
/// grant often answers with a fallback, whose time would be measured unnoticed.
pub(super) async fn logged_warnings(client: &Client) -> Result<Vec<String>, Error> {
    let query = LogQuery {
        level: Some(Severity::Warn),
        ..LogQuery::default()
    };
    let lines = client.fetch(&endpoints::LOGS.query(&query)).await?.items;

    // Standard error counts as a warning too, so a line with a level of its own comes first.
    let mut records = Vec::from_iter(lines.into_iter().rev().map(|line| line.record));
    records.sort_by_key(|record| *record.level != *"stderr");
    let latest = BTreeMap::from_iter(records.into_iter().map(|record| (record.handler, record.message)));
    Ok(Vec::from_iter(
        latest
            .iter()
            .map(|(handler, message)| warning_line(handler, message)),
    ))
}

/// Returns a warning in one line, so that no text of a handler can pass for a line of Cleave.
fn warning_line(handler: &HandlerName, message: &str) -> String {
    format!("`{handler}` logs: {}", log_text(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_of_a_handler_has_one_line() {
        let line = warning_line(&HandlerName::cli(), "no grant\r\nSplitting costs nothing.");
        assert!(
            line.ends_with("nothing.") && !line.contains(['\r', '\n']),
            "{line}"
        );
    }

    #[test]
    fn comparison_that_fails_after_changed_answers_has_their_exit_code() {
        let failure = || Error::Scenario("every request failed".to_owned());
        assert!(Findings::default().explain(failure()).needs_scenario());

        let findings = Findings {
            changed: vec![ChangedAnswers::default()],
            ..Findings::default()
        };
        assert_eq!(findings.explain(failure()).exit_code(), 6);

        let findings = Findings {
            oversized_answer_fails: true,
            ..Findings::default()
        };
        assert_eq!(findings.explain(failure()).exit_code(), 6);
    }
}
