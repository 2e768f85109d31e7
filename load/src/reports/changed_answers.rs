//! `ChangedAnswers`: requests whose answers a split changes. A report names them before its costs.

use serde::{Deserialize, Serialize};

/// What a headline begins with if there are any.
pub(crate) const HEADLINE: &str = "The split changes the answers.";

/// The requests of one step that get other answers on one side.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangedAnswers {
    /// Method and path of the first one.
    pub request: String,
    /// Name of the first side, or `the whole file`.
    pub reference: String,
    /// Name of the side that differs from it.
    pub side: String,
    /// Number of answers that differ.
    pub changed: usize,
    /// Number of answers that were compared.
    pub compared: usize,
    /// Excerpt of the first one in the reference.
    pub expected: String,
    /// Excerpt of the same one on this side.
    pub found: String,
}

/// Describes the change with the most answers, and says what helps.
pub fn describe(all: &[ChangedAnswers]) -> Option<String> {
    let ChangedAnswers {
        request,
        reference,
        side,
        changed,
        compared,
        expected,
        found,
    } = all.iter().max_by_key(|one| one.changed)?;

    let without_numbers = |text: &str| text.replace(|char: char| char.is_ascii_digit() || char == '.', "");
    let hint = if without_numbers(expected) == without_numbers(found) {
        " If the number is a measured time, say so in its name, as in `took-ms`."
    } else {
        ""
    };
    Some(format!(
        "In {side}, {changed} of {compared} concurrent requests such as `{request}` got another answer than in {reference}: \
         `{found}` instead of `{expected}`. A callee may remember something between two calls, but each call can get another \
         instance. Pass the value as an argument, or store it with `wasi:keyvalue`.{hint}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_number_can_be_a_time() {
        for (found, has_hint) in [("[7,2.5]", true), ("[7,null]", false)] {
            let changed = ChangedAnswers {
                expected: "[7,0]".to_owned(),
                found: found.to_owned(),
                ..ChangedAnswers::default()
            };
            assert_eq!(describe(&[changed]).unwrap().contains("measured time"), has_hint);
        }
    }
}
