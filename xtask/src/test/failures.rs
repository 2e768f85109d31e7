//! Finds the reasons of failed tests in the output of `cargo test`.
//!
//! Each test binary prints them before its own result, which can be thousands of lines before the end of the log.

/// Maximum number of lines of one reason.
const LINES_MAX: usize = 12;

/// A failed test.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure<'a> {
    pub test: &'a str,
    /// First lines from its first panic on, or of all its output if it has not panicked.
    pub reason: Vec<&'a str>,
}

/// Returns the failed tests in the order of the output.
pub fn find(output: &[String]) -> Vec<Failure<'_>> {
    let headers = output.iter().enumerate();
    let headers = headers.filter_map(|(index, line)| Some((test_name(line)?, &output[index + 1..])));
    headers
        .map(|(test, rest)| Failure {
            test,
            reason: reason(rest),
        })
        .collect()
}

/// Returns the name in a line such as `---- queue::retries stdout ----`.
fn test_name(line: &str) -> Option<&str> {
    line.strip_prefix("---- ")?.strip_suffix(" stdout ----")
}

fn reason(rest: &[String]) -> Vec<&str> {
    let lines = rest.iter().map(String::as_str);
    let own: Vec<&str> = lines
        .take_while(|line| test_name(line).is_none() && *line != "failures:")
        .filter(|line| !line.is_empty())
        .collect();
    let panic = own.iter().position(|line| line.contains(" panicked at "));
    own.into_iter()
        .skip(panic.unwrap_or(0))
        .take_while(|line| *line != "stack backtrace:")
        .take(LINES_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn reasons_are_read_without_earlier_output_and_backtraces() {
        let output = lines(
            "test a::one ... FAILED\n\nfailures:\n\n\
             ---- a::one stdout ----\nround 1\n\nthread 'a::one' panicked at a.rs:1:2:\ntimed out\n\
             stack backtrace:\n   0: main\n\n\
             ---- two stdout ----\nError: no file\n\n\
             failures:\n    a::one\n    two\n",
        );
        let one = Failure {
            test: "a::one",
            reason: vec!["thread 'a::one' panicked at a.rs:1:2:", "timed out"],
        };
        let two = Failure {
            test: "two",
            reason: vec!["Error: no file"],
        };
        assert_eq!(find(&output), [one, two]);
    }

    #[test]
    fn long_reasons_are_cut() {
        let output = lines(&format!("---- one stdout ----\n{}", "line\n".repeat(100)));
        assert_eq!(find(&output)[0].reason.len(), LINES_MAX);
    }
}
