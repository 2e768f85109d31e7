//! Finds the last traceback of Python, with its causes, the members of its group, and all lines of its message.

use cleave_protocol::stack_text::is_frame;

use super::{GuestException, begins_exception, is_note};

const HEADING: &str = "Traceback (most recent call last)";
const GROUP_HEADING: &str = "  + Exception Group Traceback (most recent call last)";
/// The sentences between the exceptions of a chain.
const LINKS: [&str; 2] = [
    "The above exception was the direct cause of the following exception:",
    "During handling of the above exception, another exception occurred:",
];
const LOG_LEVELS: [&str; 5] = ["DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL"];

pub(super) fn is_heading(line: &str) -> bool {
    line.starts_with(HEADING) || line.starts_with(GROUP_HEADING)
}

pub(super) fn find(lines: &[&str]) -> Option<GuestException> {
    let last = lines.iter().rposition(|line| is_heading(line))?;
    let own = traceback(&lines[last..]);
    let message = if own[0].starts_with(GROUP_HEADING) {
        group_message(own)?
    } else {
        (*own[1..].iter().find(|line| !is_frame(line))?).to_owned()
    };

    let mut first = last;
    while let Some(cause) = cause_before(&lines[..first]) {
        first = cause;
    }
    Some(GuestException::new(&message, &lines[first..last + own.len()]))
}

/// Returns the traceback of one exception, whose heading is the first line.
fn traceback<'l, 't>(lines: &'l [&'t str]) -> &'l [&'t str] {
    let rest = &lines[1..];
    let length = if lines[0].starts_with(GROUP_HEADING) {
        let has_margin =
            |line: &str| line.starts_with("  ") && line.trim_start().starts_with(['|', '+', '…']);
        rest.iter().take_while(|line| has_margin(line)).count()
    } else {
        let with_exception = rest
            .len()
            .min(rest.iter().take_while(|line| is_frame(line)).count() + 1);
        let message = rest[with_exception..]
            .iter()
            .take_while(|line| continues_message(line));
        with_exception + message.count()
    };
    &lines[..=length]
}

/// Nothing marks the end of a message. So it goes on until a line is known to be something else.
fn continues_message(line: &str) -> bool {
    !(begins_exception(line) || is_note(line) || LINKS.contains(&line) || is_log_record(line))
}

/// Returns true for a line that begins with a level or a date.
fn is_log_record(line: &str) -> bool {
    let mut words = line.trim_start_matches('[').split([' ', ':', ']', '-']);
    let first = words.next().unwrap_or_default();
    let is_number =
        |word: &str, digits| word.len() == digits && word.bytes().all(|byte| byte.is_ascii_digit());
    LOG_LEVELS.contains(&first)
        || is_number(first, 4) && words.next().is_some_and(|month| is_number(month, 2))
}

/// Returns where the cause begins, if these lines end with the sentence that links it to the next exception.
fn cause_before(lines: &[&str]) -> Option<usize> {
    let last_text = |lines: &[&str]| lines.iter().rposition(|line| !line.is_empty());
    let link = last_text(lines).filter(|at| LINKS.contains(&lines[*at]))?;
    let end = last_text(&lines[..link])?;

    // An exception that was never raised has no heading and no frames.
    let heading = lines[..link].iter().rposition(|line| is_heading(line));
    let reaches_link = |start: &usize| start + traceback(&lines[*start..link]).len() > end;
    Some(heading.filter(reaches_link).unwrap_or(end))
}

/// Returns the group and the exceptions in it. A member that has causes is the last exception of its box.
fn group_message(lines: &[&str]) -> Option<String> {
    let mut exceptions = Vec::new();
    for member in lines.split(|line| line.trim_start().starts_with('+')) {
        let texts = member
            .iter()
            .filter_map(|line| line.trim_start().strip_prefix("| "));
        let texts = Vec::from_iter(texts);
        let own = texts
            .rsplit(|text| LINKS.contains(text))
            .next()
            .unwrap_or_default();
        exceptions.extend(
            own.iter()
                .copied()
                .find(|text| !is_frame(text) && !text.contains(HEADING)),
        );
    }

    match exceptions.split_first()? {
        (group, []) => Some((*group).to_owned()),
        (group, members) => Some(format!("{group}: {}", members.join("; "))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAMES: &str =
        "Traceback (most recent call last):\n  File \"app.py\", line 7, in quote\n    rate()";
    const GROUP: &str = r#"  + Exception Group Traceback (most recent call last):
  |   File "app.py", line 23, in look_up_all
  | ExceptionGroup: two failed (2 sub-exceptions)
  +-+---------------- 1 ----------------
    | OSError: gone
    |
    | The above exception was the direct cause of the following exception:
    |
    | Traceback (most recent call last):
    |   File "app.py", line 9, in rate
    | KeyError: 'CHF'
    +---------------- 2 ----------------
    | ValueError: no weight
    | of the parcel
    +------------------------------------"#;

    #[test]
    fn stack_is_what_python_has_printed() {
        let [cause, context] = LINKS;
        let group = "ExceptionGroup: two failed (2 sub-exceptions): KeyError: 'CHF'; ValueError: no weight";
        let cases = [
            (
                format!("{FRAMES}\nValueError: 2 errors\nname\n  missing\n\nage"),
                "ValueError: 2 errors",
            ),
            (
                format!(
                    "{FRAMES}\nOSError: a\nb\n\n{context}\n\n{FRAMES}\nKeyError: 1\n\n{cause}\n\n{FRAMES}\nNoRate"
                ),
                "NoRate",
            ),
            (
                format!("OSError: never raised\n\n{cause}\n\n{FRAMES}\nNoRate"),
                "NoRate",
            ),
            (GROUP.to_owned(), group),
            (format!("{GROUP}\n\n{cause}\n\n{FRAMES}\nNoRate"), "NoRate"),
            (format!("{FRAMES}\nOSError\n\n{context}\n\n{GROUP}"), group),
        ];
        let before = format!("{FRAMES}\nKeyError: 'old'\n[2027-01-09 14:00:00] ERROR in app: Exception on /");
        for (printed, message) in cases {
            for after in [
                "",
                "\nthread 'a' (1) panicked at lib.rs:1:2:\nfailed",
                "INFO:app:done",
            ] {
                let output = format!("{before}\n{printed}\n{after}");
                let found = GuestException::find(&output.as_str().into()).unwrap();
                assert_eq!((found.message.as_str(), &found.stack), (message, &printed));
            }
        }
    }
}
