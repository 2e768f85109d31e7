//! `TomlDocument`: a parsed TOML document that collects its problems with their line numbers.
//!
//! After a syntax error, the rest of the document can still be read, so that one missing quote does not hide other
//! problems. Lines with a syntax error report nothing else.
//!
//! A caller walks from the root [`Section`] to each [`Item`], and reads it with a function of [`values`]. This is done
//! by hand, because serde stops at the first error and a user wants to see all of them.
//!
//! Not here: the keys of a document and their meaning, which belong to the callers.

mod item;
mod section;
pub mod values;

use std::cell::RefCell;
use std::fmt;

use toml::Spanned;
use toml::de::DeTable;

use crate::address::Address;

pub use item::{Item, Located};
pub use section::Section;

/// One problem of a document.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Line number, starting at 1. Zero if the value is not from the document.
    pub line: usize,
    /// Key with its section, e.g. `placement.mode`. Empty if the reason names the object.
    pub key: String,
    /// What the key belongs to, if the key does not show that, e.g. "step 2 of `pay`".
    pub owner: Option<String>,
    /// The value as written.
    pub value: Option<String>,
    /// Reason and remedy.
    pub reason: String,
    /// Most similar known key or name.
    pub nearest: Option<String>,
}

impl Problem {
    /// Creates a problem without a key.
    pub fn new(line: usize, reason: String) -> Self {
        Self {
            line,
            key: String::new(),
            owner: None,
            value: None,
            reason,
            nearest: None,
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.line > 0 {
            write!(f, "line {}: ", self.line)?;
        }
        match (self.key.as_str(), &self.owner, &self.value) {
            ("", None, _) => {}
            ("", Some(owner), _) => write!(f, "{owner}: ")?,
            (key, Some(owner), _) => write!(f, "`{key}` of {owner}: ")?,
            (key, None, Some(value)) => write!(f, "`{key}` = {value}: ")?,
            (key, None, None) => write!(f, "`{key}`: ")?,
        }
        f.write_str(&self.reason)?;
        match &self.nearest {
            Some(nearest) => write!(f, "; did you mean `{nearest}`?"),
            None => Ok(()),
        }
    }
}

/// A document and the problems that were found in it.
#[derive(Debug)]
pub struct TomlDocument<'i> {
    text: &'i str,
    root: Spanned<DeTable<'i>>,
    syntax_errors: Vec<toml::de::Error>,
    problems: RefCell<Vec<Problem>>,
}

impl<'i> TomlDocument<'i> {
    /// Parses `text`. The root table has everything that could be parsed.
    pub fn parse(text: &'i str) -> Self {
        let (root, syntax_errors) = DeTable::parse_recoverable(text);
        Self {
            text,
            root,
            syntax_errors,
            problems: RefCell::default(),
        }
    }

    pub fn text(&self) -> &'i str {
        self.text
    }

    /// Returns the root table.
    pub fn root(&self) -> Section<'_, 'i> {
        Section::new(item::Position::start(self), self.root.get_ref())
    }

    /// Returns true if the whole text is valid TOML.
    pub fn is_well_formed(&self) -> bool {
        self.syntax_errors.is_empty()
    }

    /// Returns the line number of a byte offset, such as the start of a span.
    fn line(&self, offset: usize) -> usize {
        let before = self.text.as_bytes().get(..offset).unwrap_or(self.text.as_bytes());
        before.iter().filter(|byte| **byte == b'\n').count() + 1
    }

    /// Adds a problem.
    pub fn report(&self, mut problem: Problem) {
        // A reason can repeat a URL of the file, with its password.
        let hide = |quoted: &str| {
            if quoted.contains("://") && self.text.contains(quoted) {
                Address::hide_credentials(quoted)
            } else {
                quoted.to_owned()
            }
        };
        problem.reason = Vec::from_iter(problem.reason.split('`').map(hide)).join("`");
        self.problems.borrow_mut().push(problem);
    }

    /// Returns all problems, sorted by line. `syntax_error` words a syntax error, from the parser's message and the
    /// text of the line.
    pub fn into_problems(self, syntax_error: impl Fn(&str, &str) -> String) -> Vec<Problem> {
        let error_lines: Vec<usize> = self
            .syntax_errors
            .iter()
            .map(|error| self.line(error.span().map_or(0, |span| span.start)))
            .collect();
        let mut problems = self.problems.into_inner();
        problems.retain(|problem| !error_lines.contains(&problem.line));
        for (line, error) in error_lines.iter().zip(&self.syntax_errors) {
            let text = self.text.lines().nth(line - 1).unwrap_or_default();
            problems.push(Problem::new(*line, syntax_error(error.message(), text)));
        }
        problems.sort_by_key(|problem| problem.line);
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syntax_errors_replace_other_problems_of_their_line() {
        let document = TomlDocument::parse("a = 1\nb = x\nc = 3\n");
        assert!(!document.is_well_formed());
        for (_, item) in document.root().items() {
            item.report("wrong");
        }
        let problems = document.into_problems(|_, text| format!("not TOML: {text}"));
        let lines: Vec<String> = problems.iter().map(Problem::to_string).collect();
        assert_eq!(
            lines,
            [
                "line 1: `a` = 1: wrong",
                "line 2: not TOML: b = x",
                "line 3: `c` = 3: wrong"
            ]
        );
    }

    #[test]
    fn keys_in_arrays_of_tables_name_their_owner() {
        let document = TomlDocument::parse("[[step]]\npath = 1\n[[step]]\npaht = '/'\n");
        let steps = document.root().item("step").unwrap().sections("`[[step]]`");
        for (number, step) in (1..).zip(steps.unwrap()) {
            let step = step.owned_by(format!("step {number}"));
            step.check_keys(&["path"], "");
            step.required("path").and_then(|path| path.read(values::string));
        }
        let problems = document.into_problems(|message, _| message.to_owned());
        assert_eq!(
            problems.iter().map(Problem::to_string).collect::<Vec<_>>(),
            [
                "line 2: `path` of step 1: expected a string in quotes, found an integer",
                "line 3: step 2: `path` is missing",
                "line 4: `paht` of step 2: unknown key; known keys: `path`; did you mean `path`?"
            ]
        );
    }

    #[test]
    fn problem_names_key_value_and_suggestion() {
        let problem = Problem {
            key: "placement.mode".to_owned(),
            value: Some("\"appart\"".to_owned()),
            nearest: Some("apart".to_owned()),
            ..Problem::new(3, "expected \"together\" or \"apart\"".to_owned())
        };
        assert_eq!(
            problem.to_string(),
            "line 3: `placement.mode` = \"appart\": expected \"together\" or \"apart\"; did you mean `apart`?"
        );
    }
}
