//! Scenario of a run: a weighted mix of operations, each with a few HTTP requests or calls, and variables in their
//! templates.
//!
//! The format is TOML. `Scenario::parse` reports all problems of a file at once, with line numbers.
//! `convert` writes one from recorded requests.
//! Not here: the times of the requests (`schedule`), and sending them (`client`).

pub mod convert;
mod csv;
pub mod grpc;
pub(crate) mod json_text;
mod parse;
pub mod printable;
mod template;
pub mod users;

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cleave_common::toml_document::Problem;
use cleave_protocol::api::load_requests::{CalledFunction, RequestLine, scenario_for};
use cleave_protocol::{InvalidInput, invalid, suggest};
use grpc::GrpcCall;
use http::{HeaderName, HeaderValue};
use regex::bytes::Regex;
use users::SetUpUsers;

pub(crate) use template::{Piece, split};
pub use template::{Template, Unusable, Value};

/// A valid scenario: it has at least one operation, every operation has a step, and all weights are above zero.
///
/// Its clones share counters and users. So all parts of a command count on, and no user logs in twice.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Name in reports.
    pub name: String,
    /// Name of its file, without the folder. It only describes the scenario, which stays the same in another file.
    pub file_name: Option<String>,
    /// Timeout of a step.
    pub timeout: Duration,
    /// How often a request of an operation is sent again at once, after a timeout, a lost connection or a refusal.
    pub retries: u32,
    /// Variables, by index. Each column of a CSV file and each captured name is one.
    pub variables: Vec<Variable>,
    /// Pages with values of variables.
    pub discoveries: Vec<Discovery>,
    /// Steps that each user sends once.
    pub setup: Vec<Step>,
    /// Operations, by index.
    pub operations: Vec<Operation>,
    /// The text from which it was read.
    pub source: String,
    /// The parts of that text which the target's node has declared as secrets.
    pub node_secrets: Vec<String>,
    pub users: SetUpUsers,
}

/// The files and environment variables that a scenario may read. An error is the reason, without the name.
pub trait Inputs {
    /// Reads a file.
    fn bytes(&self, file: &str) -> Result<Vec<u8>, InvalidInput>;
    /// Reads and decodes a text file.
    fn text(&self, file: &str) -> Result<String, InvalidInput>;
    /// Returns the path of a file, for those that import others.
    fn path(&self, file: &str) -> PathBuf {
        file.into()
    }
    /// Reads an environment variable.
    fn environment(&self, name: &str) -> Result<String, InvalidInput>;
}

/// A template variable and the source of its values.
#[derive(Debug, Clone)]
pub struct Variable {
    /// Name, as in `{name}`.
    pub name: String,
    pub source: Source,
    /// Position of its definition. It salts the random choice, so the columns of a CSV file select the same row.
    pub definition: usize,
    /// Index of the [`Source::Row`] that selects its value.
    pub row: Option<usize>,
}

/// Source of a variable's values.
#[derive(Debug, Clone)]
pub enum Source {
    /// A list in the scenario, a column of a CSV file, or an environment variable. Never empty.
    Values(Arc<[Value]>),
    /// A [`Discovery`].
    Discovered,
    /// The next number.
    Counter(Arc<AtomicU64>),
    Random(RangeInclusive<i64>),
    /// The position in a list or a CSV file: the next one, or else a random one. Its variable has no name.
    Row(Option<Arc<AtomicU64>>),
    Uuid,
    /// The number of the virtual user.
    User,
    /// Scheme, host and port of the target.
    Target,
    /// A [`Capture`].
    Captured,
}

/// Values of an attribute on a page of the target, read once before the run.
#[derive(Debug, Clone)]
pub struct Discovery {
    /// Index of the variable.
    pub variable: usize,
    /// Name of the attribute, such as `data-product`.
    pub attribute: String,
    /// Path of the page for messages, without its query.
    pub path: String,
    /// Request of the page.
    pub step: Step,
    /// True if a user reads the page after its setup.
    pub is_after_setup: bool,
}

/// Steps that one virtual user performs in sequence for one arrival.
#[derive(Debug, Clone)]
pub struct Operation {
    /// Name in reports.
    pub name: String,
    /// Weight relative to the other operations.
    pub weight: u32,
    /// Requests, in order. A failed request ends the operation.
    pub steps: Vec<Step>,
}

impl Operation {
    /// Returns the longest time that its pauses take together.
    pub fn pauses_max(&self) -> Duration {
        self.steps.iter().filter_map(|step| Some(step.pause?.1)).sum()
    }
}

/// One request.
#[derive(Debug, Clone, Default)]
pub struct Step {
    /// Name in errors, such as "step 2 of `pay` (GET /orders/{id})".
    pub label: String,
    /// Shortest and longest time that the user waits before it.
    pub pause: Option<(Duration, Duration)>,
    pub method: http::Method,
    /// Path and query.
    pub path: Template,
    /// Its own headers, those of the scenario, and the type of its body.
    pub headers: Vec<(HeaderName, Template)>,
    pub body: Template,
    /// The method of a gRPC step. Its body is the JSON of the message.
    pub grpc: Option<Arc<GrpcCall>>,
    /// The function of a `call` step. Its body is the JSON of the arguments.
    pub call: Option<Arc<FunctionCall>>,
    /// Variables that get a new value, because this is the first step that uses them.
    pub draws: Vec<usize>,
    /// Expected response.
    pub expect: Expect,
    pub captures: Vec<Capture>,
}

impl Step {
    /// Returns true if a check or a capture needs the body of the response.
    pub fn reads_body(&self) -> bool {
        let mut parts = self.captures.iter().map(|capture| &capture.part);
        self.expect.contains.is_some()
            || !self.expect.fields.is_empty()
            || parts.any(|part| !matches!(part, ResponsePart::Header(_)))
    }
}

/// A function of a handler that a step calls.
#[derive(Debug)]
pub struct FunctionCall {
    pub called: CalledFunction,
    /// What the ingress asks for. The node gives it before the first request.
    pub token: OnceLock<HeaderValue>,
}

/// Takes the value of a variable from a response.
#[derive(Debug, Clone)]
pub struct Capture {
    /// Index of the variable.
    pub variable: usize,
    pub part: ResponsePart,
    /// Selects a piece of the part: the first group that matches, or else the whole match.
    pub regex: Option<Regex>,
    /// Removes percent signs or HTML entities from that piece.
    pub decode: Option<fn(&str) -> Cow<'_, str>>,
}

/// A part of a response.
#[derive(Debug, Clone)]
pub enum ResponsePart {
    Body,
    Header(HeaderName),
    /// The field of the body at a JSON pointer.
    Json(String),
}

/// Conditions for a successful response.
#[derive(Debug, Clone, Default)]
pub struct Expect {
    /// Accepted statuses. If empty, every status below 400 is accepted. Those of gRPC are 0 to 16.
    pub statuses: Vec<u16>,
    /// Text that the body must contain.
    pub contains: Option<String>,
    /// JSON pointers, each with the JSON that the body must have there.
    pub fields: Vec<(String, Template)>,
}

impl Expect {
    /// Returns true if the status is accepted.
    pub fn allows(&self, status: u16) -> bool {
        if self.statuses.is_empty() {
            status < 400
        } else {
            self.statuses.contains(&status)
        }
    }
}

impl Scenario {
    /// Parses a scenario that may read no files and no environment variables, such as one from another person.
    pub fn parse(text: &str) -> Result<Self, Problems> {
        parse::scenario(text, None)
    }

    /// Parses a scenario, and reads the files and environment variables that it names.
    pub fn parse_with(text: &str, inputs: &dyn Inputs) -> Result<Self, Problems> {
        parse::scenario(text, Some(inputs))
    }

    /// Returns the scenario that sends these requests equally often.
    pub fn of_lines(requests: &[RequestLine]) -> Result<Self, InvalidInput> {
        Self::parse(&scenario_for(requests))
            .map_err(|problems| invalid!("the request cannot be sent: {problems}"))
    }

    /// Returns the scenario with only one of its operations. The error names similar ones.
    pub fn with_operation(&self, name: &str) -> Result<Self, InvalidInput> {
        let names: Vec<&str> = self
            .operations
            .iter()
            .map(|operation| operation.name.as_str())
            .collect();
        let Some(index) = names.iter().position(|known| *known == name) else {
            let hint = suggestion_text(name, &names);
            return Err(invalid!(
                "the scenario `{}` has no operation `{name}`; {hint}",
                self.name
            ));
        };
        Ok(Self {
            operations: vec![self.operations[index].clone()],
            ..self.clone()
        })
    }

    /// Returns the scenario without the pauses of its operations.
    #[must_use]
    pub fn without_pauses(mut self) -> Self {
        for step in self
            .operations
            .iter_mut()
            .flat_map(|operation| &mut operation.steps)
        {
            step.pause = None;
        }
        self
    }

    /// Returns how often the operation with this index arrives per second.
    pub fn arrivals_per_s(&self, operation: usize, requests_per_s: f64) -> f64 {
        let weights: f64 = self.weights().into_iter().map(f64::from).sum();
        requests_per_s / self.mean_steps() * f64::from(self.operations[operation].weight) / weights
    }

    /// Returns the names of the operations.
    pub fn operation_names(&self) -> Vec<String> {
        self.operations
            .iter()
            .map(|operation| operation.name.clone())
            .collect()
    }

    /// Returns the mean number of requests per operation, weighted by the mix.
    pub fn mean_steps(&self) -> f64 {
        self.mean(|operation| operation.steps.len() as f64)
    }

    /// Returns the number of users that pause at a time, by Little's law, with a reserve for random arrivals.
    pub fn pausing_users(&self, requests_per_s: f64) -> usize {
        let seconds = self.mean(|operation| operation.pauses_max().as_secs_f64());
        (1.1 * seconds * requests_per_s / self.mean_steps()) as usize
    }

    fn mean(&self, of: fn(&Operation) -> f64) -> f64 {
        let weight: f64 = self
            .operations
            .iter()
            .map(|operation| f64::from(operation.weight))
            .sum();
        let sum: f64 = self.operations.iter().map(|o| f64::from(o.weight) * of(o)).sum();
        sum / weight
    }

    /// Returns the steps of all operations.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.operations.iter().flat_map(|operation| &operation.steps)
    }

    /// Returns the weights of the operations, by index.
    pub fn weights(&self) -> Vec<u32> {
        self.operations.iter().map(|operation| operation.weight).collect()
    }
}

/// All problems of a scenario file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problems {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&Vec::from_iter(self.0.iter().map(Problem::to_string)).join("\n"))
    }
}

impl std::error::Error for Problems {}

/// Suggests the most similar name in `known`, or else lists all of them.
fn suggestion_text(name: &str, known: &[&str]) -> String {
    match suggest(name, known.iter().copied()) {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => {
            let known: Vec<String> = known.iter().map(|known| format!("`{known}`")).collect();
            format!("known are {}", known.join(", "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shop_scenario_has_documented_weights() {
        let shop = Scenario::parse(include_str!("../../scenarios/shop.toml")).unwrap();
        let mix: Vec<(&str, u32)> = shop
            .operations
            .iter()
            .map(|o| (o.name.as_str(), o.weight))
            .collect();
        assert_eq!(
            mix,
            [
                ("index", 1),
                ("set currency", 2),
                ("browse product", 10),
                ("add to cart", 2),
                ("view cart", 3),
                ("check out", 1)
            ]
        );
        assert!((shop.mean_steps() - 22.0 / 19.0).abs() < 1e-9);
    }

    #[test]
    fn accepts_listed_statuses_or_below_400() {
        let any = Expect::default();
        assert!(any.allows(303) && !any.allows(404));
        let listed = Expect {
            statuses: vec![404],
            ..Expect::default()
        };
        assert!(listed.allows(404) && !listed.allows(200));
    }
}
