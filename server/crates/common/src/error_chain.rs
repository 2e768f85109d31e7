//! Describes an error with its causes in one line.

use std::error::Error;

/// Joins an error and its causes with colons. Many errors name their cause themselves, and it is not repeated then.
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let cause = format!(": {cause}");
        if !text.contains(&cause) {
            text.push_str(&cause);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::fmt;

    use super::*;

    #[derive(Debug)]
    struct Link(&'static str, Option<&'static Link>);

    impl fmt::Display for Link {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Link {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            self.1.map(|cause| cause as _)
        }
    }

    #[test]
    fn each_cause_is_named_once() {
        static CAUSE: Link = Link("no answer", Some(&Link("timeout", None)));
        for text in ["Postgres", "Postgres: no answer", "Postgres: no answer: timeout"] {
            assert_eq!(
                describe(&Link(text, Some(&CAUSE))),
                "Postgres: no answer: timeout"
            );
        }
    }
}
