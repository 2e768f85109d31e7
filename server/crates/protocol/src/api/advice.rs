//! The parts of a prediction that say whether a split is worth making: what moves, and what must be untangled.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::TraceId;

/// What to do with a module.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum SplitVerdict {
    /// It could become a service with little work.
    Candidate,
    /// It shares too much with the others.
    Entangled,
    /// Each service should have a copy of it.
    Library,
    #[default]
    TooLittleRecorded,
}

impl fmt::Display for SplitVerdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Candidate => "candidate",
            Self::Entangled => "entangled",
            Self::Library => "library to copy",
            Self::TooLittleRecorded => "too little recorded",
        })
    }
}

/// The verdict on splitting off one module, or several together, and the facts behind it. Shares are from 0 to 1.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SplitAdvice {
    pub verdict: SplitVerdict,
    /// The rule that has decided, with its numbers.
    pub reason: String,
    /// True for a candidate that moves neither nearly nothing nor nearly everything.
    pub is_worthwhile: bool,
    /// The routes and jobs that move with it.
    pub operations: Vec<String>,
    /// Number of requests that ran its code, other than as a copy.
    pub requests: u64,
    /// Its share of the time of all requests, with its statements and the code that it gets a copy of.
    pub time_share: f64,
    /// Its share of the lines of all modules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code_share: Option<f64>,
    /// The share of its commits that touch no other module. It needs 10 commits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub own_commit_share: Option<f64>,
    /// The tables that it owns, as far as requests have used them.
    pub tables: Vec<String>,
    /// Number of its functions that others call.
    pub functions_in: u64,
    /// Number of the functions of others that it calls.
    pub functions_out: u64,
    /// Its tables that others write, and those of others that it writes.
    pub tables_written_across: Vec<String>,
    /// The tables of others that it only reads.
    pub foreign_tables_read: Vec<String>,
    /// Number of kinds of transactions in which both sides write.
    pub shared_transactions: u64,
}

/// One thing to do before a split.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WorkItem {
    pub cause: WorkCause,
    /// What it is about: a function, a table or a type.
    pub subject: String,
    /// Who does what.
    pub text: String,
    /// The file and the line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// A trace that shows it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<TraceId>,
}

/// Why a [`WorkItem`] is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum WorkCause {
    Api,
    Loop,
    ForeignWrite,
    Transaction,
    NotSerializable,
    ForeignRead,
}

/// A function that another module calls.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(
    test,
    derive(schemars::JsonSchema),
    schemars(rename = "advice.CalledFunction")
)]
pub struct CalledFunction {
    pub caller: String,
    pub callee: String,
    pub function: String,
    /// The file and the line of the function.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// Number of calls in all requests.
    pub calls: u64,
    /// Estimated size of the arguments and the result of an average call, as JSON.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The arguments and the result that are not serializable, with their types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_serializable: Option<String>,
    /// A trace with such a call.
    pub example: TraceId,
}

/// A table with its owner and its users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UsedTable {
    pub database: String,
    pub table: String,
    /// The module of its model, or else the one with its name, or else the one that writes it most.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// Sorted by name.
    pub users: Vec<TableAccess>,
}

/// How one module uses a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TableAccess {
    pub module: String,
    /// Number of its statements that change the table.
    pub writes: u64,
    /// A function that changes it, or else one that reads it, with file and line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// A trace with that statement.
    pub example: TraceId,
}

/// A module in the source tree of a recorded program.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SourceModule {
    pub name: String,
    /// Its folders and files in the project. A file belongs to the longest path of any module that contains it.
    pub paths: Vec<String>,
    /// True if it is a layer or shared code. Its code then counts for the module that calls it.
    pub is_layer: bool,
    /// Number of its lines that are not empty.
    pub lines: u64,
    /// Number of the last 1,000 commits that touch it.
    pub commits: u64,
    /// Number of those that touch no other module.
    pub own_commits: u64,
}
