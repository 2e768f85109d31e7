//! Describes a prediction from traces, or a ranking, for people.

use load::format::{count, duration, percent, plural, ratio, significant};
use load::reports::document::{Cell, Document, Section, Table, Tone};
use load::reports::shared_tables;
use protocol::api::predictions::{
    LatencyQuantiles, PredictedOperation, Prediction, PricedEdgeKind, RankedBoundary,
};

use super::headline::lacks;
use super::{is_ranking, list};

/// Maximum number of rows per table, and of skipped files. JSON has all.
const ROWS_MAX: usize = 20;
/// Text of a value that is not known.
const UNKNOWN: &str = "—";

/// Creates the document.
pub fn describe(prediction: &Prediction) -> Document {
    let skipped = &prediction.skipped_files;
    let mut warnings = Vec::from_iter(
        skipped
            .iter()
            .take(ROWS_MAX)
            .map(|reason| format!("skipped {reason}")),
    );
    warnings.extend(
        (skipped.len() > ROWS_MAX).then(|| format!("skipped {} more files", skipped.len() - ROWS_MAX)),
    );
    let placement = prediction.placement.iter().map(|placement| {
        let toml = placement.to_toml();
        let lines = ["[placement]"].into_iter().chain(toml.lines());
        Section::with_paragraphs("Placement file", lines.map(str::to_owned).collect())
    });
    let notes = (!prediction.notes.is_empty())
        .then(|| Section::with_paragraphs("Accuracy", prediction.notes.clone()));
    let sections = [
        requests(prediction),
        // Without any gain, it would only repeat the edges.
        ranking("Merges, the largest gain first", "merge", &prediction.merges)
            .filter(|_| prediction.merges.iter().any(|row| row.mean_change_ns.is_some())),
        ranking("Splits, the cheapest first", "split off", &prediction.splits),
        edges(prediction),
        loops(prediction),
        cycles(prediction),
        tables(prediction),
        attributes(prediction),
        gaps(prediction),
        notes,
    ];
    Document {
        title: prediction.headline.clone(),
        warnings,
        summary: summary(prediction),
        details: details(prediction),
        sections: placement.chain(sections.into_iter().flatten()).collect(),
        ..Document::default()
    }
}

/// Formats a duration with one more digit than usual, because a change is a small difference of two such durations.
pub(in super::super) fn precise(ns: u64) -> String {
    match ns {
        1_000_000..1_000_000_000 => format!("{:.2} ms", ns as f64 / 1e6),
        _ => duration(ns),
    }
}

/// Formats an overhead in µs. The median of whole µs can end with a half.
fn microseconds(ns: u64) -> String {
    let tenths = ns.saturating_add(50) / 100;
    match tenths % 10 {
        0 => count(tenths / 10),
        tenth => format!("{}.{tenth}", count(tenths / 10)),
    }
}

fn known<T>(value: Option<T>, format: impl Fn(T) -> String) -> Cell {
    value.map_or_else(|| Cell::new(UNKNOWN, Tone::Soft), |value| format(value).into())
}

fn change(ns: Option<i128>) -> Cell {
    known(ns, |ns| {
        format!(
            "{}{}",
            ["-", "", "+"][(ns.signum() + 1) as usize],
            precise(ns.unsigned_abs() as u64)
        )
    })
}

fn summary(prediction: &Prediction) -> Vec<String> {
    // Rounded down, so that 100 % means all.
    let usable = (prediction.usable_spans * 1_000 / prediction.spans.max(1)) as f64 / 1e3;
    let spans = plural(prediction.spans, "span", "spans");
    let traces = plural(prediction.traces, "trace", "traces");
    let median = prediction
        .total
        .current_ns
        .map(|now| format!("The median request takes {} now.", precise(now.p50)));
    let lacks = Some(lacks(prediction))
        .filter(|lacks| !lacks.is_empty())
        .map(|lacks| format!(" ({lacks})"))
        .unwrap_or_default();
    let usable = format!("Usable: {} of {spans} in {traces}{lacks}.", percent(usable));
    median.into_iter().chain([usable]).collect()
}

fn details(prediction: &Prediction) -> String {
    let request = &prediction.request;
    let has_split = !request.split.is_empty() || !prediction.splits.is_empty();
    let by = request.by.iter().map(|by| format!("modules by `{by}`"));
    let cost = prediction.call_cost.map(|cost| match cost.calls {
        0 => format!("a new call costs {} (stated)", precise(cost.cost_ns.p50)),
        calls => format!(
            "a new call costs {} (p50), drawn from {} remote calls with seed {}",
            precise(cost.cost_ns.p50),
            count(calls),
            request.seed
        ),
    });
    Vec::from_iter(by.chain(cost).filter(|_| has_split)).join(" · ")
}

/// Returns a section with the first rows, or nothing without rows.
fn section(
    heading: &str,
    columns: &[&str],
    rows: impl ExactSizeIterator<Item = Vec<Cell>>,
) -> Option<Section> {
    let mut table = Table::new(columns);
    let all = rows.len();
    rows.take(ROWS_MAX).for_each(|row| table.row(row));
    let more =
        (all > ROWS_MAX).then(|| format!("The first {ROWS_MAX} of {}; `--json` has all.", count(all as u64)));
    (all > 0).then(|| Section {
        paragraphs: more.into_iter().collect(),
        ..Section::with_table(heading, table)
    })
}

fn requests(prediction: &Prediction) -> Option<Section> {
    let is_change = prediction.placement.is_some() || !is_ranking(&prediction.request);
    let mut rows = Vec::from_iter(&prediction.operations);
    rows.sort_by_key(|row| !row.affected);
    let has_services = rows.windows(2).any(|pair| pair[0].service != pair[1].service);
    if rows.len() > 1 {
        rows.insert(0, &prediction.total);
    }
    let cells = |row: &PredictedOperation| {
        let name = if has_services && !row.service.is_empty() {
            format!("{}: {}", row.service, row.name)
        } else {
            row.name.clone()
        };
        let mut cells: Vec<Cell> = vec![name.into(), count(row.count).into()];
        let quantiles: [fn(LatencyQuantiles) -> Option<u64>; 2] =
            [|latency| Some(latency.p50), |latency| latency.p99];
        for quantile in quantiles {
            let now = row.current_ns.and_then(quantile);
            let then = row.predicted_ns.and_then(quantile);
            cells.push(known(now, precise));
            if is_change {
                let difference = now
                    .zip(then)
                    .map(|(now, then)| i128::from(then) - i128::from(now));
                cells.extend([known(then, precise), change(difference)]);
            }
        }
        cells
    };
    let columns: &[&str] = if is_change {
        &[
            "request",
            "#count",
            "#p50 now",
            "#predicted",
            "#change",
            "#p99 now",
            "#predicted",
            "#change",
        ]
    } else {
        &["request", "#count", "#p50", "#p99"]
    };
    section("Requests", columns, rows.into_iter().map(cells))
}

fn ranking(heading: &str, action: &str, rows: &[RankedBoundary]) -> Option<Section> {
    let cells = |row: &RankedBoundary| {
        vec![
            row.names.join(", ").into(),
            ratio(row.calls_per_request).into(),
            change(row.mean_change_ns.map(i128::from)),
            known(row.predicted_ns, |latency| precise(latency.p50)),
            known(row.predicted_ns.and_then(|latency| latency.p99), precise),
        ]
    };
    let columns = [
        action,
        "#calls per request",
        "#change of the mean",
        "#predicted p50",
        "#predicted p99",
    ];
    section(heading, &columns, rows.iter().map(cells))
}

fn edges(prediction: &Prediction) -> Option<Section> {
    let rows = prediction.edges.iter().map(|edge| {
        let kind = match edge.kind {
            PricedEdgeKind::Service => "",
            PricedEdgeKind::Module => " (module)",
            PricedEdgeKind::Database => " (database)",
            PricedEdgeKind::Message => " (message)",
            PricedEdgeKind::Address => " (not traced)",
        };
        let (mark, tone) = if edge.changed { (" *", Tone::Strong) } else { ("", Tone::Plain) };
        vec![
            Cell::new(format!("{} → {}{kind}{mark}", edge.caller, edge.callee), tone),
            ratio(edge.calls_per_request).into(),
            count(edge.calls).into(),
            known(edge.client_p50_ns, precise),
            known(edge.server_p50_ns, precise),
            known(edge.overhead_ns, |overhead| {
                format!("{} µs", microseconds(overhead.p50))
            }),
        ]
    });
    let mut section = section(
        "Calls",
        &[
            "edge",
            "#per request",
            "#calls",
            "#client",
            "#server",
            "#overhead",
        ],
        rows,
    )?;
    let mark = if prediction.edges.iter().any(|edge| edge.changed) {
        " Edges with * change."
    } else {
        ""
    };
    section.paragraphs.push(format!(
        "Times are medians. The overhead of a call is its client time minus its server time.{mark}"
    ));
    Some(section)
}

fn loops(prediction: &Prediction) -> Option<Section> {
    let rows = prediction.loops.iter().map(|found| {
        let edge = format!("{} → {}", found.caller, found.callee);
        [
            edge,
            found.operation.clone(),
            significant(found.repeats),
            count(found.count),
        ]
        .map(Cell::from)
        .to_vec()
    });
    let mut section = section(
        "Calls in loops",
        &["edge", "operation", "#repeats", "#loops"],
        rows,
    )?;
    section.paragraphs.push(
        "Across a boundary, each repetition pays the overhead. One call for all items pays it once."
            .to_owned(),
    );
    Some(section)
}

fn cycles(prediction: &Prediction) -> Option<Section> {
    let rows = prediction
        .cycles
        .iter()
        .map(|cycle| vec![list(cycle.iter().map(String::as_str)).into()]);
    let mut section = section("Cycles", &[""], rows)?;
    section
        .paragraphs
        .push("These call each other, so that none of them works without the others.".to_owned());
    Some(section)
}

fn tables(prediction: &Prediction) -> Option<Section> {
    let rows = prediction.shared_tables.iter().map(|table| {
        let cells = [
            table.database.clone(),
            table.table.clone(),
            table.writers.join(", "),
            table.readers.join(", "),
        ];
        cells.map(Cell::from).to_vec()
    });
    let mut section = section(
        "Tables that both sides use",
        &["database", "table", "written by", "only read by"],
        rows,
    )?;
    section.paragraphs.push(shared_tables::meaning("side"));
    Some(section)
}

fn attributes(prediction: &Prediction) -> Option<Section> {
    let rows = prediction.attributes.iter().map(|attribute| {
        let modules = list(attribute.modules.iter().map(String::as_str));
        [attribute.by.clone(), attribute.service.clone(), modules]
            .map(Cell::from)
            .to_vec()
    });
    section("Attributes for --by", &["attribute", "service", "modules"], rows)
        .filter(|_| is_ranking(&prediction.request))
}

fn gaps(prediction: &Prediction) -> Option<Section> {
    let rows = prediction.gaps.iter().map(|gap| {
        let share = (gap.spans > 0).then(|| gap.spans as f64 / prediction.spans.max(1) as f64);
        vec![
            known(share, percent),
            format!("{} {}", gap.text, gap.remedy).into(),
        ]
    });
    section("What the traces lack", &["#spans", "reason and remedy"], rows)
}
