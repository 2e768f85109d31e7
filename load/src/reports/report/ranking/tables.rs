//! The tables of a ranking: all cuts, the reason for the place of each, and the operations of the best one.

use cleave_load_analysis::ranking::{RankedCut, Ranking};
use cleave_load_analysis::verdict::words::{percent_bound, share_text};
use cleave_load_analysis::verdict::{Change, Judgement, Standing};
use cleave_report::document::{Cell, Section, Table, Tone};
use cleave_report::format::{self, MeasuredChange, whole_percent};

const UNKNOWN: &str = "not known";
const CUT: (&str, &str) = (
    "cut",
    "The handlers that move together into a process of their own.",
);
const VERDICT: (&str, &str) = (
    "verdict",
    "Whether the cut is worth making, or what speaks against it.",
);
const COLUMNS: [(&str, &str); 7] = [
    CUT,
    (
        "#added time",
        "What the cut adds to the time of an average request. After a <, it cannot be told from nothing, and is less \
         than this.",
    ),
    (
        "#added CPU",
        "What the cut adds to the CPU time of an average request, in all processes.",
    ),
    (
        "#CPU moved",
        "The share of the monolith's CPU time that moves with the cut, as a range or an upper bound. The range is \
         wide if the calls across the cut cost much, because their cost cannot be told from the work.",
    ),
    (
        "#survive failure",
        "The share of the requests that still succeed while the cut's process is down.",
    ),
    (
        "#shared tables",
        "The number of tables that handlers on both sides of the cut use.",
    ),
    VERDICT,
];
const REASON_COLUMNS: [(&str, &str); 6] = [
    CUT,
    (
        "#gain",
        "The best estimate of the share of the CPU time that moves, times the share that stays.",
    ),
    (
        "#may add",
        "The share by which this gain allows the CPU time to grow.",
    ),
    (
        "#adds",
        "The share by which the CPU time grows, as its 95 % confidence interval.",
    ),
    VERDICT,
    ("reason", "The measurement that decides it."),
];

/// Returns the table of all cuts, the best first.
pub(super) fn cuts(ranking: &Ranking) -> Option<Section> {
    let first = ranking.cuts.first()?;
    let share = |share: Option<f64>| share.map_or_else(|| UNKNOWN.to_owned(), whole_percent);

    let mut table = Table::new(&COLUMNS);
    for (cut, judgement) in ranking.judged() {
        let is_chosen = ranking.chosen().is_some_and(|chosen| chosen.cut == cut.cut);
        let moved = match (cut.cpu_share, cut.cpu_share_max) {
            (Some(share), _) => share_text(share, cut.cpu_share_interval),
            (None, Some(bound)) => format!("<{}", percent_bound(bound)),
            (None, None) => UNKNOWN.to_owned(),
        };
        table.row([
            Cell::new(name(cut), if is_chosen { Tone::Strong } else { Tone::Plain }),
            added(cut.time).into(),
            added(cut.cpu_time).into(),
            moved.into(),
            share(cut.surviving_share).into(),
            cut.shared.len().to_string().into(),
            standing(judgement),
        ]);
    }

    let heading = match first.time.zip(first.cpu_time) {
        Some((time, cpu_time)) => format!(
            "Cost of each cut, for a request of {} with {} of CPU time",
            format::duration_f64(time.base_ns),
            format::duration_f64(cpu_time.base_ns)
        ),
        None => "Cost of each cut".to_owned(),
    };
    Some(Section::with_table(&heading, table))
}

/// Returns what a cut does to each operation that uses it.
pub(super) fn operations(cut: &RankedCut) -> Option<Section> {
    let mut table = Table::new(&[
        ("operation", "An action of a user that needs the cut."),
        ("#monolith", "Its median time in the monolith."),
        ("#with the cut", "Its median time with the cut."),
        (
            "#difference",
            "The difference, with its 95 % confidence interval.",
        ),
    ]);
    for operation in &cut.operations {
        let time = operation.time;
        table.row([
            operation.name.clone(),
            format::duration_f64(time.base_ns),
            format::duration_f64(time.base_ns + time.added_ns),
            time.measured()
                .map_or_else(|| UNKNOWN.to_owned(), MeasuredChange::difference),
        ]);
    }

    let heading = format!("Cost of {} for each operation", cut.cut);
    (!table.rows.is_empty()).then(|| Section::with_table(&heading, table))
}

/// Returns the reason for the verdict on each cut.
pub(super) fn reasons(ranking: &Ranking) -> Option<Section> {
    let mut table = Table::new(&REASON_COLUMNS);
    for (cut, judgement) in ranking.judged() {
        let evidence = cut.evidence();
        table.row([
            name(cut).into(),
            evidence.gain_calculation().into(),
            whole_percent(evidence.allowed_cpu_share()).into(),
            evidence
                .added_cpu_text()
                .unwrap_or_else(|| UNKNOWN.to_owned())
                .into(),
            standing(judgement),
            Cell::from(judgement?.reason.as_str()),
        ]);
    }
    (!table.rows.is_empty()).then(|| Section::with_table("The reason for each cut", table))
}

/// Blanks let a terminal wrap the name.
fn name(cut: &RankedCut) -> String {
    cut.cut.to_string().replace('+', " + ")
}

fn standing(judgement: Option<&Judgement>) -> Cell {
    let standing = judgement.map_or(Standing::NotKnown, |judgement| judgement.standing);
    let tone = match standing {
        Standing::Worthwhile => Tone::Good,
        Standing::Blocked => Tone::Bad,
        Standing::NotKnown | Standing::SharesData | Standing::TooCostly | Standing::NoGain => Tone::Soft,
    };
    Cell::new(standing.label(), tone)
}

/// Formats an added time. One that may be none is mostly noise, so its upper end takes its place.
fn added(change: Option<Change>) -> String {
    match change.and_then(Change::measured) {
        // Older reports have intervals that were extended to 0, which is no measured end.
        None | Some(MeasuredChange { high_ns: 0.0, .. }) => UNKNOWN.to_owned(),
        Some(time) if time.low_ns <= 0.0 && time.high_ns >= 0.0 => format::duration_bound(time.high_ns),
        Some(time) => time.estimate(),
    }
}
