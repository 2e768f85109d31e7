//! Prepared comparisons with facts of the trace, with a span column or with the details of a block.

use std::cmp::Ordering;

use cleave_call::telemetry::fields::{EVENT, RESOURCE, SPAN_ATTRIBUTE};
use cleave_protocol::readable::decode_letters;
use cleave_protocol::{ErrorCode, Transport};

use super::TraceFacts;
use super::pattern::Pattern;
use crate::query::field::{KINDS, OUTCOMES, STATUSES};
use crate::query::{Column, Field, Literal, Op};
use crate::store::block::{Details, PackedValue, Record, flag};
use crate::store::span_columns::{NONE, SpanColumns, counts_for_callee};

/// A prepared text comparison. A letter matches its percent-encoded form.
#[derive(Debug, Clone)]
enum TextMatcher {
    Equals(String),
    Matches(Pattern),
    /// Matches every text.
    Any,
}

impl TextMatcher {
    /// Builds the matcher without the negation of the operator.
    fn new(op: Op, value: &Literal) -> Self {
        match (op, value) {
            (Op::Like | Op::Unlike, Literal::Text(text)) => {
                Self::Matches(Pattern::new(&decode_letters(text)))
            }
            (_, Literal::Text(text)) => Self::Equals(decode_letters(text).into_owned()),
            (_, Literal::Keyword(word)) => Self::Equals((*word).to_owned()),
            _ => Self::Any,
        }
    }

    fn matches(&self, text: &str) -> bool {
        let decoded = decode_letters(text);
        match self {
            Self::Equals(expected) => *expected == decoded,
            // A pattern can end within an encoded letter.
            Self::Matches(pattern) => pattern.matches(&decoded) || (decoded != text && pattern.matches(text)),
            Self::Any => true,
        }
    }
}

/// Applies the operator to a value that exists. `hit` is the result of the positive comparison; negative operators
/// invert it. An existing value is never equal to `nil`.
fn holds(op: Op, value: &Literal, hit: bool) -> bool {
    if *value == Literal::Nil {
        return op == Op::Unequal;
    }
    hit != op.is_negative()
}

/// Returns the result for a missing value: only a comparison with `nil` holds.
fn holds_if_missing(op: Op, value: &Literal) -> bool {
    *value == Literal::Nil && op == Op::Equal
}

/// Compares a field of the trace. Returns `None` for a field of single spans.
pub(super) fn compare_trace(
    field: &Field,
    op: Op,
    value: &Literal,
    facts: &TraceFacts,
    columns: &SpanColumns,
) -> Option<bool> {
    let Field::Builtin(column) = field else {
        return None;
    };
    let text = |text: &str| holds(op, value, TextMatcher::new(op, value).matches(text));
    let number = |number: u64| match value {
        Literal::Duration(ns) => op.holds(Some(number.cmp(ns))),
        Literal::Int(than) => op.holds(Some(i128::from(number).cmp(&i128::from(*than)))),
        _ => holds(op, value, false),
    };
    Some(match column {
        Column::RootName => text(&facts.root_name),
        Column::RootHandler => text(&facts.root_handler),
        Column::RootDuration => number(facts.root_ns),
        Column::RootStatus => {
            let root = columns.id.iter().position(|id| *id == facts.root);
            let status = root.and_then(|at| STATUSES.get(usize::from(columns.status(at))));
            status.map_or_else(|| holds_if_missing(op, value), |status| text(status))
        }
        Column::TraceId => text(&columns.trace_id.to_string()),
        Column::TraceDuration => number(facts.duration_ns),
        Column::TraceSpans => number(facts.spans.into()),
        Column::TraceErrors => number(facts.errors.into()),
        Column::Placement if facts.placement.is_empty() => holds_if_missing(op, value),
        Column::Placement => text(&facts.placement),
        _ => return None,
    })
}

/// A comparison that needs only a span column.
#[derive(Debug)]
pub(super) enum ColumnTest {
    /// Result for each string index. The last entry is for a missing string.
    Strings(fn(&SpanColumns) -> &[u32], Vec<bool>),
    /// Result for each string index. A failed or unsampled call counts for its callee too.
    HandlerOrCallee(Vec<bool>),
    Duration(Op, u64),
    /// Result for each status.
    Status([bool; 3]),
    /// Result for each outcome.
    Outcome([bool; OUTCOMES.len()]),
    /// Result for each kind.
    Kind([bool; 5]),
    /// Result for each transport. The last entry is for a missing transport.
    Transport([bool; Transport::ALL.len() + 1]),
    /// Results for unknown, warm and cold instances.
    Cold([bool; 3]),
    /// Expected state of a flag bit. With 0, the result itself.
    Flag(u8, bool),
}

impl ColumnTest {
    /// Returns `None` if the comparison needs the details of the block.
    pub(super) fn new(field: &Field, op: Op, value: &Literal, columns: &SpanColumns) -> Option<Self> {
        let Field::Builtin(column) = field else {
            return None;
        };
        let compare = |text: &str| holds(op, value, TextMatcher::new(op, value).matches(text));
        let none = holds_if_missing(op, value);
        let compare_strings = |column: fn(&SpanColumns) -> &[u32]| {
            let matcher = TextMatcher::new(op, value);
            let hits = columns
                .strings
                .iter()
                .map(|text| holds(op, value, matcher.matches(text)));
            Self::Strings(column, hits.chain([none]).collect())
        };
        Some(match column {
            Column::Name => compare_strings(|columns| &columns.name),
            Column::Handler => match compare_strings(|columns| &columns.handler) {
                Self::Strings(_, hits) if !op.is_negative() && *value != Literal::Nil => {
                    Self::HandlerOrCallee(hits)
                }
                test => test,
            },
            Column::Node => compare_strings(|columns| &columns.node),
            Column::Peer => compare_strings(|columns| &columns.peer),
            Column::Edge => compare_strings(|columns| &columns.edge),
            Column::Duration => match value {
                Literal::Duration(ns) => Self::Duration(op, *ns),
                // Every span has a duration.
                _ => Self::Flag(0, op == Op::Unequal),
            },
            Column::Status => Self::Status(STATUSES.map(compare)),
            Column::Outcome => Self::Outcome(OUTCOMES.map(compare)),
            Column::Kind => Self::Kind(KINDS.map(compare)),
            Column::Transport => {
                let mut hits = [none; Transport::ALL.len() + 1];
                for transport in Transport::ALL {
                    hits[transport as usize] = compare(transport.as_str());
                }
                Self::Transport(hits)
            }
            Column::Cold => {
                let is = |is_cold| holds(op, value, *value == Literal::Bool(is_cold));
                Self::Cold([none, is(false), is(true)])
            }
            Column::Log if *value == Literal::Nil => Self::Flag(flag::LOGS, op == Op::Unequal),
            Column::Message | Column::Code if *value == Literal::Nil => {
                let has_failed = op == Op::Unequal;
                Self::Status([!has_failed, !has_failed, has_failed])
            }
            _ => return None,
        })
    }

    pub(super) fn holds(&self, columns: &SpanColumns, at: usize) -> bool {
        match self {
            Self::Strings(column, hits) => {
                let string = column(columns).get(at).copied().unwrap_or(NONE);
                let hit = hits.get(string as usize).or_else(|| hits.last());
                hit.copied().unwrap_or_default()
            }
            Self::HandlerOrCallee(hits) => {
                let is_hit = |string: u32| hits.get(string as usize) == Some(&true);
                is_hit(columns.handler[at]) || (is_hit(columns.peer[at]) && counts_for_callee(columns, at))
            }
            Self::Duration(op, ns) => op.holds(Some(columns.duration_ns[at].cmp(ns))),
            Self::Status(hits) => hits[usize::from(columns.status(at)).min(2)],
            Self::Outcome(hits) => hits[columns.outcome(at) as usize],
            Self::Kind(hits) => hits[columns.kind(at) as usize],
            Self::Transport(hits) => {
                let number = columns.transport(at).map(|transport| transport as usize);
                hits[number.unwrap_or(Transport::ALL.len())]
            }
            Self::Cold(hits) => {
                let flags = columns.flags[at];
                hits[match (flags & flag::HAS_COLD != 0, flags & flag::COLD != 0) {
                    (false, _) => 0,
                    (true, is_cold) => 1 + usize::from(is_cold),
                }]
            }
            Self::Flag(0, expected) => *expected,
            Self::Flag(flag, expected) => (columns.flags[at] & flag != 0) == *expected,
        }
    }
}

/// Part of the details that is compared.
#[derive(Debug)]
enum DetailField {
    Attribute(String),
    AnyAttribute,
    Message,
    Code,
    Log,
}

/// A comparison that needs the details of the block.
#[derive(Debug)]
pub(super) struct DetailTest {
    field: DetailField,
    op: Op,
    value: Literal,
    matcher: TextMatcher,
}

impl DetailTest {
    pub(super) fn new(field: &Field, op: Op, value: &Literal) -> Self {
        let part = match field {
            Field::Attribute(key) => DetailField::Attribute(key.clone()),
            Field::Builtin(Column::AnyAttribute) => DetailField::AnyAttribute,
            Field::Builtin(Column::Log) => DetailField::Log,
            Field::Builtin(Column::Code) => DetailField::Code,
            Field::Builtin(_) => DetailField::Message,
        };
        Self {
            field: part,
            op,
            value: value.clone(),
            matcher: TextMatcher::new(op, value),
        }
    }

    /// Returns the result if the span has no such details, or `None` if it has some.
    pub(super) fn holds_without_details(&self, columns: &SpanColumns, at: usize) -> Option<bool> {
        let has_part = match self.field {
            DetailField::Attribute(_) | DetailField::AnyAttribute => {
                columns.flags[at] & flag::ATTRIBUTES != 0
            }
            DetailField::Log => {
                columns.flags[at] & flag::LOGS != 0 || (columns.has_failed(at) && !self.op.is_negative())
            }
            DetailField::Message | DetailField::Code => columns.has_failed(at),
        };
        (!has_part).then(|| holds_if_missing(self.op, &self.value))
    }
}

/// A details comparison, prepared for one block.
#[derive(Debug)]
pub(super) struct BlockTest {
    /// Dictionary indices of the attribute key: of the span, in both of its stored forms, and of its resource.
    keys: [Option<u32>; 3],
    /// Result for each text in the dictionary.
    matching_texts: Vec<bool>,
    never_holds: bool,
}

impl BlockTest {
    pub(super) fn new(test: &DetailTest, details: &Details<'_>) -> Self {
        let text_index = |fits: &dyn Fn(&str) -> bool| {
            let text_index = details.texts.iter().position(|text| fits(text));
            text_index.and_then(|text_index| u32::try_from(text_index).ok())
        };
        let keys = match &test.field {
            DetailField::Attribute(key) => [
                text_index(&|text| text.strip_prefix(SPAN_ATTRIBUTE) == Some(key)),
                text_index(&|text| text == key),
                text_index(&|text| text.strip_prefix(RESOURCE) == Some(key)),
            ],
            DetailField::Log => [text_index(&|text| text == EVENT), None, None],
            DetailField::Message | DetailField::Code | DetailField::AnyAttribute => [None; 3],
        };
        let lacks_key = matches!(test.field, DetailField::Attribute(_)) && keys == [None; 3];
        if lacks_key {
            return Self {
                keys,
                matching_texts: Vec::new(),
                never_holds: !holds_if_missing(test.op, &test.value),
            };
        }
        // The code of a failure is stored as a number.
        let is_text = matches!(test.value, Literal::Text(_)) && !matches!(test.field, DetailField::Code);
        let hits: Vec<bool> = if is_text {
            details
                .texts
                .iter()
                .map(|text| test.matcher.matches(text))
                .collect()
        } else {
            Vec::new()
        };
        // The dictionary has no numbers.
        let reads_numbers = matches!(test.field, DetailField::AnyAttribute);
        let holds_nowhere = is_text && !reads_numbers && !test.op.is_negative() && !hits.contains(&true);
        Self {
            keys,
            matching_texts: hits,
            never_holds: holds_nowhere,
        }
    }

    /// Returns true if the dictionary proves that the comparison fails for every span with such details.
    pub(super) fn never_holds(&self) -> bool {
        self.never_holds
    }

    pub(super) fn holds(&self, test: &DetailTest, record: &Record) -> bool {
        let hit = |index: u32| {
            self.matching_texts
                .get(index as usize)
                .copied()
                .unwrap_or_default()
        };
        match test.field {
            DetailField::Message => record
                .failure
                .is_some_and(|(_, message)| holds(test.op, &test.value, hit(message))),
            DetailField::Code => record.failure.is_some_and(|(code, _)| {
                let code = ErrorCode::from_number(code);
                holds(test.op, &test.value, test.matcher.matches(code.as_str()))
            }),
            DetailField::Log => {
                // Cleave logs the error of a call for its handler, but stores it only once.
                let lines = record.logs.iter().map(|(_, _, message)| *message);
                let error = record.failure.map(|(_, message)| message);
                // The line of an event also has its attributes.
                let event_names = record.attributes.iter().filter_map(|(key, value)| match value {
                    PackedValue::Text(name) if self.keys.contains(&Some(*key)) => Some(*name),
                    _ => None,
                });
                let any = lines.chain(error).chain(event_names).any(hit);
                holds(test.op, &test.value, any)
            }
            DetailField::AnyAttribute => {
                let any = record.attributes.iter().any(|(_, value)| match value {
                    PackedValue::Text(index) => hit(*index),
                    PackedValue::Int(number) => test.matcher.matches(&number.to_string()),
                    PackedValue::Float(number) => test.matcher.matches(&number.to_string()),
                    PackedValue::Bool(value) => test.matcher.matches(&value.to_string()),
                });
                holds(test.op, &test.value, any)
            }
            DetailField::Attribute(_) => {
                // Events can repeat an attribute key.
                let values =
                    |of: Option<u32>| record.attributes.iter().filter(move |(key, _)| Some(*key) == of);
                let mut compared = values(
                    self.keys
                        .into_iter()
                        .find(|key| values(*key).next().is_some())
                        .flatten(),
                )
                .map(|(_, value)| self.compares(test, value))
                .peekable();
                match compared.peek() {
                    None => holds_if_missing(test.op, &test.value),
                    Some(_) if test.op.is_negative() => compared.all(|holds| holds),
                    Some(_) => compared.any(|holds| holds),
                }
            }
        }
    }

    fn compares(&self, test: &DetailTest, actual: &PackedValue) -> bool {
        if test.value == Literal::Nil {
            return test.op == Op::Unequal;
        }
        let ordering = match (actual, &test.value) {
            (PackedValue::Text(index), Literal::Text(_)) => {
                let hit = self
                    .matching_texts
                    .get(*index as usize)
                    .copied()
                    .unwrap_or_default();
                return holds(test.op, &test.value, hit);
            }
            (PackedValue::Int(number), Literal::Int(than)) => Some(number.cmp(than)),
            (PackedValue::Int(number), Literal::Float(than)) => (*number as f64).partial_cmp(than),
            (PackedValue::Float(number), Literal::Int(than)) => number.partial_cmp(&(*than as f64)),
            (PackedValue::Float(number), Literal::Float(than)) => number.partial_cmp(than),
            (PackedValue::Bool(actual_bool), Literal::Bool(expected)) => Some(actual_bool.cmp(expected)),
            // Values of different types are unequal and have no order.
            _ => None::<Ordering>,
        };
        test.op.holds(ordering)
    }
}
