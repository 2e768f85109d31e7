//! `cleave load --once`: tries a scenario, and shows its requests and responses.

use std::process::ExitCode;

use cleave_load_model::scenario::Scenario;

use super::write_document::write_report;
use super::{LoadArgs, options};
use crate::cli::error::Error;

/// The options that can be combined with `--once`. All others belong to a measurement.
pub(super) const OPTIONS: [&str; 9] = [
    "once", "call", "scenario", "target", "server", "demo", "seed", "json", "no-save",
];

/// Sends each step once. Fails after the output if a step did.
pub(super) async fn run(args: &LoadArgs, scenario: Scenario) -> Result<ExitCode, Error> {
    let report = cleave_load::experiments::once::run(options(args, scenario)?).await?;
    let json = cleave_load::reports::report::indented_json(&report);
    let mut text = String::new();
    for step in &report.steps {
        text += &format!("{}\n", step.step);
        for (mark, lines) in [
            (">", &*step.request),
            ("<", &step.response),
            ("captured", &step.captures),
            ("FAILED:", step.error.as_slice()),
        ] {
            text.extend(lines.iter().map(|line| format!("  {mark} {line}\n")));
        }
    }
    write_report(args, &text, &json)?;
    report
        .error
        .map_or(Ok(ExitCode::SUCCESS), |error| Err(Error::failed(error)))
}
