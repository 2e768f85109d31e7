//! Comparison of two stored runs: the words and tables of `cleave load diff`, as JSON.

use cleave_load::experiments::runs::diff::{Baseline, TOLERANCE};
use cleave_load::reports::diff::RunDiff;
use cleave_load::reports::report::Report;
use cleave_protocol::api::load_runs::{LoadDiff, LoadDiffCell, LoadDiffColumn, LoadDiffSection};
use cleave_report::document::{Cell, Section, Table, Tone};

use super::Error;

/// Compares a run with the earlier run of this number. Fails if they have no placement in common.
pub(super) fn compare(run: &Report, baseline: u32, earlier: Report) -> Result<RunDiff, Error> {
    let baseline = Baseline {
        name: format!("run {baseline}"),
        runs: vec![earlier],
        tolerance: TOLERANCE,
    };
    RunDiff::new(&baseline, run)
        .map_err(|reason| Error::Invalid(format!("the runs have nothing in common: {reason}")))
}

pub(super) fn to_api(diff: &RunDiff) -> LoadDiff {
    LoadDiff {
        summary: diff.summary(),
        sections: diff.sections().into_iter().map(section).collect(),
    }
}

fn section(section: Section) -> LoadDiffSection {
    let Table { columns, rows } = section.table.unwrap_or_default();
    let columns = columns.into_iter().map(|column| LoadDiffColumn {
        explanation: column.explanation().to_owned(),
        name: column.name,
        is_number: column.is_number,
    });
    let rows = rows.into_iter().map(|row| row.into_iter().map(cell).collect());
    LoadDiffSection {
        heading: section.heading,
        paragraphs: section.paragraphs,
        columns: columns.collect(),
        rows: rows.collect(),
    }
}

fn cell(cell: Cell) -> LoadDiffCell {
    LoadDiffCell {
        text: cell.text,
        is_better: match cell.tone {
            Tone::Good => Some(true),
            Tone::Bad => Some(false),
            Tone::Plain | Tone::Soft | Tone::Strong => None,
        },
    }
}
