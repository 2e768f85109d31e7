//! Where the results of a run go: standard output, files, and the stored runs.

use std::path::{Path, PathBuf};

use clap::Args;
use cleave_common::output_file::OutputFile;
use cleave_load::experiments::once::OnceReport;
use cleave_load::experiments::runs::junit;
use cleave_load::reports::report::{Report, indented_json};
use cleave_report::document::Document;

use super::progress::ProgressFormat;
use super::saving::SavingArgs;
use crate::cli::error::Error;
use crate::cli::output::{print, print_json_text, write_file};
use crate::cli::report_path;

/// What happens with the results of a run, also of a repeated one.
#[derive(Debug, Default, Args)]
pub(super) struct OutputArgs {
    /// Print the whole report, instead of one screen
    #[arg(long)]
    pub(super) details: bool,

    /// Print the report as JSON, or write it to a file
    #[arg(long, value_name = "FILE", value_parser = report_path::parser(), num_args = 0..=1, default_missing_value = "-")]
    pub(super) json: Option<PathBuf>,

    /// Write the report as one HTML file
    #[arg(long, value_name = "FILE", value_parser = report_path::parser())]
    pub(super) html: Option<PathBuf>,

    /// Progress on standard error: `auto` is text on a terminal and only notices elsewhere, `text` a line for each second anywhere, `json` one object per line, `none` nothing
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(super) progress: ProgressFormat,

    /// Write the checks as JUnit XML, which CI systems show as test results
    #[arg(long, value_name = "FILE", value_parser = report_path::parser())]
    pub(super) junit: Option<PathBuf>,

    /// Write the report as Markdown, for pull requests and job summaries
    #[arg(long, value_name = "FILE", value_parser = report_path::parser())]
    pub(super) markdown: Option<PathBuf>,

    #[command(flatten)]
    pub(super) saving: SavingArgs,
}

impl OutputArgs {
    pub(super) fn is_json_shown(&self) -> bool {
        self.json.as_deref() == Some(Path::new("-"))
    }

    /// Fails if one of the output files cannot be written, so that no measurement is lost.
    pub(super) fn check_files(&self) -> Result<(), Error> {
        let json = self.json.iter().filter(|path| path.as_os_str() != "-");
        let mut files = [&self.html, &self.markdown, &self.junit]
            .into_iter()
            .flatten()
            .chain(json);
        files.try_for_each(|path| OutputFile::check(path).map_err(Error::writing(path)))
    }

    /// Writes the report of a measurement in each requested format. One failure stops no other format.
    pub(super) fn write_report(&self, report: &Report) -> Result<(), Error> {
        let junit = self
            .junit
            .iter()
            .try_for_each(|path| write_file(path, junit::render(report)));
        self.write_document(&report.to_document(), &report.to_json())?;
        Ok(junit?)
    }

    /// Writes the document as text, HTML and Markdown. `json` is the same report as JSON.
    pub(super) fn write_document(&self, document: &Document, json: &str) -> Result<(), Error> {
        let html = self
            .html
            .iter()
            .try_for_each(|path| write_file(path, document.to_html()));
        let markdown = self
            .markdown
            .iter()
            .try_for_each(|path| write_file(path, document.to_markdown()));
        self.write_text(&document_text(document, self.details), json)?;
        Ok(html.and(markdown)?)
    }

    /// Writes the requests and responses of `--once`.
    pub(super) fn write_steps(&self, report: &OnceReport) -> Result<(), Error> {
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
        self.write_text(&text, &indented_json(report))
    }

    /// Prints a report as text, or as JSON if `--json` names no file.
    fn write_text(&self, text: &str, json: &str) -> Result<(), Error> {
        if self.is_json_shown() {
            return print_json_text(json);
        }
        let written = self.json.iter().try_for_each(|path| write_file(path, json));
        print(text)?;
        Ok(written?)
    }
}

/// Returns the whole document, or one screen of it.
pub(crate) fn document_text(document: &Document, has_details: bool) -> String {
    if has_details { document.to_text() } else { document.to_screen() }
}
