//! The query language for spans. Pure.
//!
//! `{ handler = "cart" && duration > 5ms }` selects the spans for which the condition is true. Sets of spans are
//! combined with `&&`, `||`, `>` (child) and `>>` (descendant). The syntax follows TraceQL where the two overlap;
//! `docs/reference/trace-queries.md` is the reference.
//!
//! - Each text is a query or an error with its position, the token found and the token expected.
//! - A printed query parses to the same query.
//! - Depth and length are limited.

mod edges;
mod field;
mod lexer;
mod parser;
pub(super) mod scan;
pub(super) mod search;
pub(super) mod search_api;
mod service_names;
#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::fmt;

pub(crate) use field::PLACEMENTS;
pub use field::{Column, Field, KINDS};

/// Maximum length of a query in bytes.
pub const QUERY_BYTES_MAX: usize = 4_096;

/// A query, which selects a set of spans.
#[derive(Debug, Clone, PartialEq)]
pub enum Query {
    /// Spans that match a condition.
    Spans(Condition),
    /// Two sets and their operator.
    Combined(Box<Self>, SetOp, Box<Self>),
}

/// An operator on two sets of spans.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetOp {
    /// Spans of both sets, if neither is empty.
    And,
    /// Spans of either set.
    Or,
    /// Spans of the second set whose parent is in the first.
    Child,
    /// Spans of the second set that have an ancestor in the first.
    Descendant,
}

/// A condition on one span.
#[derive(Debug, Clone, PartialEq)]
pub enum Condition {
    /// Matches every span.
    All,
    Not(Box<Self>),
    And(Box<Self>, Box<Self>),
    Or(Box<Self>, Box<Self>),
    /// Compares a field with a value.
    Compare(Field, Op, Literal),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op {
    Equal,
    Unequal,
    Less,
    AtMost,
    More,
    AtLeast,
    Like,
    Unlike,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Literal {
    Text(String),
    Int(i64),
    Float(f64),
    Bool(bool),
    /// Duration in ns.
    Duration(u64),
    /// One of the keywords of a field.
    Keyword(&'static str),
    /// The absence of a value.
    Nil,
}

/// A syntax error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("at character {at}: {}", self.message())]
pub struct ParseError {
    /// Position in characters, from 1.
    pub at: usize,
    pub found: String,
    pub expected: String,
}

impl ParseError {
    /// Describes the error without its position.
    pub fn message(&self) -> String {
        format!("found {}, expected {}", self.found, self.expected)
    }
}

impl Query {
    /// Parses a query.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        parser::parse(text)
    }

    /// Replaces each condition of the query.
    pub fn rewrite<E>(self, change: &mut impl FnMut(Condition) -> Result<Condition, E>) -> Result<Self, E> {
        Ok(match self {
            Self::Spans(condition) => Self::Spans(condition.rewrite(change)?),
            Self::Combined(left, op, right) => left.rewrite(change)?.combine(op, right.rewrite(change)?),
        })
    }

    /// Joins two queries.
    pub fn combine(self, op: SetOp, right: Self) -> Self {
        Self::Combined(Box::new(self), op, Box::new(right))
    }

    /// Returns the conditions in the order of the text.
    pub(super) fn conditions(&self) -> Vec<&Condition> {
        match self {
            Self::Spans(condition) => vec![condition],
            Self::Combined(left, _, right) => [left.conditions(), right.conditions()].concat(),
        }
    }
}

impl Condition {
    /// Combines two conditions with *and*.
    pub fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::All, one) | (one, Self::All) => one,
            (left, right) => Self::And(Box::new(left), Box::new(right)),
        }
    }

    /// Combines two conditions with *or*.
    pub fn or(self, other: Self) -> Self {
        Self::Or(Box::new(self), Box::new(other))
    }

    /// Replaces each comparison of the condition.
    fn rewrite<E>(self, change: &mut impl FnMut(Self) -> Result<Self, E>) -> Result<Self, E> {
        Ok(match self {
            Self::All => Self::All,
            Self::Not(inner) => Self::Not(Box::new(inner.rewrite(change)?)),
            Self::And(left, right) => {
                let left = Box::new(left.rewrite(change)?);
                Self::And(left, Box::new(right.rewrite(change)?))
            }
            Self::Or(left, right) => left.rewrite(change)?.or(right.rewrite(change)?),
            compare @ Self::Compare(..) => change(compare)?,
        })
    }
}

impl SetOp {
    fn sign(self) -> &'static str {
        match self {
            Self::And => "&&",
            Self::Or => "||",
            Self::Child => ">",
            Self::Descendant => ">>",
        }
    }
}

impl Op {
    const ALL: [Self; 8] = [
        Self::Equal,
        Self::Unequal,
        Self::Less,
        Self::AtMost,
        Self::More,
        Self::AtLeast,
        Self::Like,
        Self::Unlike,
    ];

    fn sign(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::Unequal => "!=",
            Self::Less => "<",
            Self::AtMost => "<=",
            Self::More => ">",
            Self::AtLeast => ">=",
            Self::Like => "=~",
            Self::Unlike => "!~",
        }
    }

    fn from_sign(sign: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|op| op.sign() == sign)
    }

    /// Returns true if the comparison holds for this ordering. For values that cannot be compared, only negative
    /// operators hold.
    pub(super) fn holds(self, ordering: Option<Ordering>) -> bool {
        match self {
            Self::Equal | Self::Like => ordering.is_some_and(Ordering::is_eq),
            Self::Unequal | Self::Unlike => ordering.is_none_or(Ordering::is_ne),
            Self::Less => ordering.is_some_and(Ordering::is_lt),
            Self::AtMost => ordering.is_some_and(Ordering::is_le),
            Self::More => ordering.is_some_and(Ordering::is_gt),
            Self::AtLeast => ordering.is_some_and(Ordering::is_ge),
        }
    }

    /// Returns true for the negation of another operator. A negative operator holds if the value exists and the
    /// positive one does not hold.
    pub(super) fn is_negative(self) -> bool {
        matches!(self, Self::Unequal | Self::Unlike)
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (left, sign, right) = match self {
            Self::Spans(Condition::All) => return f.write_str("{ }"),
            Self::Spans(condition) => return write!(f, "{{ {condition} }}"),
            Self::Combined(left, op, right) => (left, op.sign(), right),
        };
        // Operators of equal precedence are left-associative.
        let operand = |operand: &Self| match operand {
            Self::Spans(_) => operand.to_string(),
            _ => format!("({operand})"),
        };
        write!(f, "{} {sign} {}", operand(left), operand(right))
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operand = |operand: &Self| match operand {
            Self::And(..) | Self::Or(..) => format!("({operand})"),
            _ => operand.to_string(),
        };
        match self {
            Self::All => f.write_str("true"),
            Self::Not(inner) => match inner.as_ref() {
                Self::All | Self::Not(_) => write!(f, "!{inner}"),
                _ => write!(f, "!({inner})"),
            },
            Self::And(left, right) => write!(f, "{} && {}", operand(left), operand(right)),
            Self::Or(left, right) => write!(f, "{} || {}", operand(left), operand(right)),
            Self::Compare(field, op, value) => write!(f, "{field} {} {value}", op.sign()),
        }
    }
}

impl fmt::Display for Literal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => quoted(f, text),
            Self::Int(number) => write!(f, "{number}"),
            // Printed with a decimal point even for whole numbers, so that it is parsed as a float again.
            Self::Float(number) => write!(f, "{number:?}"),
            Self::Bool(is_so) => write!(f, "{is_so}"),
            Self::Duration(ns) => {
                let (unit, size) = lexer::UNITS
                    .into_iter()
                    .find(|(_, size)| ns.is_multiple_of(*size))
                    .unwrap_or(("ns", 1));
                write!(f, "{}{unit}", ns / size)
            }
            Self::Keyword(word) => f.write_str(word),
            Self::Nil => f.write_str("nil"),
        }
    }
}

fn quoted(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_str("\"")?;
    for char in text.chars() {
        match char {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\n' => f.write_str("\\n")?,
            '\t' => f.write_str("\\t")?,
            char => write!(f, "{char}")?,
        }
    }
    f.write_str("\"")
}
