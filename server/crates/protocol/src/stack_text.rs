//! The one rule that shortens a stack or a traceback. Pure.
//!
//! Languages print the place of an exception first or last, so a stack keeps both ends and loses its middle. In a chain
//! of exceptions, each does. A line with the number of missing lines marks each gap.

use std::borrow::Cow;

use crate::error::truncate_middle;

/// Longest stack of an error or a span.
pub const STACK_BYTES_MAX: usize = 4_096;
/// Only so much of each end of a text is looked at.
const END_BYTES_MAX: usize = 128 << 10;
/// Longest line of a stack that is shortened, unless it has very few.
const LINE_BYTES_MAX: usize = 512;
/// So many neighbouring lines are equally important. A frame has several, and in Go the first is not indented.
const GROUP_LINES: usize = 4;

/// Returns true if the attribute with this name has a stack.
pub fn is_stack_attribute(name: &str) -> bool {
    name.ends_with(".stacktrace")
}

/// Returns true for a line about a frame, and false for one about an exception.
pub fn is_frame(line: &str) -> bool {
    // Python prints the members of a group behind a margin.
    let line = line.trim_start().strip_prefix("| ").unwrap_or(line);
    line.starts_with([' ', '\t']) || line.starts_with("at ")
}

/// Returns the line that stands for missing lines.
pub fn gap(lines: usize) -> String {
    format!(
        "  … {lines} {} left out …",
        if lines == 1 { "line" } else { "lines" }
    )
}

/// Returns the number of lines that a line stands for. So the count stays right if a stack is shortened twice.
pub fn lines_in(line: &str) -> usize {
    let count = line
        .strip_prefix("  … ")
        .filter(|_| line.ends_with(" left out …"));
    let count = count.and_then(|rest| rest.split(' ').next()?.parse::<u32>().ok());
    count.map_or(1, |count| count as usize)
}

/// Returns a stack of at most [`STACK_BYTES_MAX`].
pub fn shorten(stack: &str) -> Cow<'_, str> {
    if stack.len() <= STACK_BYTES_MAX {
        return stack.into();
    }

    let ends = ends_of(stack);
    let line_bytes_max = (STACK_BYTES_MAX / ends.lines().count())
        .saturating_sub(1)
        .max(LINE_BYTES_MAX);
    let cut = |line: &str| truncate_middle(line.to_owned(), line_bytes_max);
    let lines = Vec::from_iter(ends.lines().map(cut));
    let order = by_importance(&lines);

    // Searches for the most lines that fit. A mark can be longer than its lines, so each candidate is measured.
    let (mut fitting, mut too_many) = (0, lines.len() + 1);
    while fitting + 1 < too_many {
        let count = fitting.midpoint(too_many);
        if render(&lines, &order[..count]).len() <= STACK_BYTES_MAX {
            fitting = count;
        } else {
            too_many = count;
        }
    }
    render(&lines, &order[..fitting]).into()
}

/// Drops the middle of a huge text, which limits the work for the rest.
fn ends_of(stack: &str) -> Cow<'_, str> {
    if stack.len() <= 2 * END_BYTES_MAX {
        return stack.into();
    }

    let (head, rest) = stack.split_at(stack.floor_char_boundary(END_BYTES_MAX));
    let (middle, tail) = rest.split_at(rest.ceil_char_boundary(rest.len() - END_BYTES_MAX));
    match middle.matches('\n').count() {
        0 => format!("{head} … {tail}"),
        1 => format!("{head} …\n… {tail}"),
        breaks => format!("{head}\n{}\n{tail}", gap(breaks - 1)),
    }
    .into()
}

/// Returns the indices of the lines: first those of exceptions, then frames by their distance to one of those or to an end.
fn by_importance(lines: &[String]) -> Vec<usize> {
    let to_end = |at: usize| at.min(lines.len() - 1 - at);
    let mut distances = Vec::with_capacity(lines.len());
    for run in lines.chunk_by(|a, b| is_frame(a) == is_frame(b)) {
        // The lines in the middle of a long message are no more important than those in the middle of a stack.
        let first = usize::from(is_frame(&run[0]));
        distances.extend((0..run.len()).map(|at| first + at.min(run.len() - 1 - at)));
    }

    let mut order = Vec::from_iter(0..lines.len());
    order.sort_by_key(|at| (distances[*at].min(to_end(*at)) / GROUP_LINES, to_end(*at)));
    order
}

fn render(lines: &[String], kept: &[usize]) -> String {
    let mut kept = kept.to_vec();
    kept.sort_unstable();

    let gap_of = |missing: &[String]| {
        let count = missing.iter().map(|line| lines_in(line)).sum();
        (!missing.is_empty()).then(|| Cow::Owned(gap(count)))
    };
    let mut text: Vec<Cow<'_, str>> = Vec::new();
    let mut next = 0;
    for at in kept {
        text.extend(gap_of(&lines[next..at]));
        text.push(lines[at].as_str().into());
        next = at + 1;
    }
    text.extend(gap_of(&lines[next..]));
    text.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traceback(name: &str, depth: usize) -> String {
        let frame = |at| format!("  File \"app.py\", line 7, in {name}_{at}\n    größe()\n");
        let frames = String::from_iter((1..=depth).map(frame));
        format!("Traceback (most recent call last):\n{frames}KeyError: '{name}'")
    }

    #[test]
    fn each_exception_of_a_chain_keeps_both_ends() {
        let link = "\n\nThe above exception was the direct cause of the following exception:\n\n";
        let chain = ["rate", "price", "quote"]
            .map(|name| traceback(name, 300))
            .join(link);

        let short = shorten(&chain);
        for name in ["rate", "price", "quote"] {
            for part in [
                format!("in {name}_1\n"),
                format!("in {name}_300\n"),
                format!("KeyError: '{name}'"),
            ] {
                assert!(short.contains(&part), "no {part}: {short}");
            }
        }
        assert_eq!(short.matches("lines left out").count(), 3, "{short}");
    }

    #[test]
    fn marks_count_every_missing_line() {
        let unindented = String::from_iter((0..900).map(|at| format!("main.step{at}()\n\tmain.go:{at}\n")));
        for stack in [traceback("a", 100), traceback("a", 50_000), unindented] {
            let once = shorten(&stack).into_owned();
            let twice = shorten(&format!("{once}\n{once}")).into_owned();
            for (short, times) in [(once, 1), (twice, 2)] {
                assert!(
                    (STACK_BYTES_MAX * 3 / 4..=STACK_BYTES_MAX).contains(&short.len()),
                    "{short}"
                );
                assert_eq!(
                    short.lines().map(lines_in).sum::<usize>(),
                    times * stack.lines().count()
                );
                assert_eq!(short.lines().next(), stack.lines().next());
                assert_eq!(short.lines().last(), stack.lines().last());
            }
        }
    }

    #[test]
    fn long_line_loses_its_middle_and_a_short_stack_nothing() {
        for length in [STACK_BYTES_MAX, 1 << 20] {
            let line = format!("a{}z", "ö".repeat(length));
            let short = shorten(&line);
            assert!(short.len() <= STACK_BYTES_MAX && short.contains("ö … ö"));
            assert!(short.starts_with('a') && short.ends_with('z'));
        }
        assert_eq!(shorten(&traceback("a", 12)), traceback("a", 12));
    }
}
