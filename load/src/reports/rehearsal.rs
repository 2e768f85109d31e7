//! `Rehearsal`: compares the requests of `cleave record --split` whose calls made round trips with those whose calls did
//! not. Pure.
//!
//! A round is a run of consecutive requests of one operation that has some of both halves. From there on, the statistics
//! and the words are those of a comparison of placements.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use cleave_common::statistics::{Difference, LOOKS_MAX, OBSERVATIONS_MIN, Test, Verdict, median};
use cleave_report::document::{Bar, BarGroup, Document, Section, Table};
use cleave_report::format::{self, plural};
use serde::{Deserialize, Serialize};

use super::report::{ComparedMetric, ComparedOperation, Comparison, answers};
use crate::statistics::rounds::PRECISION;

/// Number of requests in each half between two looks at an operation.
const REQUESTS_PER_LOOK: usize = 50;
const ROUNDS_MAX: usize = LOOKS_MAX * OBSERVATIONS_MIN;
/// Maximum number of timed requests. More would not change an answer.
const REQUESTS_MAX: u64 = 5_000_000;
const TOGETHER: &str = "together";
const SPLIT: &str = "split";
const FASTER: &str =
    "A rehearsal only adds work. A request can still get faster if its round trips put off background work.";

/// A request with calls across the boundary, as a tracer reports it.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct RehearsedRequest {
    pub operation: String,
    pub start_unix_ns: u64,
    pub duration_ns: u64,
    pub is_split: bool,
    pub is_cold: bool,
    pub has_failed: bool,
    #[serde(flatten)]
    pub counts: CallCounts,
    /// The HTTP library of its round trips.
    pub client: String,
}

/// The calls of some requests across the boundary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallCounts {
    pub calls: u64,
    /// The size of their JSON.
    pub bytes: u64,
    /// Number of calls with a value that is not serializable.
    pub partial_calls: u64,
    /// Number of synchronous calls, whose round trips stopped an event loop.
    pub blocking_calls: u64,
}

impl CallCounts {
    fn plus(self, other: Self) -> Self {
        Self {
            calls: self.calls + other.calls,
            bytes: self.bytes + other.bytes,
            partial_calls: self.partial_calls + other.partial_calls,
            blocking_calls: self.blocking_calls + other.blocking_calls,
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Timed {
    start_unix_ns: u64,
    duration_ns: u64,
    is_split: bool,
}

#[derive(Debug, Default)]
struct Operation {
    requests: Vec<Timed>,
    split_requests: usize,
    /// Of the split half.
    counts: CallCounts,
    looks: usize,
    has_enough: bool,
}

/// The requests so far.
#[derive(Debug, Default)]
pub struct Rehearsal {
    operations: BTreeMap<String, Operation>,
    clients: BTreeSet<String>,
    requests: RequestCounts,
}

/// The requests with calls across the boundary.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct RequestCounts {
    pub timed: u64,
    /// First requests, which fill caches.
    pub cold: u64,
    pub failed: u64,
}

/// What was rehearsed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct RehearsalPlan {
    /// The modules of the new service.
    pub split: Vec<String>,
    /// The modules that both sides have a copy of.
    pub shared: Vec<String>,
    /// The delay of the network in each direction.
    pub delay_ns: u64,
}

/// The result.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RehearsalReport {
    /// Version of this format. New fields do not change it.
    pub schema: u32,
    pub headline: String,
    #[serde(flatten)]
    pub plan: RehearsalPlan,
    pub servers: Vec<String>,
    pub clients: Vec<String>,
    pub requests: RequestCounts,
    /// The one that changes most comes first.
    pub operations: Vec<RehearsedOperation>,
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct RehearsedOperation {
    #[serde(flatten)]
    pub compared: ComparedOperation,
    pub together_requests: usize,
    pub split_requests: usize,
    /// Of all requests of the split half.
    #[serde(flatten)]
    pub counts: CallCounts,
}

impl Operation {
    fn smaller_half(&self) -> usize {
        self.split_requests.min(self.requests.len() - self.split_requests)
    }

    /// Returns the medians of (together, split) in each round with at least so many requests of each half.
    fn rounds(&self, requests_min: usize) -> Vec<(f64, f64)> {
        let mut requests = self.requests.clone();
        requests.sort_by_key(|request| request.start_unix_ns);

        let mut rounds = Vec::new();
        let (mut together, mut split) = (Vec::new(), Vec::new());
        for request in requests {
            if request.is_split { &mut split } else { &mut together }.push(request.duration_ns);
            if together.len().min(split.len()) >= requests_min {
                rounds.push((median(&mut together) as f64, median(&mut split) as f64));
                together.clear();
                split.clear();
            }
        }
        rounds
    }

    fn compare(&self, questions: usize) -> ComparedMetric {
        let rounds = self.rounds((self.smaller_half() / ROUNDS_MAX).max(1));
        let test = Test {
            looks: LOOKS_MAX,
            ..Test::new(questions)
        };
        sides().metric_of("p50", Difference::of_rounds(&rounds, test), rounds.len())
    }
}

fn sides() -> Comparison {
    Comparison {
        base: TOGETHER.to_owned(),
        other: SPLIT.to_owned(),
        ..Comparison::default()
    }
}

impl Rehearsal {
    pub fn add(&mut self, request: RehearsedRequest) {
        self.requests.failed += u64::from(request.has_failed);
        self.requests.cold += u64::from(request.is_cold && !request.has_failed);
        if request.has_failed || request.is_cold || self.requests.timed >= REQUESTS_MAX {
            return;
        }

        self.requests.timed += 1;
        let RehearsedRequest {
            start_unix_ns,
            duration_ns,
            is_split,
            ..
        } = request;
        let operation = self.operations.entry(request.operation).or_default();
        operation.requests.push(Timed {
            start_unix_ns,
            duration_ns,
            is_split,
        });
        if is_split {
            operation.split_requests += 1;
            operation.counts = operation.counts.plus(request.counts);
            self.clients
                .extend(Some(request.client).filter(|client| !client.is_empty()));
        }
    }

    /// Returns a sentence for each operation that has got enough requests since the last call.
    pub fn progress(&mut self) -> Vec<String> {
        let all = self.operations.len();
        let mut finished = self
            .operations
            .values()
            .filter(|operation| operation.has_enough)
            .count();
        let mut sentences = Vec::new();
        for (name, operation) in &mut self.operations {
            let looks = operation.smaller_half() / REQUESTS_PER_LOOK;
            if operation.has_enough || looks == std::mem::replace(&mut operation.looks, looks) {
                continue;
            }

            let metric = operation.compare(all);
            operation.has_enough =
                metric.is_precise(PRECISION) || (looks >= LOOKS_MAX && metric.interval.is_some());
            if operation.has_enough {
                finished += 1;
                let rest = if finished == all {
                    "you can stop".to_owned()
                } else {
                    format!("{finished} of {all} operations have")
                };
                sentences.push(format!(
                    "{name} has enough requests ({}); {rest}",
                    answers::change(&metric)
                ));
            }
        }
        sentences
    }

    /// Returns `None` if no request had a call across the boundary.
    pub fn report(
        &self,
        plan: RehearsalPlan,
        servers: Vec<String>,
        mut warnings: Vec<String>,
        without_crossing: u64,
    ) -> Option<RehearsalReport> {
        let with_both = Vec::from_iter(
            self.operations
                .iter()
                .filter(|(_, operation)| operation.smaller_half() > 0),
        );
        let mut operations = Vec::from_iter(with_both.iter().map(|(name, operation)| RehearsedOperation {
            compared: ComparedOperation {
                name: (*name).clone(),
                metric: operation.compare(with_both.len()),
                ..ComparedOperation::default()
            },
            together_requests: operation.requests.len() - operation.split_requests,
            split_requests: operation.split_requests,
            counts: operation.counts,
        }));

        let comparison = Comparison {
            operations: operations
                .iter()
                .map(|operation| operation.compared.clone())
                .collect(),
            ..sides()
        };
        let ranked = comparison.ranked(|_| true);
        let ranks: BTreeMap<&String, usize> =
            ranked.iter().map(|operation| &operation.name).zip(0..).collect();
        operations.sort_by_key(|operation| *ranks.get(&operation.compared.name).unwrap_or(&usize::MAX));

        if ranked
            .iter()
            .any(|operation| operation.metric.verdict == Verdict::Shorter)
        {
            warnings.push(FASTER.to_owned());
        }

        if without_crossing > 0 && ranked.iter().all(|operation| operation.metric.interval.is_none()) {
            warnings.push(format!(
                "{} made no call across the boundary, and would take no longer. If a cache hides the call, \
                 empty it between requests.",
                plural(without_crossing, "request", "requests")
            ));
        }

        let answer = match ranked.first() {
            Some(first) => answers::clause(&format!("\"{}\"", first.name), &first.metric),
            None => format!(
                "there are too few requests with a remote call: a result needs {} of one operation",
                2 * REQUESTS_PER_LOOK
            ),
        };
        (self.requests != RequestCounts::default()).then(|| RehearsalReport {
            schema: 1,
            headline: format!("With {} as a service, {answer}.", format::list(&plan.split)),
            plan,
            servers,
            clients: self.clients.iter().cloned().collect(),
            requests: self.requests,
            operations,
            warnings,
        })
    }
}

impl RehearsalReport {
    pub fn to_document(&self) -> Document {
        let mut table = Table::new(&[
            (
                "operation",
                "A route or job whose calls cross the boundary of the split.",
            ),
            ("#together", "The number of requests that ran unchanged."),
            (
                "#split",
                "The number of requests whose calls were also encoded and sent.",
            ),
            (
                "#calls per request",
                "The average number of remote calls in a split request.",
            ),
            (
                "#per call",
                "The average size of the data that one call transfers.",
            ),
            (
                "#change of p50",
                "How the split changes the median latency, with the 95 % confidence interval.",
            ),
        ]);
        for operation in &self.operations {
            table.row([
                operation.compared.name.clone(),
                format::count(operation.together_requests as u64),
                format::count(operation.split_requests as u64),
                format::ratio(operation.counts.calls as f64 / operation.split_requests as f64),
                format::size(operation.counts.bytes / operation.counts.calls.max(1)),
                answers::change(&operation.compared.metric),
            ]);
        }

        let mut method = vec![
            "Each call ran in the program. In the split half, its arguments and its result were also encoded, sent and \
             decoded once. A real service adds its own middleware and validation.".to_owned(),
            "Times are those within the program, of the requests that have such a call.".to_owned(),
        ];
        method.extend(
            (!self.plan.shared.is_empty())
                .then(|| format!("Both sides have a copy of {}.", format::list(&self.plan.shared))),
        );

        let RequestCounts { timed, cold, failed } = self.requests;
        Document {
            title: self.headline.clone(),
            warnings: self.warnings.clone(),
            bars: self
                .operations
                .iter()
                .map(|operation| bars(&operation.compared))
                .collect(),
            summary: self.sentences(),
            details: format!(
                "{} timed, {cold} cold, {failed} failed",
                plural(timed, "request", "requests")
            ),
            sections: vec![
                Section::with_table("Requests", table).into_detail(),
                Section::with_paragraphs("Method", method).into_detail(),
            ],
            ..Document::default()
        }
    }

    fn sentences(&self) -> Vec<String> {
        let Some(first) = self.operations.first() else {
            return Vec::new();
        };
        let all = self
            .operations
            .iter()
            .map(|operation| operation.counts)
            .fold(CallCounts::default(), CallCounts::plus);
        let network = match self.plan.delay_ns {
            0 => "on loopback".to_owned(),
            ns => format!("{} each way", format::duration(ns)),
        };

        let mut sentences = vec![format!(
            "It makes {} remote calls, rehearsed with JSON from {} to {}, {network}.",
            format::ratio(first.counts.calls as f64 / first.split_requests as f64),
            format::list(&self.clients),
            format::list(&self.servers),
        )];
        for (calls, text) in [
            (
                all.partial_calls,
                "had a value that is not serializable, so only its loaded fields travelled",
            ),
            (
                all.blocking_calls,
                "were synchronous, so they also held up concurrent requests",
            ),
        ] {
            sentences.extend((calls > 0).then(|| {
                format!(
                    "{} of {} calls {text}.",
                    format::count(calls),
                    format::count(all.calls)
                )
            }));
        }
        sentences
    }
}

fn bars(ComparedOperation { name, metric, .. }: &ComparedOperation) -> BarGroup {
    let together = Bar::new(TOGETHER, metric.base);
    let split = Bar {
        change: answers::change(metric),
        interval_ns: metric
            .interval
            .map(|(low, high)| (metric.base + low, metric.base + high)),
        ..Bar::new(SPLIT, metric.other)
    };
    BarGroup {
        label: name.clone(),
        bars: vec![together, split],
    }
}
