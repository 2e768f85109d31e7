//! Writes a report that is a `Document` to the requested files and to standard output.

use cleave_load::reports::document::Document;

use super::LoadArgs;
use crate::cli::error::Error;
use crate::cli::output::{print, print_json_text, write_file};

/// Writes the document as HTML, Markdown and text. `json` is the same report as JSON.
pub(super) fn write_document(args: &LoadArgs, document: &Document, json: &str) -> Result<(), Error> {
    if let Some(path) = &args.results.html {
        write_file(path, document.to_html())?;
    }
    if let Some(path) = &args.results.checks.markdown {
        write_file(path, document.to_markdown())?;
    }
    write_report(args, &document_text(document, args.results.details), json)
}

/// Prints a report as text, or as JSON if `--json` names no file.
pub(super) fn write_report(args: &LoadArgs, text: &str, json: &str) -> Result<(), Error> {
    if args.is_json_shown() {
        return print_json_text(json);
    }
    if let Some(path) = &args.results.json {
        write_file(path, json)?;
    }
    print(text)
}

/// Returns the whole document, or one screen of it.
pub(crate) fn document_text(document: &Document, has_details: bool) -> String {
    if has_details { document.to_text() } else { document.to_screen() }
}
