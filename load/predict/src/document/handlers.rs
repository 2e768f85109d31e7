//! The estimated splits of handlers in a document. They have no verdict, because traces do not show CPU time.

use cleave_protocol::api::predictions::{Prediction, RankedBoundary, ServiceModule};
use cleave_report::document::{Cell, Section};
use cleave_report::format::{ratio, whole_percent};

use super::{CHANGES_MOST, FIRST_MAX, ITS_P50, known, range, section};

const NAME: (&str, &str) = (
    "handler",
    "The handler, or the handlers that cannot be separated, that would get a process.",
);
const CALLS: (&str, &str) = (
    "#calls",
    "The calls of an average request that would become remote.",
);
const ADDED: (&str, &str) = ("#average request", "The estimated change of the mean latency.");
const TIME: (&str, &str) = (
    "#time",
    "Its share of the wall time of all requests and their messages, with its waiting.",
);

/// Returns the share of a split in the time of all requests.
pub(crate) fn time_share(modules: &[ServiceModule], split: &RankedBoundary) -> f64 {
    let moved = modules.iter().filter(|module| split.names.contains(&module.name));
    moved.map(|module| module.time_share).sum()
}

/// Returns the table of the first screen, and then that of the details.
pub(super) fn sections(prediction: &Prediction) -> Vec<Section> {
    let splits = prediction.splits.iter().filter(|split| split.advice.is_none());
    let splits: Vec<&RankedBoundary> = splits.collect();

    let costs = |split: &&RankedBoundary| -> Vec<Cell> {
        vec![
            split.names.join("+").into(),
            whole_percent(time_share(&prediction.modules, split)).into(),
            ratio(split.calls_per_request).into(),
            range(split.change_ns),
        ]
    };
    let with_operation = |split: &&RankedBoundary| {
        let operation = split.operation.as_ref();
        let mut cells = costs(split);
        cells.push(known(operation, |operation| operation.name.clone()));
        cells.push(range(operation.and_then(|operation| operation.change_ns)));
        cells
    };

    let first = section(
        "The handlers with the most time, and the estimated cost of their splits",
        &[NAME, TIME, CALLS, ADDED],
        splits.iter().take(FIRST_MAX).map(costs),
    );
    let all = section(
        "All splits",
        &[NAME, TIME, CALLS, ADDED, CHANGES_MOST, ITS_P50],
        splits.iter().map(with_operation),
    );
    first.into_iter().chain(all.map(Section::into_detail)).collect()
}
