//! `Distance`: how much must be untangled before a split, and which split is the nearest.
//!
//! The gain of a split counts only in large steps, so that noise in the times rarely changes the order.

use std::cmp::Reverse;

use cleave_load_analysis::verdict::gain::SHARE_MIN;
use cleave_protocol::api::advice::{SplitVerdict, WorkCause, WorkItem};
use cleave_protocol::api::predictions::RankedBoundary;
use cleave_report::format::{list, plural};

use super::Side;
use super::verdict::{FUNCTIONS_MAX, TABLES_PER_TANGLE};

/// The numbers of the items in a work list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Distance {
    writes: u64,
    transactions: u64,
    reads: u64,
    loops: u64,
    functions: u64,
}

/// The place of a split in a ranking. Its fields are compared in their order.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_not_worthwhile: bool,
    is_group: bool,
    is_unjudged: bool,
    is_nearly_nothing: bool,
    /// True if untangling would give it no data of its own: it has no table, or the others are built on its tables.
    is_core_or_front: bool,
    is_nearly_everything: bool,
    /// In steps of the least gain. Where the work says more, it only says whether there is any.
    gain: Reverse<u64>,
    has_no_table: bool,
    verdict: SplitVerdict,
    /// In thousandths: the distance for each own table, or for a candidate without tables the calls for each request.
    cost: u64,
    requests: Reverse<u64>,
    names: Vec<String>,
}

impl Distance {
    pub(crate) fn of(work: &[WorkItem]) -> Self {
        let count = |cause| work.iter().filter(|item| item.cause == cause).count() as u64;
        Self {
            writes: count(WorkCause::ForeignWrite),
            transactions: count(WorkCause::Transaction),
            reads: count(WorkCause::ForeignRead),
            loops: count(WorkCause::Loop),
            functions: count(WorkCause::Api),
        }
    }

    /// A write weighs more than a read, by the same factor as in a verdict.
    fn weight(self) -> u64 {
        (self.writes + self.transactions) * TABLES_PER_TANGLE as u64
            + self.reads
            + self.loops
            + self.functions
    }

    /// Returns `2 writes and 9 reads are untangled`, unless there is nothing to do.
    pub(crate) fn untangled(self) -> Option<String> {
        // A small interface becomes the API as it is.
        let functions = if self.functions > FUNCTIONS_MAX { self.functions } else { 0 };
        let mut counts = vec![
            (self.writes, "write", "writes"),
            (self.transactions, "transaction", "transactions"),
            (self.reads, "read", "reads"),
            (self.loops, "N+1 call", "N+1 calls"),
            (functions, "function", "functions"),
        ];
        counts.retain(|(count, ..)| *count > 0);

        let verb = if matches!(counts[..], [(1, ..)]) { "is" } else { "are" };
        let items = Vec::from_iter(
            counts
                .into_iter()
                .map(|(count, one, many)| plural(count, one, many)),
        );
        (!items.is_empty()).then(|| format!("{} {verb} untangled", list(&items)))
    }
}

/// Judges the splits, and puts the nearest first. `side` returns the parts that some names select.
pub(crate) fn rank<'p>(splits: &mut [RankedBoundary], side: impl Fn(&[String]) -> Side<'p>) {
    for row in &mut *splits {
        row.advice = Some(side(&row.names).judge());
    }

    splits.sort_by_cached_key(|row| {
        let advice = row.advice.as_ref()?;
        let side = side(&row.names);
        let tables = advice.tables.len() as u64;
        let cost = match advice.verdict {
            SplitVerdict::Candidate if tables == 0 => {
                side.interface().map(|call| call.calls).sum::<u64>() * 1_000 / advice.requests.max(1)
            }
            SplitVerdict::Candidate | SplitVerdict::Entangled => {
                Distance::of(&side.work()).weight() * 1_000 / tables.max(1)
            }
            SplitVerdict::Library | SplitVerdict::TooLittleRecorded => 0,
        };
        let gain = (side.gain() / SHARE_MIN) as u64;
        let is_core_or_front = !advice.is_worthwhile && (side.is_core(advice) || tables == 0);
        let is_chosen_by_gain = advice.is_worthwhile || is_core_or_front;
        Some(Rank {
            is_not_worthwhile: !advice.is_worthwhile,
            is_group: row.names.len() > 1,
            is_unjudged: advice.verdict > SplitVerdict::Entangled,
            is_nearly_nothing: side.why_nearly_nothing(advice).is_some(),
            is_core_or_front,
            is_nearly_everything: side.why_nearly_everything(advice).is_some(),
            gain: Reverse(if is_chosen_by_gain { gain } else { gain.min(1) }),
            has_no_table: advice.tables.is_empty(),
            verdict: advice.verdict,
            cost,
            requests: Reverse(advice.requests),
            names: row.names.clone(),
        })
    });
}
