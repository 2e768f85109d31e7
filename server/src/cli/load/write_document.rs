//! Writes a report that is a `Document` to the requested files and to standard output.

use cleave_common::output_file::OutputFile;
use cleave_report::document::Document;

use super::{LoadArgs, ResultArgs};
use crate::cli::error::Error;
use crate::cli::output::{print, print_json_text, write_file};

impl ResultArgs {
    /// Fails if one of the output files cannot be written, so that no measurement is lost.
    pub(super) fn check_files(&self) -> Result<(), Error> {
        let json = self.json.iter().filter(|path| path.as_os_str() != "-");
        let mut files = [&self.html, &self.checks.markdown, &self.checks.junit]
            .into_iter()
            .flatten()
            .chain(json);
        files.try_for_each(|path| OutputFile::check(path).map_err(Error::writing(path)))
    }
}

/// Writes the document as text, HTML and Markdown. `json` is the same report as JSON. One failure stops no other format.
pub(super) fn write_document(args: &LoadArgs, document: &Document, json: &str) -> Result<(), Error> {
    let html = args
        .results
        .html
        .iter()
        .try_for_each(|path| write_file(path, document.to_html()));
    let markdown = args
        .results
        .checks
        .markdown
        .iter()
        .try_for_each(|path| write_file(path, document.to_markdown()));
    write_report(args, &document_text(document, args.results.details), json)?;
    Ok(html.and(markdown)?)
}

/// Prints a report as text, or as JSON if `--json` names no file.
pub(super) fn write_report(args: &LoadArgs, text: &str, json: &str) -> Result<(), Error> {
    if args.is_json_shown() {
        return print_json_text(json);
    }
    let written = args
        .results
        .json
        .iter()
        .try_for_each(|path| write_file(path, json));
    print(text)?;
    Ok(written?)
}

/// Returns the whole document, or one screen of it.
pub(crate) fn document_text(document: &Document, has_details: bool) -> String {
    if has_details { document.to_text() } else { document.to_screen() }
}
