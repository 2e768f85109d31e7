//! `Search`: finds the spans of one trace that match a query. Pure: the caller supplies the blocks.
//!
//! The span columns are evaluated first. Conditions on attributes, messages and log lines can also need the blocks of
//! the remaining spans. If a string is missing in the dictionary of a block, no span of the block has it.

mod compare;
mod pattern;
mod prefilter;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use rustc_hash::FxHashMap;

use crate::query::{Condition, Query, SetOp};
use crate::store::block::{CorruptBlock, Details, Head, Record};
use crate::store::span_columns::{NONE, SpanColumns};

use compare::{BlockTest, ColumnTest, DetailTest};
pub(crate) use prefilter::{build_prefilter, reads_details};

/// Facts about the whole trace that a query can use.
#[derive(Debug, Clone)]
pub(crate) struct TraceFacts {
    pub(crate) root: u64,
    pub(crate) root_name: String,
    pub(crate) root_handler: String,
    pub(crate) root_ns: u64,
    pub(crate) duration_ns: u64,
    pub(crate) spans: u32,
    pub(crate) errors: u32,
    pub(crate) placement: String,
}

/// Result of a condition. The order makes *and* the minimum and *or* the maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Ternary {
    No,
    /// Needs the details of the span.
    Unknown,
    Yes,
}

impl From<bool> for Ternary {
    fn from(holds: bool) -> Self {
        if holds { Self::Yes } else { Self::No }
    }
}

/// A condition, prepared for one trace.
enum Predicate {
    Constant(bool),
    Not(Box<Self>),
    And(Box<Self>, Box<Self>),
    Or(Box<Self>, Box<Self>),
    Column(ColumnTest),
    Details(usize),
}

/// A condition with its result for each span.
struct Evaluation {
    predicate: Predicate,
    detail_tests: Vec<DetailTest>,
    results: Vec<Ternary>,
}

/// A running search in one trace.
pub(crate) struct Search {
    columns: Arc<SpanColumns>,
    query: Arc<Query>,
    evaluations: Vec<Evaluation>,
    /// Index of the first span of each required block.
    block_starts: FxHashMap<u32, usize>,
}

impl Search {
    /// Starts a search and evaluates all conditions that need only the span columns.
    pub(crate) fn begin(query: Arc<Query>, columns: Arc<SpanColumns>, facts: &TraceFacts) -> Self {
        let mut evaluations: Vec<Evaluation> = query
            .conditions()
            .into_iter()
            .map(|condition| {
                let mut detail_tests = Vec::new();
                let predicate = Predicate::from_condition(condition, &columns, facts, &mut detail_tests);
                let results = (0..columns.len())
                    .map(|at| predicate.evaluate(&columns, at, &detail_tests, &|_| Ternary::Unknown))
                    .collect();
                Evaluation {
                    predicate,
                    detail_tests,
                    results,
                }
            })
            .collect();
        let mut block_starts = FxHashMap::default();
        for evaluation in &mut evaluations {
            for (at, result) in evaluation.results.iter().enumerate() {
                if *result == Ternary::Unknown {
                    let (block, index_in_block) = columns.location[at];
                    block_starts.insert(block, at - index_in_block as usize);
                }
            }
        }
        Self {
            columns,
            query,
            evaluations,
            block_starts,
        }
    }

    /// Returns the numbers of the required blocks, ascending.
    pub(crate) fn needed_blocks(&self) -> Vec<u32> {
        let mut blocks: Vec<u32> = self.block_starts.keys().copied().collect();
        blocks.sort_unstable();
        blocks
    }

    /// Evaluates the spans of a block.
    pub(crate) fn add_block(
        &mut self,
        number: u32,
        head: &Head<'_>,
        details: &Details<'_>,
    ) -> Result<(), CorruptBlock> {
        let Some(first) = self.block_starts.get(&number).copied() else {
            return Ok(());
        };
        let mut record = Record::default();
        for Evaluation {
            predicate,
            detail_tests,
            results,
        } in &mut self.evaluations
        {
            let block_tests: Vec<BlockTest> = detail_tests
                .iter()
                .map(|test| BlockTest::new(test, details))
                .collect();
            for (at, result) in results.iter_mut().skip(first).take(head.len()).enumerate() {
                let evaluate = |record: Option<&Record>| {
                    predicate.evaluate(&self.columns, first + at, detail_tests, &|index| match record {
                        _ if block_tests[index].never_holds() => Ternary::No,
                        Some(record) => block_tests[index].holds(&detail_tests[index], record).into(),
                        None => Ternary::Unknown,
                    })
                };
                // The dictionary of the block often decides, and then the record is not read.
                if *result == Ternary::Unknown {
                    *result = evaluate(None);
                }
                if *result == Ternary::Unknown {
                    details.read_record(head, at, &mut record)?;
                    *result = evaluate(Some(&record));
                }
            }
        }
        Ok(())
    }

    /// Returns the indices of the matching spans, ascending.
    pub(crate) fn finish(self) -> Vec<u32> {
        let mut masks = self.evaluations.iter().map(|evaluation| {
            let holds = evaluation.results.iter().map(|result| *result == Ternary::Yes);
            holds.collect::<Vec<bool>>()
        });
        let ancestry = Ancestry::from_query(&self.query, &self.columns);
        let matches = combine(&self.query, &mut masks, &ancestry)
            .into_iter()
            .zip(0u32..)
            .filter(|(is_found, _)| *is_found);
        matches.map(|(_, at)| at).collect()
    }
}

impl Predicate {
    fn from_condition(
        condition: &Condition,
        columns: &SpanColumns,
        facts: &TraceFacts,
        detail_tests: &mut Vec<DetailTest>,
    ) -> Self {
        let mut operand = |condition| Box::new(Self::from_condition(condition, columns, facts, detail_tests));
        match condition {
            Condition::All => Self::Constant(true),
            Condition::And(left, right) => Self::And(operand(left), operand(right)),
            Condition::Or(left, right) => Self::Or(operand(left), operand(right)),
            Condition::Not(inner) => Self::Not(operand(inner)),
            Condition::Compare(field, op, value) => {
                if let Some(holds) = compare::compare_trace(field, *op, value, facts, columns) {
                    return Self::Constant(holds);
                }
                match ColumnTest::new(field, *op, value, columns) {
                    Some(test) => Self::Column(test),
                    None => {
                        detail_tests.push(DetailTest::new(field, *op, value));
                        Self::Details(detail_tests.len() - 1)
                    }
                }
            }
        }
    }

    /// Evaluates the condition for a span. `details` answers the detail tests that the columns cannot decide.
    fn evaluate(
        &self,
        columns: &SpanColumns,
        at: usize,
        detail_tests: &[DetailTest],
        details: &impl Fn(usize) -> Ternary,
    ) -> Ternary {
        let evaluate = |operand: &Self| operand.evaluate(columns, at, detail_tests, details);
        match self {
            Self::Constant(holds) => (*holds).into(),
            Self::Not(inner) => match evaluate(inner) {
                Ternary::Yes => Ternary::No,
                Ternary::Unknown => Ternary::Unknown,
                Ternary::No => Ternary::Yes,
            },
            Self::And(left, right) => match evaluate(left) {
                Ternary::No => Ternary::No,
                left => left.min(evaluate(right)),
            },
            Self::Or(left, right) => match evaluate(left) {
                Ternary::Yes => Ternary::Yes,
                left => left.max(evaluate(right)),
            },
            Self::Column(test) => test.holds(columns, at).into(),
            Self::Details(index) => match detail_tests[*index].holds_without_details(columns, at) {
                Some(holds) => holds.into(),
                None => details(*index),
            },
        }
    }
}

/// Parent of each span. Empty if the query has no structural operators.
struct Ancestry(Vec<Option<u32>>);

impl Ancestry {
    fn from_query(query: &Query, columns: &SpanColumns) -> Self {
        if !needs_ancestry(query) {
            return Self(Vec::new());
        }
        let by_id: FxHashMap<u64, u32> = columns.id.iter().copied().zip(0..).collect();
        let mut parents = Vec::from_iter(
            columns
                .parent
                .iter()
                .map(|parent| by_id.get(parent).copied().unwrap_or(NONE)),
        );
        crate::view::unsampled::nest(columns, &mut parents);
        Self(
            parents
                .into_iter()
                .map(|parent| (parent != NONE).then_some(parent))
                .collect(),
        )
    }

    /// Returns for each span if one of its ancestors is in `above`. Spans in a parent cycle have at most themselves as
    /// ancestors.
    fn has_ancestor_in(&self, above: &[bool]) -> Vec<bool> {
        #[derive(Clone, Copy, PartialEq)]
        enum Visit {
            Unvisited,
            InProgress,
            Done(bool),
        }
        let mut visits = vec![Visit::Unvisited; self.0.len()];
        let mut path = Vec::new();
        for start in 0..self.0.len() {
            let mut at = start;
            let mut is_below = loop {
                match visits[at] {
                    Visit::Done(is_below) => break is_below,
                    Visit::InProgress => break false,
                    Visit::Unvisited => {}
                }
                visits[at] = Visit::InProgress;
                path.push(at);
                match self.0[at] {
                    None => break false,
                    Some(parent) if above[parent as usize] => break true,
                    Some(parent) => at = parent as usize,
                }
            };
            // Walks the path back down: if a span has such an ancestor, all its descendants have it too.
            while let Some(at) = path.pop() {
                is_below = is_below || self.0[at].is_some_and(|parent| above[parent as usize]);
                visits[at] = Visit::Done(is_below);
            }
        }
        visits
            .into_iter()
            .map(|visit| visit == Visit::Done(true))
            .collect()
    }
}

fn needs_ancestry(query: &Query) -> bool {
    match query {
        Query::Spans(_) => false,
        Query::Combined(_, SetOp::Child | SetOp::Descendant, _) => true,
        Query::Combined(left, _, right) => needs_ancestry(left) || needs_ancestry(right),
    }
}

/// Evaluates the query from the results of its conditions, which are in the order of [`Query::conditions`].
fn combine(query: &Query, masks: &mut impl Iterator<Item = Vec<bool>>, ancestry: &Ancestry) -> Vec<bool> {
    let Query::Combined(left, op, right) = query else {
        return masks.next().unwrap_or_default();
    };
    let left = combine(left, masks, ancestry);
    let right = combine(right, masks, ancestry);
    let pairs = left.iter().zip(&right);
    match op {
        SetOp::And if !left.contains(&true) || !right.contains(&true) => vec![false; left.len()],
        SetOp::Child => {
            let is_child = |parent: &Option<u32>| parent.is_some_and(|parent| left[parent as usize]);
            let pairs = ancestry.0.iter().zip(&right);
            pairs.map(|(parent, right)| *right && is_child(parent)).collect()
        }
        SetOp::Descendant => {
            let below = ancestry.has_ancestor_in(&left);
            below
                .iter()
                .zip(&right)
                .map(|(below, right)| *below && *right)
                .collect()
        }
        SetOp::And | SetOp::Or => pairs.map(|(left, right)| *left || *right).collect(),
    }
}
