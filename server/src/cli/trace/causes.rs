//! Why the calls of a trace have failed or were slow, as text: their stacks, and their costliest functions. Pure.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cleave_common::text::escape;
use cleave_protocol::api::traces::SpanRow;
use cleave_protocol::format::plural;
use cleave_protocol::profile::Profile;
use cleave_protocol::span::{Span, Value};
use cleave_protocol::stack_text::is_stack_attribute;

use crate::cli::output::{Table, log_text};

/// Maximum number of stack traces.
const STACK_TRACES_MAX: usize = 5;
/// Maximum number of profiles.
const PROFILES_MAX: usize = 3;

/// Renders the stack traces of exceptions. One that passed through several spans is shown once, for the innermost.
pub(in crate::cli) fn stack_traces(rows: &[SpanRow]) -> String {
    let mut known = BTreeSet::new();
    let mut text = String::new();
    for span in rows.iter().rev().map(|row| &row.span) {
        for (name, value) in &span.attributes {
            if let Value::Text(stack) = value
                && is_stack_attribute(name)
                && known.insert(stack)
                && known.len() <= STACK_TRACES_MAX
            {
                text += &format!("\nStack trace of {}\n", subject(span));
                text.extend(
                    stack
                        .lines()
                        .map(|line| format!("  {}\n", log_text(&line.replace('\t', "    ")))),
                );
            }
        }
    }
    if known.len() > STACK_TRACES_MAX {
        let more = plural(
            (known.len() - STACK_TRACES_MAX) as u64,
            "more stack trace is",
            "more stack traces are",
        );
        text += &format!("{more} in the web UI, and shown with --json.\n");
    }
    text
}

/// Renders the profiles with the most time.
pub(super) fn profiles(rows: &[SpanRow]) -> String {
    let mut all = Vec::from_iter(
        rows.iter()
            .filter_map(|row| Some((&row.span, Profile::of(&row.span)?))),
    );
    all.sort_by_key(|(_, profile)| Reverse((profile.time_us, profile.samples)));

    let mut text = String::new();
    for (span, profile) in all.iter().take(PROFILES_MAX) {
        let table = Table::new(&profile.functions)
            .right("TIME", |function| profile.own_time(function))
            .right("OWN", |function| profile.own_share(function))
            .right("WITH CALLEES", |function| profile.total_share(function))
            .left("FUNCTION", |function| &function.name);
        let basis = profile.basis();
        text += &format!(
            "\nCostliest functions of {}, from {basis}\n{}",
            subject(span),
            table.render()
        );
        text.extend(profile.note.iter().map(|note| format!("{}\n", log_text(note))));
    }
    if all.len() > PROFILES_MAX {
        let more = plural(
            (all.len() - PROFILES_MAX) as u64,
            "shorter call has",
            "shorter calls have",
        );
        text += &format!("{more} a profile too, in the web UI and with --json.\n");
    }
    text
}

/// Names the code that a span is about. In an unsampled trace, only the caller records a failed call.
fn subject(span: &Span) -> String {
    let callee = span.peer.as_ref().filter(|_| span.is_unsampled());
    format!("{} {}", callee.unwrap_or(&span.handler), escape(&span.name))
}
