//! The advice in a document: the verdicts with their facts, the map of modules and tables, and the work list.

use std::collections::BTreeMap;

use cleave_protocol::api::advice::{SplitAdvice, SplitVerdict, WorkCause, WorkItem};
use cleave_protocol::api::predictions::{Prediction, RankedBoundary};
use cleave_report::document::{Cell, MapModule, ModuleMap, Section, Table, Tone};
use cleave_report::format::{count, plural, ratio, truncated, whole_percent};

use super::{CHANGES_MOST, ITS_P50, UNKNOWN, range};
use crate::headline::{is_rough, names, verdict};
use crate::systems::list;

/// Number of splits on the first screen, and the width of their names there.
const FIRST_MAX: usize = 6;
const NAME_WIDTH: usize = 20;
/// Maximum number of items of one cause. JSON has all.
const ITEMS_MAX: usize = 200;

#[derive(Clone, Copy)]
struct Split<'p> {
    row: &'p RankedBoundary,
    advice: &'p SplitAdvice,
}

/// A heading, its explanation, and the function that fills its cells. A column without any cell is left out.
type Column = (&'static str, &'static str, fn(Split<'_>) -> Option<Cell>);

const ABOUT_NAME: &str = "The module, or the group of modules, that would become a service.";
const ABOUT_VERDICT: &str = "Whether it is a candidate, is free but not worth a service, is entangled with others, or is a library to copy.";

const NAME: Column = ("module", ABOUT_NAME, |split| {
    Some(split.row.names.join(", ").into())
});
const SHORT_NAME: Column = ("module", ABOUT_NAME, |split| {
    Some(truncated(&split.row.names.join(", "), NAME_WIDTH).into())
});
const VERDICT: Column = ("verdict", ABOUT_VERDICT, |split| {
    Some(Cell::new(label(split.advice), tone(split.advice)))
});
const SHORT_VERDICT: Column = ("verdict", ABOUT_VERDICT, |split| {
    let is_library = split.advice.verdict == SplitVerdict::Library;
    let label = if is_library { "library".to_owned() } else { label(split.advice) };
    Some(Cell::new(label, tone(split.advice)))
});
const REASON: Column = ("reason", "The rule that decided the verdict.", |split| {
    Some(split.advice.reason.as_str().into())
});
const REQUESTS: Column = (
    "#requests",
    "The number of requests that ran code in it, without copies such as middleware, and without others' statements on its tables.",
    |split| number(split.advice.requests as usize),
);
const TIME: Column = ("#time", "Its share of the time of all requests.", |split| {
    (split.advice.requests > 0).then(|| whole_percent(split.advice.time_share).into())
});
const CODE: Column = (
    "#code",
    "Its share of the lines of code of all modules.",
    |split| Some(whole_percent(split.advice.code_share?).into()),
);
const COMMITS: Column = (
    "#own commits",
    "The share of its commits that touch no other module.",
    |split| Some(whole_percent(split.advice.own_commit_share?).into()),
);
const ROUTES: Column = (
    "#routes",
    "The number of routes and jobs that move with it.",
    |split| number(split.advice.operations.len()),
);
const TABLES: Column = (
    "#tables",
    "The number of database tables that it owns.",
    |split| number(split.advice.tables.len()),
);
const ROUTE_NAMES: Column = (
    "routes and jobs",
    "The routes and jobs that move with it.",
    |split| listed(&split.advice.operations),
);
const TABLE_NAMES: Column = (
    "own tables",
    "The database tables that it owns, as far as requests used them.",
    |split| listed(&split.advice.tables),
);
const CALLS: Column = (
    "#calls",
    "The calls of an average request that would become remote.",
    |split| Some(ratio(split.row.calls_per_request).into()),
);
const ADDED: Column = (
    "#adds",
    "The estimated latency that the split adds to an average request.",
    |split| {
        let change = split.row.change_ns?;
        let text = if change.low < 0 { change.to_string() } else { change.size() };
        Some(text.into())
    },
);
const FUNCTIONS: Column = (
    "#functions in/out",
    "How many of its functions other modules call, and how many of theirs it calls.",
    |split| Some(format!("{}/{}", split.advice.functions_in, split.advice.functions_out).into()),
);
const WRITTEN: Column = (
    "#tables written across",
    "Its tables that other modules write, and their tables that it writes.",
    |split| number(split.advice.tables_written_across.len()),
);
const READ: Column = (
    "#tables of others read",
    "The tables of other modules that it only reads.",
    |split| number(split.advice.foreign_tables_read.len()),
);
const TRANSACTIONS: Column = (
    "#shared transactions",
    "The kinds of transactions in which both sides of the split write.",
    |split| number(split.advice.shared_transactions as usize),
);
const OPERATION: Column = (CHANGES_MOST.0, CHANGES_MOST.1, |split| {
    Some(split.row.operation.as_ref()?.name.as_str().into())
});
const OPERATION_CHANGE: Column = (ITS_P50.0, ITS_P50.1, |split| {
    Some(range(split.row.operation.as_ref()?.change_ns))
});

fn number(number: usize) -> Option<Cell> {
    (number > 0).then(|| count(number as u64).into())
}

fn listed(names: &[String]) -> Option<Cell> {
    (!names.is_empty()).then(|| list(names).into())
}

fn label(advice: &SplitAdvice) -> String {
    match advice.verdict {
        SplitVerdict::Candidate if !advice.is_worthwhile => "not worth it".to_owned(),
        verdict => verdict.to_string(),
    }
}

fn tone(advice: &SplitAdvice) -> Tone {
    match advice.verdict {
        SplitVerdict::Candidate if advice.is_worthwhile => Tone::Good,
        SplitVerdict::Candidate => Tone::Plain,
        SplitVerdict::Entangled => Tone::Bad,
        SplitVerdict::Library | SplitVerdict::TooLittleRecorded => Tone::Soft,
    }
}

fn splits(prediction: &Prediction) -> impl Iterator<Item = Split<'_>> {
    prediction.splits.iter().filter_map(|row| {
        Some(Split {
            row,
            advice: row.advice.as_ref()?,
        })
    })
}

/// Returns the splits for the first screen, which always include that of the headline.
fn first(prediction: &Prediction) -> Vec<Split<'_>> {
    let others = splits(prediction).skip(1).filter(|Split { row, advice }| {
        let is_judged = advice.requests > 0 && advice.verdict != SplitVerdict::TooLittleRecorded;
        advice.is_worthwhile || (is_judged && row.names.len() == 1)
    });
    splits(prediction).take(1).chain(others).take(FIRST_MAX).collect()
}

fn section(heading: &str, columns: &[Column], splits: &[Split<'_>]) -> Option<Section> {
    let columns = Vec::from_iter(
        columns
            .iter()
            .filter(|(_, _, cell)| splits.iter().any(|split| cell(*split).is_some())),
    );
    let mut table = Table::new(&Vec::from_iter(
        columns.iter().map(|(name, about, _)| (*name, *about)),
    ));
    for split in splits {
        table.row(
            columns
                .iter()
                .map(|(_, _, cell)| cell(*split).unwrap_or_else(|| Cell::new(UNKNOWN, Tone::Soft))),
        );
    }
    (columns.len() > 1).then(|| Section::with_table(heading, table))
}

/// Returns the table of the first screen, and then those of the details.
pub(super) fn sections(prediction: &Prediction) -> Vec<Section> {
    let requested = RankedBoundary {
        names: prediction.request.split.clone(),
        ..RankedBoundary::default()
    };
    let requested = prediction.advice.iter().map(|advice| Split {
        row: &requested,
        advice,
    });
    let all = Vec::from_iter(splits(prediction));
    let ranked = Vec::from_iter(all.iter().copied().filter(|split| split.advice.requests > 0));
    let used = Vec::from_iter(ranked.iter().copied().chain(requested));

    let cost = if is_rough(prediction) { "rough" } else { "estimated" };
    let overview = section(
        &format!("What moves, and the {cost} cost for an average request"),
        &[SHORT_NAME, SHORT_VERDICT, TIME, ROUTES, TABLES, CALLS, ADDED],
        &first(prediction),
    );
    let details = [
        section("All verdicts", &[NAME, VERDICT, REASON], &all),
        section(
            "What moves",
            &[NAME, REQUESTS, TIME, CODE, ROUTE_NAMES, TABLE_NAMES],
            &used,
        ),
        section(
            "What it costs",
            &[NAME, CALLS, ADDED, OPERATION, OPERATION_CHANGE],
            &ranked,
        ),
        section(
            "What must be untangled",
            &[NAME, FUNCTIONS, WRITTEN, READ, TRANSACTIONS, COMMITS],
            &used,
        ),
    ];
    overview
        .into_iter()
        .chain(details.into_iter().flatten().map(Section::into_detail))
        .collect()
}

/// Returns the reasons behind the first screen.
pub(super) fn sentences(prediction: &Prediction) -> Vec<String> {
    let layers = prediction.recording.iter().map(|summary| &summary.layers);
    let layers = layers
        .filter(|layers| !layers.is_empty() && prediction.request.is_ranking())
        .map(|layers| format!("The modules also have files in these layers: {}.", list(layers)));

    let unknown = splits(prediction).filter(|split| {
        split.row.names.len() == 1 && split.advice.verdict == SplitVerdict::TooLittleRecorded
    });
    let unknown = Vec::from_iter(unknown.flat_map(|split| &split.row.names));
    let unknown = (!unknown.is_empty()).then(|| {
        let modules = plural(unknown.len() as u64, "module", "modules");
        format!("Too little recorded of {modules}: {}.", list(unknown))
    });

    let others = first(prediction)
        .into_iter()
        .filter(|split| !split.advice.is_worthwhile);
    let mut reasons = others.map(|split| verdict(&split.row.names, split.advice));
    reasons
        .next()
        .into_iter()
        .chain(unknown)
        .chain(layers)
        .chain(reasons)
        .collect()
}

/// Returns a section for each cause.
pub(super) fn work_list(prediction: &Prediction) -> Vec<Section> {
    let ranked = prediction
        .splits
        .first()
        .map(|row| format!(", to split off {}", names(&row.names)));
    let section = |items: &[WorkItem]| {
        let (heading, subject) = match items[0].cause {
            WorkCause::Api => ("The future API", "function"),
            WorkCause::Loop => ("N+1 calls", "function"),
            WorkCause::ForeignWrite => ("Writes across the boundary", "table"),
            WorkCause::Transaction => ("Shared transactions", "modules"),
            WorkCause::NotSerializable => ("Values that are not serializable", "type"),
            WorkCause::ForeignRead => ("Reads across the boundary", "table"),
        };
        let mut table = Table::new(&[
            (subject, "What needs work before the split."),
            ("use", "How it is used across the boundary of the split."),
            ("place", "The file and the line, if they are known."),
        ]);
        for item in items.iter().take(ITEMS_MAX) {
            let place = Cell::new(item.location.clone().unwrap_or_default(), Tone::Soft);
            table.row([
                Cell::new(&item.subject, Tone::Strong),
                item.text.as_str().into(),
                place,
            ]);
        }

        let of = ranked.as_deref().unwrap_or_default();
        Section {
            is_detail: ranked.is_some(),
            ..Section::with_table(&format!("{heading} ({}){of}", items.len()), table)
        }
    };
    prediction
        .work
        .chunk_by(|a, b| a.cause == b.cause)
        .map(section)
        .collect()
}

pub(super) fn map(prediction: &Prediction) -> Option<ModuleMap> {
    let mut modules = BTreeMap::new();
    let mut add = |name: &String, time_share: f64, advice: Option<&SplitAdvice>| {
        let verdict = advice
            .map(|advice| format!(" · {}", advice.verdict))
            .unwrap_or_default();
        let module = MapModule {
            name: name.clone(),
            caption: format!("{}{verdict}", whole_percent(time_share)),
            size: time_share,
            tone: advice.map_or(Tone::Plain, tone),
        };
        modules.insert(name.clone(), module);
    };
    for module in &prediction.modules {
        let advice = prediction
            .advice
            .as_ref()
            .filter(|_| prediction.request.split.contains(&module.name));
        add(&module.name, module.time_share, advice);
    }
    for Split { row, advice } in splits(prediction).filter(|split| split.row.names.len() == 1) {
        add(&row.names[0], advice.time_share, Some(advice));
    }

    let modules = Vec::from_iter(modules.into_values().filter(|module| module.size > 0.0));
    let has_advice = prediction.advice.is_some() || !prediction.splits.is_empty();
    (has_advice && !modules.is_empty()).then(|| ModuleMap {
        modules,
        calls: prediction
            .functions
            .iter()
            .map(|call| (call.caller.clone(), call.callee.clone()))
            .collect(),
        tables: prediction.tables.clone(),
    })
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::predictions::ChangeRange;

    use super::*;

    #[test]
    fn added_latency_keeps_the_sign_of_a_saving() {
        for (low, high, expected) in [
            (1_000_000, 2_000_000, "1.0 to 2.0 ms"),
            (-1_000_000, 2_000_000, "-1.0 to +2.0 ms"),
            (-2_000_000, -1_000_000, "-1.0 to -2.0 ms"),
        ] {
            let row = &RankedBoundary {
                change_ns: Some(ChangeRange { low, high }),
                ..RankedBoundary::default()
            };
            let advice = &SplitAdvice::default();
            assert_eq!((ADDED.2)(Split { row, advice }).unwrap().text, expected);
        }
    }
}
