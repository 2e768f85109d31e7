//! `GuestException`: the exception of a guest's language, found in the last lines on stderr. Pure.
//!
//! A guest prints why it gives up and then executes `unreachable` or exits, so the trap itself has no reason. The
//! runtimes of Python and QuickJS are written in Rust and panic after an exception. Therefore Rust comes after them.

mod javascript;
mod python;

use crate::ErrorOutput;

/// An exception that ended a guest.
#[derive(Debug, PartialEq, Eq)]
pub struct GuestException {
    /// The exception in one line, such as `ValueError: no such product`.
    pub message: String,
    /// Everything that was printed about it, with the stack.
    pub stack: String,
    /// True if that names the functions of the guest. The frames of WebAssembly then add nothing.
    pub has_frames: bool,
}

impl GuestException {
    /// Finds the exception in the lines that a guest printed on stderr. Without one, the last line is the reason.
    pub fn find(output: &ErrorOutput) -> Option<Self> {
        let lines = output.lines();
        python::find(&lines)
            .or_else(|| javascript::find(&lines))
            .map(Self::with_frames)
            .or_else(|| rust(&lines))
            .or_else(|| go(&lines))
            .or_else(|| c(&lines))
            .or_else(|| {
                let last = lines.iter().rfind(|line| !line.is_empty() && !is_note(line))?;
                Some(Self::new(last, &[]))
            })
    }

    fn new(message: &str, stack: &[&str]) -> Self {
        Self {
            message: message.trim().to_owned(),
            stack: stack.join("\n").trim_end().to_owned(),
            has_frames: false,
        }
    }

    fn with_frames(self) -> Self {
        Self {
            has_frames: self.stack.contains('\n'),
            ..self
        }
    }
}

/// Returns true for a line that language runtimes print after the reason.
fn is_note(line: &str) -> bool {
    line.starts_with("note: ")
        || line.starts_with("thread caused non-unwinding panic")
        || line.contains("mozalloc_abort")
}

/// Returns true for the first line of a traceback or a panic.
pub(crate) fn begins_exception(line: &str) -> bool {
    python::is_heading(line) || is_rust_panic(line) || line.starts_with("panic: ")
}

fn is_rust_panic(line: &str) -> bool {
    line.starts_with("thread ") && line.contains(" panicked at ")
}

/// The first panic is the reason. Its message follows the line with its location.
fn rust(lines: &[&str]) -> Option<GuestException> {
    let start = lines.iter().position(|line| is_rust_panic(line))?;
    let length = 1 + lines[start + 1..]
        .iter()
        .take_while(|line| !is_note(line) && !is_rust_panic(line))
        .count();
    let panic = &lines[start..start + length];
    let message = panic[1..].iter().map(|line| line.trim());
    let message = Vec::from_iter(message.filter(|line| !line.is_empty()));
    let message = if message.is_empty() { panic[0].to_owned() } else { message.join("; ") };
    Some(quickjs(&message).unwrap_or_else(|| GuestException::new(&message, panic)))
}

/// The runtime for QuickJS panics with the debug format of the exception.
fn quickjs(panic: &str) -> Option<GuestException> {
    let (_, fields) = panic.split_once("Exception { message: Some(\"")?;
    let (message, rest) = debug_string(fields)?;
    let stack = rest
        .split_once("stack: Some(\"")
        .and_then(|(_, stack)| debug_string(stack))
        .map(|(stack, _)| stack)
        .unwrap_or_default();
    Some(GuestException::new(&message, &[&message, stack.trim_end()]).with_frames())
}

/// Reads a string in Rust's debug format up to its closing quote. Returns it with the text behind the quote.
fn debug_string(text: &str) -> Option<(String, &str)> {
    let mut string = String::new();
    let mut letters = text.char_indices();
    loop {
        match letters.next()? {
            (end, '"') => return Some((string, &text[end + 1..])),
            (_, '\\') => match letters.next()?.1 {
                'n' => string.push('\n'),
                't' => string.push('\t'),
                other => string.push(other),
            },
            (_, letter) => string.push(letter),
        }
    }
}

/// A panic or a fatal error comes before the stacks of the goroutines.
fn go(lines: &[&str]) -> Option<GuestException> {
    let reason = |line: &str| {
        let panic = line.strip_prefix("panic: ");
        panic
            .or_else(|| line.strip_prefix("fatal error: "))
            .map(str::to_owned)
    };
    let start = lines.iter().position(|line| reason(line).is_some())?;
    let exception = GuestException::new(&reason(lines[start])?, &lines[start..]);
    // TinyGo prints no stack.
    Some(if exception.stack.contains("goroutine ") {
        exception.with_frames()
    } else {
        exception
    })
}

/// A failed `assert` prints one line. Its form depends on the C library.
fn c(lines: &[&str]) -> Option<GuestException> {
    let is_assertion =
        |line: &&&str| line.starts_with("Assertion failed: ") || line.contains(": Assertion `");
    let line = lines.iter().rfind(is_assertion)?;
    Some(GuestException::new(line, &[*line]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns message and stack of the exception in some output.
    #[track_caller]
    fn find(output: &str) -> (String, String) {
        let found = GuestException::find(&output.into()).unwrap();
        (found.message, found.stack)
    }

    #[test]
    fn finds_the_exception_of_each_language() {
        let panic = "thread '<unnamed>' panicked at src/lib.rs:9:5:";
        let note = "note: run with `RUST_BACKTRACE=1` environment variable to display a backtrace";
        let trace =
            "Traceback (most recent call last):\n  File \"/0/app.py\", line 7, in greet\n    check(name)";
        let cases = [
            (
                format!(
                    "{trace}\nKeyError: 'old'\n\n{trace}\nValueError: no name\n{panic}\nPython failed\n{note}"
                ),
                "ValueError: no name",
                "in greet",
            ),
            (
                "no name\nStack:\n  greet@greeter.js:3:9\nCaused by: old\nStack:\n  a@b.js:1:1\n\
                 Redirecting call to abort() to mozalloc_abort"
                    .to_owned(),
                "no name",
                "greeter.js:3:9",
            ),
            (
                "Promise rejected but never handled: no name\nStack:\n  greet@greeter.js:3:9".to_owned(),
                "no name",
                "greeter.js:3:9",
            ),
            (
                "TypeError: no name\n    at greet (greeter.js:3:9)".to_owned(),
                "TypeError: no name",
                "greeter.js:3:9",
            ),
            (
                format!(
                    "{panic}\nFailed to call 'greet': Exception(Exception {{ message: Some(\"no \\\"name\\\"\"), \
                     stack: Some(\"    at greet (greeter.js:3:9)\\n\") }})\n{note}"
                ),
                "no \"name\"",
                "    at greet (greeter.js:3:9)",
            ),
            (
                format!("{panic}\nassertion failed\n  left: 1\n{note}\n{panic}\ncannot unwind"),
                "assertion failed; left: 1",
                "src/lib.rs:9:5",
            ),
            (
                "panic: no name\n\ngoroutine 1 [running]:\nmain.greet(...)\n\t/src/main.go:10".to_owned(),
                "no name",
                "main.go:10",
            ),
            (
                "Assertion failed: name != NULL (src/main.c: greet: 12)".to_owned(),
                "Assertion failed: name != NULL (src/main.c: greet: 12)",
                "",
            ),
            (format!("loading\nno name\n{note}"), "no name", ""),
        ];
        for (output, message, in_stack) in cases {
            let (found, stack) = find(&output);
            assert_eq!(found, message, "{output}");
            assert!(stack.contains(in_stack), "{stack}");
        }
        assert_eq!(GuestException::find(&"".into()), None);
        assert_eq!(GuestException::find(&"note: run with".into()), None);
    }

    #[test]
    fn incomplete_output_is_accepted() {
        for output in [
            "Traceback (most recent call last):",
            "Stack:",
            "thread 'main' panicked at src/lib.rs:9:5:",
            "thread 'main' panicked at a:\nException { message: Some(\"\\",
        ] {
            find(output);
        }
    }
}
