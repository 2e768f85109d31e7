//! Describes a prediction or a ranking for people. One screen has the answer, and the details follow.

mod handlers;
mod verdicts;

use cleave_protocol::api::predictions::{
    ChangeRange, PredictedOperation, Prediction, PricedEdgeKind, RankedBoundary,
};
use cleave_report::document::{Bar, BarGroup, Cell, Document, Section, Table, Tone};
use cleave_report::format::{capitalized, count, duration, percent, plural, ratio};

pub(crate) use self::handlers::time_share;
use crate::assumptions::Assumed;
use crate::headline;
use crate::systems::{lacks, list};

/// Maximum number of rows per table, and of skipped files. JSON has all.
const ROWS_MAX: usize = 20;
/// Maximum number of operations with bars, and of the rows of a ranking on the first screen.
const FIRST_MAX: usize = 5;
/// Text of a value that is not known.
const UNKNOWN: &str = "—";
/// Columns that the tables of merges and of splits have in common.
const CHANGES_MOST: (&str, &str) = (
    "changes most",
    "The route or job whose median latency changes most.",
);
const ITS_P50: (&str, &str) = ("#its p50", "The estimated change of that median.");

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
    warnings.extend(longer_without_estimate(prediction));
    warnings.extend(prediction.warnings.iter().cloned());

    let placement = prediction.placement.as_ref().map(|placement| {
        let toml = placement.to_toml();
        let lines = ["[placement]"].into_iter().chain(toml.lines());
        Section::with_paragraphs("Placement file", lines.map(str::to_owned).collect())
    });
    let notes = (!prediction.notes.is_empty())
        .then(|| Section::with_paragraphs("Accuracy", prediction.notes.clone()));
    let [best_merges, more_merges, merged_operations] = merges(&prediction.merges);
    let assumptions = prediction
        .assumptions
        .iter()
        .map(|assumption| vec![assumption.name.as_str().into(), assumption.text.as_str().into()]);
    let details = [
        more_merges,
        merged_operations,
        requests(prediction),
        sums(prediction),
        edges(prediction),
        findings(prediction),
        attributes(prediction),
        gaps(prediction),
        section(
            "Assumptions",
            &[
                ("name", "A short name for the assumption."),
                (
                    "what is assumed, and why",
                    "What the estimate uses in place of a measurement.",
                ),
            ],
            assumptions,
        ),
        notes,
        placement,
    ];

    let first = best_merges
        .into_iter()
        .chain(handlers::sections(prediction))
        .chain(verdicts::sections(prediction));
    let verdict = prediction
        .advice
        .iter()
        .map(|advice| headline::verdict(&prediction.request.split, advice));
    Document {
        build: prediction.build,
        title: Vec::from_iter(verdict.chain([prediction.headline.clone()])).join(" "),
        warnings,
        bars: bars(prediction),
        summary: summary(prediction),
        details: source(prediction),
        sections: first
            .chain(details.into_iter().flatten().map(Section::into_detail))
            .collect(),
        map: verdicts::map(prediction),
        work_list: verdicts::work_list(prediction),
        next: prediction
            .measure_with
            .as_ref()
            .filter(|_| prediction.recording.is_none() || has_call_to_rehearse(prediction))
            .map(|command| format!("Measure it: {command}")),
        ..Document::default()
    }
}

/// Returns true if the requested split, or the first one of a ranking, makes any call remote.
fn has_call_to_rehearse(prediction: &Prediction) -> bool {
    match prediction.splits.first() {
        Some(first) => first.calls_per_request > 0.0,
        None => prediction.edges.iter().any(|edge| edge.changed),
    }
}

/// Formats a duration with one more digit than usual, because a change is a small difference of two such durations.
pub(crate) fn precise(ns: u64) -> String {
    match ns {
        1_000_000..1_000_000_000 => format!("{:.2} ms", ns as f64 / 1e6),
        _ => duration(ns),
    }
}

/// Formats an overhead in µs. The median of whole µs can end with a half.
fn microseconds(ns: u64) -> String {
    let tenths = ns.saturating_add(50) / 100;
    match tenths % 10 {
        0 => format!("{} µs", count(tenths / 10)),
        tenth => format!("{}.{tenth} µs", count(tenths / 10)),
    }
}

fn known<T>(value: Option<T>, format: impl Fn(T) -> String) -> Cell {
    value.map_or_else(|| Cell::new(UNKNOWN, Tone::Soft), |value| format(value).into())
}

fn range(change: Option<ChangeRange>) -> Cell {
    known(change, |change| change.to_string())
}

/// Returns the medians of the operations that change most.
fn bars(prediction: &Prediction) -> Vec<BarGroup> {
    let mut rows = Vec::from_iter(prediction.operations.iter().filter(|row| row.affected));
    rows.sort_by_key(|row| std::cmp::Reverse(row.change_ns.map(|change| change.middle().abs())));
    let group = |row: &PredictedOperation| {
        let now = row.current_ns?.p50 as f64;
        let change = row.change_ns?;
        let predicted = Bar {
            change: change.to_string(),
            interval_ns: Some((now + change.low as f64, now + change.high as f64)),
            ..Bar::new("estimate", now + change.middle() as f64)
        };
        let measured = row.measured_ns.map(|measured| Bar {
            change: ChangeRange::exact(measured.p50 as i64 - now as i64).to_string(),
            ..Bar::new("measured", measured.p50 as f64)
        });
        let bars = [Bar::new("now", now), predicted].into_iter().chain(measured);
        Some(BarGroup {
            label: row.name.clone(),
            bars: bars.collect(),
        })
    };
    rows.into_iter().filter_map(group).take(FIRST_MAX).collect()
}

fn summary(prediction: &Prediction) -> Vec<String> {
    let measured = headline::subject(prediction).and_then(|(_, row)| {
        let change = row.measured_ns?.p50 as i64 - row.current_ns?.p50 as i64;
        let range = row.change_ns?;
        let place = if (range.low..=range.high).contains(&change) { "within" } else { "outside of" };
        Some(format!(
            "The measured change is {}, {place} the predicted range.",
            ChangeRange::exact(change)
        ))
    });
    // Rounded down, so that 100 % means all.
    let usable = (prediction.usable_spans * 1_000 / prediction.spans.max(1)) as f64 / 1e3;
    let lacks = Some(lacks(prediction))
        .filter(|lacks| !lacks.is_empty() && usable < 0.95)
        .map(|lacks| format!("Not usable: {} of the spans ({lacks}).", percent(1.0 - usable)));

    let best = prediction
        .merges
        .first()
        .and_then(|merge| merge.operation.as_ref());
    let best = best.or_else(|| {
        prediction
            .splits
            .first()
            .filter(|row| row.advice.as_ref().is_some_and(|advice| advice.is_worthwhile))?
            .operation
            .as_ref()
    });
    let subject = best.or_else(|| Some(headline::subject(prediction)?.1));
    let sum = subject.and_then(|row| {
        Some(format!(
            "{}: {}.",
            if row.service.is_empty() { capitalized(&row.name) } else { row.name.clone() },
            headline::sum(row.sum.as_ref()?)
        ))
    });
    let no_number = prediction
        .no_number
        .iter()
        .filter(|reason| !prediction.headline.contains(*reason));

    // The verdicts and the work list have the obstacles of a split.
    let has_verdicts = prediction.splits.iter().any(|row| row.advice.is_some());
    let is_only_split = prediction.advice.is_some() || (prediction.merges.is_empty() && has_verdicts);
    let findings = prediction.findings.iter().filter(|_| !is_only_split);
    measured
        .into_iter()
        .chain(no_number.map(|reason| format!("No estimate: {reason}.")))
        .chain(sum)
        .chain(lacks)
        .chain(verdicts::sentences(prediction))
        .chain(basis(prediction))
        .chain(findings.take(FIRST_MAX).map(|finding| finding.text.clone()))
        .collect()
}

/// Names the operation that a chosen split gives the most calls to wait for, if that has no estimate.
fn longer_without_estimate(prediction: &Prediction) -> Option<String> {
    let (_, shown) = headline::subject(prediction).filter(|_| prediction.advice.is_some())?;
    let calls = |row: &PredictedOperation| row.sum.as_ref().map_or(0.0, |sum| sum.in_sequence);
    let longest = prediction
        .operations
        .iter()
        .filter(|row| row.change_ns.is_none() && calls(row) > calls(shown))
        .max_by(|a, b| calls(a).total_cmp(&calls(b)).then(a.count.cmp(&b.count)))?;

    Some(format!(
        "{} has too few requests for an estimate, but more calls: {}.",
        longest.name,
        headline::sum(longest.sum.as_ref()?)
    ))
}

/// Says what of an estimate is measured, and what is not.
fn basis(prediction: &Prediction) -> Vec<String> {
    let assumes = |assumed: Assumed| prediction.assumptions.contains(&assumed.into());
    let cost = prediction
        .call_cost
        .as_ref()
        .filter(|_| assumes(Assumed::SharedThread));
    let limits = [
        (
            Assumed::Benchmark,
            "The cost of a remote call is assumed, because too few were traced since the node's last start. \
          `cleave predict --split HANDLER --run` measures it.",
        ),
        (
            Assumed::Encoding,
            "The smaller end is measured. The rest is assumed, because traces do not show what routing and \
          encoding cost. `cleave load --baseline` measures a change.",
        ),
        (
            Assumed::SimilarCalls,
            "Traces do not show the cost of encoding large values. For Python and Node.js, `cleave record \
          --split` measures it.",
        ),
    ];
    let limits = limits
        .into_iter()
        .filter(|(assumed, _)| assumes(*assumed))
        .filter(|(assumed, _)| !matches!(assumed, Assumed::Encoding) || has_range(prediction))
        .map(|(_, text)| text.to_owned());
    cost.map(ToString::to_string).into_iter().chain(limits).collect()
}

/// Returns true if an estimate has two different ends.
fn has_range(prediction: &Prediction) -> bool {
    let operations = prediction.operations.iter().chain([&prediction.total]);
    let ranked = prediction.merges.iter().chain(&prediction.splits);
    operations
        .filter_map(|row| row.change_ns)
        .chain(ranked.filter_map(|row| row.change_ns))
        .any(|change| change.low != change.high)
}

fn sums(prediction: &Prediction) -> Option<Section> {
    let rows = prediction.operations.iter().filter_map(|row| {
        Some(vec![
            row.name.as_str().into(),
            headline::sum(row.sum.as_ref()?).into(),
        ])
    });
    section(
        "The calls behind each estimate",
        &[
            ("request", "The route or job."),
            (
                "on average",
                "The calls that change in an average request, and the cost of each.",
            ),
        ],
        Vec::from_iter(rows).into_iter(),
    )
}

fn source(prediction: &Prediction) -> String {
    if let Some(recording) = &prediction.recording {
        return format!(
            "{} seen, {} kept, {} timed",
            plural(recording.seen, "request", "requests"),
            count(recording.kept),
            count(prediction.total.count)
        );
    }

    let by = prediction
        .request
        .by
        .iter()
        .map(|by| format!("modules by `{by}`"));
    Vec::from_iter(
        [plural(prediction.total.count, "request", "requests")]
            .into_iter()
            .chain(by),
    )
    .join(" · ")
}

/// Returns a section with the first rows, or nothing without rows.
pub(crate) fn section(
    heading: &str,
    columns: &[(&str, &'static str)],
    rows: impl ExactSizeIterator<Item = Vec<Cell>>,
) -> Option<Section> {
    let mut table = Table::new(columns);
    let all = rows.len();
    rows.take(ROWS_MAX).for_each(|row| table.row(row));
    let more =
        (all > ROWS_MAX).then(|| format!("The first {ROWS_MAX} of {}; `--json` has all.", count(all as u64)));
    (all > 0).then(|| Section::with_table(heading, table).introduced_by(more))
}

fn requests(prediction: &Prediction) -> Option<Section> {
    let mut rows = Vec::from_iter(&prediction.operations);
    rows.sort_by_key(|row| !row.affected);
    let has_services = rows.windows(2).any(|pair| pair[0].service != pair[1].service);
    if rows.len() > 1 {
        rows.insert(0, &prediction.total);
    }
    let is_change = rows.iter().any(|row| row.change_ns.is_some());
    let cells = |row: &PredictedOperation| {
        let name = if has_services && !row.service.is_empty() {
            format!("{}: {}", row.service, row.name)
        } else {
            row.name.clone()
        };
        let mut cells: Vec<Cell> = vec![name.into(), count(row.count).into()];
        for (now, change) in [
            (row.current_ns.map(|now| now.p50), row.change_ns),
            (row.current_ns.and_then(|now| now.p99), row.p99_change_ns),
        ] {
            cells.push(known(now, precise));
            cells.extend(is_change.then(|| range(change)));
        }
        cells
    };
    let columns: &[(&str, &'static str)] = if is_change {
        &[
            ("request", "The route or job."),
            ("#count", "The number of its requests that were timed."),
            ("#p50 now", "The median latency in the traces."),
            ("#change", "The estimated change of the median."),
            ("#p99 now", "The latency within which 99 % were complete."),
            ("#change", "The estimated change of the p99."),
        ]
    } else {
        &[
            ("request", "The route or job."),
            ("#count", "The number of its requests that were timed."),
            ("#p50", "The median latency: half were faster."),
            ("#p99", "The latency within which 99 % were complete."),
        ]
    };
    section("Requests", columns, rows.into_iter().map(cells))
}

/// Returns the first rows of a ranking that have a number, its other rows, and the operations that change most.
fn merges(rows: &[RankedBoundary]) -> [Option<Section>; 3] {
    let heading = "Merges, the largest estimated gain first";
    let cells = |row: &RankedBoundary| -> Vec<Cell> {
        vec![
            row.names.join(", ").into(),
            ratio(row.calls_per_request).into(),
            range(row.change_ns),
        ]
    };
    let merge = ("merge", "The services or handlers that would share a process.");
    let columns = [
        merge,
        ("#calls", "The remote calls between them in an average request."),
        (
            "#average request",
            "The estimated change of the mean latency. A gain is negative.",
        ),
    ];
    let (mut best, mut others) = (Vec::new(), Vec::new());
    let mut operations: Vec<Vec<Cell>> = Vec::new();
    for row in rows {
        if row.change_ns.is_some() && best.len() < FIRST_MAX {
            best.push(cells(row));
        } else {
            others.push(cells(row));
        }
        if let Some(operation) = &row.operation {
            operations.push(vec![
                row.names.join(", ").into(),
                operation.name.as_str().into(),
                range(operation.change_ns),
            ]);
        }
    }
    let of_others = if best.is_empty() { "Merges" } else { "Further merges" };
    [
        section(heading, &columns, best.into_iter()),
        section(of_others, &columns, others.into_iter()),
        section(
            "The operation that each merge changes most",
            &[merge, CHANGES_MOST, ITS_P50],
            operations.into_iter(),
        ),
    ]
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
            known(edge.server_p50_ns.or(edge.client_p50_ns), precise),
            known(edge.overhead_ns, |overhead| microseconds(overhead.p50)),
            known(edge.transport_ns, precise),
            known(edge.frameworks_ns, precise),
        ]
    });
    let columns = [
        ("edge", "The caller and the callee."),
        ("#per request", "The number of these calls in an average request."),
        (
            "#callee",
            "The median time in the callee, or of the whole call if the callee has no span.",
        ),
        (
            "#overhead",
            "The median time of a call without the work of the callee. For handlers, it includes copying the values.",
        ),
        (
            "#transport",
            "The median overhead of the calls that did not wait.",
        ),
        (
            "#frameworks",
            "The most that routing and encoding are assumed to take outside the overhead.",
        ),
    ];
    let has_marks = prediction.edges.iter().any(|edge| edge.changed);
    Some(section("Calls", &columns, rows)?.introduced_by(has_marks.then_some("Edges with * change.")))
}

fn findings(prediction: &Prediction) -> Option<Section> {
    let rows = prediction.findings.iter().map(|finding| {
        vec![
            finding.text.as_str().into(),
            known(finding.example, |trace| trace.to_string()),
        ]
    });
    section(
        "Findings",
        &[
            ("finding", "Something that hinders a change or limits its gain."),
            ("example trace", "The id of a trace that shows it."),
        ],
        rows,
    )
}

fn attributes(prediction: &Prediction) -> Option<Section> {
    let rows = prediction.attributes.iter().map(|attribute| {
        let modules = list(&attribute.modules);
        [attribute.by.clone(), attribute.service.clone(), modules]
            .map(Cell::from)
            .to_vec()
    });
    section(
        "Attributes for --by",
        &[
            (
                "attribute",
                "A span attribute that divides a service into modules.",
            ),
            ("service", "The service whose spans have the attribute."),
            ("modules", "The modules that its values name."),
        ],
        rows,
    )
    .filter(|_| prediction.request.is_ranking() && prediction.recording.is_none())
}

fn gaps(prediction: &Prediction) -> Option<Section> {
    let rows = prediction.gaps.iter().map(|gap| {
        let share = (gap.spans > 0).then(|| gap.spans as f64 / prediction.spans.max(1) as f64);
        vec![
            known(share, percent),
            format!("{} {}", gap.text, gap.remedy).into(),
        ]
    });
    section(
        "What the traces lack",
        &[
            ("#spans", "The share of all spans that are affected."),
            (
                "reason and remedy",
                "What is missing, and how to add it to the traces.",
            ),
        ],
        rows,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_merge_is_in_one_table() {
        let merge = RankedBoundary {
            change_ns: Some(ChangeRange::exact(-1_000)),
            ..RankedBoundary::default()
        };
        let rows = |count: usize| {
            merges(&vec![merge.clone(); count])
                .map(|section| section.map_or(0, |section| section.table.unwrap().rows.len()))
        };
        assert_eq!(rows(2), [2, 0, 0]);
        assert_eq!(rows(FIRST_MAX + 2), [FIRST_MAX, 2, 0]);
    }

    #[test]
    fn ends_of_a_range_are_explained_only_with_a_range() {
        let mut prediction = Prediction {
            assumptions: vec![Assumed::Encoding.into()],
            ..Prediction::default()
        };
        prediction.total.change_ns = Some(ChangeRange::exact(-1));
        assert!(basis(&prediction).is_empty());
        prediction.total.change_ns = Some(ChangeRange { low: -2, high: -1 });
        assert!(basis(&prediction)[0].contains("smaller end"));
    }

    #[test]
    fn assumed_cost_has_its_reason_and_remedy() {
        let prediction = Prediction {
            assumptions: vec![Assumed::Benchmark.into()],
            ..Prediction::default()
        };
        let text = basis(&prediction).concat();
        assert!(text.contains("last start") && text.contains("--run"), "{text}");
    }
}
