//! `ComparableAnswer`: a response in a form that can be compared, and the comparison of one request's answers in two
//! placements.
//!
//! Answers contain ids, times and other parts that differ between any two replays. A part counts as different only if
//! it is equal in all replays of the first placement, and if all replays of the other one change it alike. Measured
//! `durations` never count.

mod durations;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cleave_load_generator::client::{self, Failure, Response};
use cleave_load_model::schedule::splitmix64;
use http::header::HeaderMap;

use crate::finding_kind::FindingKind;
use crate::tokens::{self, Hunk};

/// Number of bytes of a body that are compared.
pub const BODY_BYTES_MAX: usize = 64 << 10;
/// Number of characters of an excerpt in a report.
const EXCERPT_CHARS_MAX: usize = 80;
/// Number of equal tokens that an excerpt shows on each side of a difference.
const CONTEXT_TOKENS: usize = 6;

/// Headers that belong to the connection or describe the moment, not the answer.
const IGNORED_HEADERS: [&str; 9] = [
    "age",
    "connection",
    "content-length",
    "date",
    "keep-alive",
    "server-timing",
    "transfer-encoding",
    "x-trace-id",
    cleave_protocol::http_call::TRACE_RECORDED,
];

/// A complete response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ComparableAnswer {
    pub status: u16,
    /// Headers, one per line and sorted.
    headers: Arc<str>,
    /// The first [`BODY_BYTES_MAX`] bytes of the body, or a description of a binary one.
    body: Arc<str>,
    /// True if the body is longer.
    pub is_cut: bool,
    /// Time from the request to the end of the response.
    elapsed: Duration,
}

/// Result of a request.
pub type AnswerResult = Result<ComparableAnswer, Failure>;

/// A difference between the answers of two placements.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnswerChange {
    pub kind: FindingKind,
    /// Excerpt of the first placement's answer.
    pub expected: String,
    /// Excerpt of the other placement's answer.
    pub found: String,
    /// Words that were removed or added.
    pub words: BTreeSet<String>,
}

/// Comparison of the answers to one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The difference between the placements, if there is one.
    pub change: Option<AnswerChange>,
    /// Words that differ between replays in the first placement.
    pub noise: BTreeSet<String>,
}

impl ComparableAnswer {
    /// Creates an answer from a response and its body.
    pub fn new(response: &Response, body: &[u8], elapsed: Duration) -> Self {
        let (part, is_cut) = match body.get(..BODY_BYTES_MAX) {
            Some(part) if body.len() > BODY_BYTES_MAX => (part, true),
            _ => (body, false),
        };
        let body = match std::str::from_utf8(part) {
            Ok(text) => text.into(),
            // A character at the cut may be incomplete.
            Err(error) if is_cut && error.error_len().is_none() => String::from_utf8_lossy(part).into(),
            Err(_) => describe_binary(body).into(),
        };
        Self {
            status: response.code(),
            headers: header_lines(&response.headers).into(),
            body,
            is_cut,
            elapsed,
        }
    }

    /// Returns a successful answer with this body, which has taken no time.
    #[cfg(any(test, feature = "test-util"))]
    pub fn of_text(body: &str) -> Self {
        Self {
            status: 200,
            headers: "".into(),
            body: body.into(),
            is_cut: false,
            elapsed: Duration::ZERO,
        }
    }

    /// Changes the text of the headers and of the body.
    pub fn map_text(self, change: impl Fn(&str) -> String) -> Self {
        Self {
            headers: change(&self.headers).into(),
            body: change(&self.body).into(),
            ..self
        }
    }

    /// Returns the status and the start of the body.
    fn summary(&self) -> String {
        let status = client::describe_status(self.status);
        let line = self.body.lines().find(|line| !line.trim().is_empty());
        match line {
            Some(line) => excerpt(&format!("{status}: {}", line.trim())),
            None => status,
        }
    }
}

fn header_lines(headers: &HeaderMap) -> String {
    let mut lines: Vec<String> = headers
        .iter()
        .filter(|(name, _)| !IGNORED_HEADERS.contains(&name.as_str()))
        .map(|(name, value)| format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes())))
        .collect();
    lines.sort();
    lines.concat()
}

fn describe_binary(body: &[u8]) -> String {
    let mut hash = splitmix64(0, body.len() as u64);
    for byte in body {
        hash = splitmix64(hash, u64::from(*byte));
    }
    format!("binary-{hash:016x} of {} bytes", body.len())
}

/// Compares the answers to one request. `expected` are those of the first placement, `found` those of the other one.
pub fn compare(expected: &[&AnswerResult], found: &[&AnswerResult]) -> Comparison {
    let (expected_status, found_status) = match (stable_status(expected), stable_status(found)) {
        (Some(expected), Some(found)) => (expected, found),
        (None, _) => {
            return Comparison {
                change: None,
                noise: expected
                    .iter()
                    .map(|outcome| describe_status(status(outcome)))
                    .collect(),
            };
        }
        (_, None) => return Comparison::default(),
    };
    if expected_status != found_status {
        let change = AnswerChange {
            kind: if is_failure(expected[0]) || is_failure(found[0]) {
                FindingKind::Error
            } else {
                FindingKind::Answer
            },
            expected: describe(expected[0]),
            found: describe(found[0]),
            words: [expected_status, found_status].map(describe_status).into(),
        };
        return Comparison {
            change: Some(change),
            noise: BTreeSet::new(),
        };
    }
    let answers = |outcomes: &[&AnswerResult]| -> Vec<ComparableAnswer> {
        let answers = outcomes.iter().filter_map(|outcome| outcome.as_ref().ok());
        answers.cloned().collect()
    };
    let expected = answers(expected);
    let found = answers(found);
    let mut body = compare_texts(&expected, &found, |answer| &answer.body);
    let headers = compare_texts(&expected, &found, |answer| &answer.headers);
    body.noise.extend(headers.noise);
    body.change = body.change.or(headers.change);
    body
}

/// Status of a request, `None` without a response.
type Status = Option<u16>;

fn status(outcome: &AnswerResult) -> Status {
    outcome.as_ref().ok().map(|answer| answer.status)
}

/// Returns the status if it is the same in all replays.
fn stable_status(outcomes: &[&AnswerResult]) -> Option<Status> {
    let first = status(outcomes.first()?);
    outcomes
        .iter()
        .all(|outcome| status(outcome) == first)
        .then_some(first)
}

fn describe_status(status: Status) -> String {
    status.map_or_else(|| "no response".to_owned(), client::describe_status)
}

/// Returns true if there is no response, or one that reports a failure of the server.
pub fn is_failure(outcome: &AnswerResult) -> bool {
    status(outcome).is_none_or(|status| status >= 500)
}

/// Returns the status and the start of the body, or the reason why there is no response.
pub fn describe(outcome: &AnswerResult) -> String {
    match outcome {
        Ok(answer) => answer.summary(),
        Err(failure) => failure.to_string(),
    }
}

fn compare_texts<'a>(
    expected: &'a [ComparableAnswer],
    found: &'a [ComparableAnswer],
    text: impl Fn(&ComparableAnswer) -> &Arc<str>,
) -> Comparison {
    let Some(first) = expected.first().map(&text) else {
        return Comparison::default();
    };
    if expected.iter().chain(found).all(|answer| text(answer) == first) {
        return Comparison::default();
    }

    // With one limit for all answers, equal values stay equal.
    let longest = expected.iter().chain(found).map(|answer| answer.elapsed).max();
    let split = |answer: &'a ComparableAnswer| Text::new(text(answer), longest.unwrap_or_default());
    let reference = split(&expected[0]);
    let mut noise = Noise::new(reference.tokens.len());
    for answer in &expected[1..] {
        noise.learn(&reference.masked, &split(answer).masked);
    }
    let found: Vec<Text<'_>> = found.iter().map(split).collect();
    Comparison {
        change: shared_change(&reference, &found, &noise),
        noise: noise.words,
    }
}

/// The headers or the body of an answer.
struct Text<'t> {
    tokens: Vec<&'t str>,
    /// The same tokens, in which all measured durations are equal.
    masked: Vec<&'t str>,
}

impl<'t> Text<'t> {
    fn new(text: &'t str, elapsed: Duration) -> Self {
        let tokens = tokens::split(text);
        Self {
            masked: durations::mask(&tokens, elapsed),
            tokens,
        }
    }
}

/// Returns the difference that all found texts have in common.
fn shared_change(reference: &Text<'_>, found: &[Text<'_>], noise: &Noise) -> Option<AnswerChange> {
    let hunks: Vec<Vec<Hunk>> = found
        .iter()
        .map(|found| {
            let mut hunks = tokens::diff(&reference.masked, &found.masked);
            hunks.retain(|hunk| !noise.explains(hunk));
            hunks
        })
        .collect();
    let (first, others) = found.split_first()?;
    let (reference, first) = (&reference.tokens[..], &first.tokens[..]);
    let (first_hunks, other_hunks) = hunks.split_first()?;
    let is_shared = |hunk: &&Hunk| {
        others.iter().zip(other_hunks).all(|(found, hunks)| {
            at_place_of(hunk, hunks)
                .iter()
                .any(|other| is_same_change((hunk, first), (other, &found.tokens)))
        })
    };
    let shared: Vec<Hunk> = first_hunks.iter().filter(is_shared).cloned().collect();
    if shared.is_empty() {
        return None;
    }
    let removed = Vec::from_iter(shared.iter().flat_map(|hunk| words(&reference[hunk.old.clone()])));
    let added = Vec::from_iter(shared.iter().flat_map(|hunk| words(&first[hunk.new.clone()])));
    Some(AnswerChange {
        words: removed.iter().chain(&added).map(ToString::to_string).collect(),
        kind: classify(removed, added, first, &shared),
        expected: excerpt_of(reference, &shared, |hunk| &hunk.old),
        found: excerpt_of(first, &shared, |hunk| &hunk.new),
    })
}

/// Parts of a text that differ between replays in the same placement.
struct Noise {
    tokens: Vec<bool>,
    /// True for each position at which a replay has additional tokens.
    gaps: Vec<bool>,
    /// Words that were different.
    words: BTreeSet<String>,
}

impl Noise {
    fn new(tokens: usize) -> Self {
        Self {
            tokens: vec![false; tokens],
            gaps: vec![false; tokens + 1],
            words: BTreeSet::new(),
        }
    }

    fn learn(&mut self, reference: &[&str], other: &[&str]) {
        for hunk in tokens::diff(reference, other) {
            let different = words(&reference[hunk.old.clone()])
                .into_iter()
                .chain(words(&other[hunk.new.clone()]));
            self.words.extend(different.map(str::to_owned));
            self.tokens[hunk.old.clone()].fill(true);
            self.gaps[hunk.old.start] = true;
            self.gaps[hunk.old.end] = true;
        }
    }

    /// Returns true if a difference lies within these parts.
    fn explains(&self, hunk: &Hunk) -> bool {
        if hunk.old.is_empty() {
            self.gaps[hunk.old.start]
        } else {
            self.tokens[hunk.old.clone()].iter().all(|is_noise| *is_noise)
        }
    }
}

/// Returns those of the sorted hunks that overlap or touch a hunk.
fn at_place_of<'h>(hunk: &Hunk, hunks: &'h [Hunk]) -> &'h [Hunk] {
    let start = hunks.partition_point(|other| other.old.end < hunk.old.start);
    let end = hunks.partition_point(|other| other.old.start <= hunk.old.end);
    &hunks[start..end]
}

/// Returns true if two replays change a place alike: both only remove words, or both add a common one. Values
/// that belong to one process differ between replays, and so have no word in common.
fn is_same_change((a, a_text): (&Hunk, &[&str]), (b, b_text): (&Hunk, &[&str])) -> bool {
    let a_words = words(&a_text[a.new.clone()]);
    let b_words = words(&b_text[b.new.clone()]);
    if a_words.is_empty() {
        b_words.is_empty()
    } else {
        a_words.iter().any(|word| b_words.contains(word))
    }
}

fn words<'t>(tokens: &[&'t str]) -> Vec<&'t str> {
    tokens
        .iter()
        .copied()
        .filter(|token| tokens::is_word(token))
        .collect()
}

/// Returns the kind of a change: the same words in another order, words that are repeated, or anything else.
fn classify(mut removed: Vec<&str>, mut added: Vec<&str>, new: &[&str], hunks: &[Hunk]) -> FindingKind {
    if removed.is_empty() && !added.is_empty() && hunks.iter().all(|hunk| is_repeated(new, hunk)) {
        return FindingKind::Duplicate;
    }
    removed.sort_unstable();
    added.sort_unstable();
    if !removed.is_empty() && removed == added {
        FindingKind::Order
    } else {
        FindingKind::Answer
    }
}

/// Returns true if the added words also stand directly before or after them.
fn is_repeated(text: &[&str], hunk: &Hunk) -> bool {
    let added = words(&text[hunk.new.clone()]);
    let before = words(&text[..hunk.new.start]);
    let after = words(&text[hunk.new.end..]);
    before.ends_with(&added) || after.starts_with(&added)
}

/// Returns the part of a text from the first to the last hunk, with a few tokens of the same line around it.
fn excerpt_of(text: &[&str], hunks: &[Hunk], part: fn(&Hunk) -> &Range<usize>) -> String {
    let (Some(first), Some(last)) = (hunks.first(), hunks.last()) else {
        return String::new();
    };
    let start = part(first).start;
    let end = part(last).end;
    let is_same_line = |token: &&&str| !token.contains('\n');
    let before = text[..start]
        .iter()
        .rev()
        .take(CONTEXT_TOKENS)
        .take_while(is_same_line);
    let after = text[end..].iter().take(CONTEXT_TOKENS).take_while(is_same_line);
    excerpt(text[start - before.count()..end + after.count()].concat().trim())
}

/// Cuts a text for a report and replaces line breaks.
fn excerpt(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &line[..end]),
        None => line,
    }
}

#[cfg(test)]
mod tests;
