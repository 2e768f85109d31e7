//! Turns the reason why a test did not start into the error of a field.
//!
//! The node and the load generator share their checks with the command line, so their messages name its options.

use super::LoadForm;
use super::subjects::{Field, FieldKind, Subject};
use crate::headlines;

/// Name of the field with the scenario.
pub const SCENARIO: &str = "scenario";
/// Beginning of the errors in the text of a scenario.
const OF_SCENARIO: &str = "the scenario:";
/// Separates the reason of a message from its remedies.
const CLAUSE_END: &str = "; ";

/// The options and keys of a request whose field has another name.
const FIELD_NAMES: [(&str, &str); 7] = [
    ("threshold", "thresholds"),
    ("duration", "seconds"),
    ("duration_s", "seconds"),
    ("rate_per_s", "rate"),
    ("split", "handlers"),
    ("compare", "placements"),
    ("verify", "placements"),
];

impl LoadForm {
    /// Returns the field that a message is about, and the message in the words of the form. The name of the field is
    /// empty if it is about none.
    pub fn refusal(&self, message: &str) -> (&'static str, String) {
        let subject = Subject::find(&self.subject);
        if let Some(problems) = message
            .strip_prefix(OF_SCENARIO)
            .filter(|_| !self.scenario.trim().is_empty())
        {
            return (SCENARIO, problems.trim().to_owned());
        }
        let Some(field) = self.field_of(subject, message) else {
            return ("", in_words(subject, message));
        };

        // The error stands at its field, and the user has no terminal there.
        let (_, reason) = message
            .split_once(&format!("`{}`: ", field.name))
            .unwrap_or(("", message));
        let clauses = reason
            .split(CLAUSE_END)
            .filter(|clause| !clause.contains("`cleave "));
        let text = Vec::from_iter(clauses).join(CLAUSE_END);
        (
            field.name,
            in_words(subject, if text.is_empty() { reason } else { &text }),
        )
    }

    fn field_of(&self, subject: &'static Subject, message: &str) -> Option<&'static Field> {
        let reason = message.split(CLAUSE_END).next().unwrap_or_default();
        let is_filled =
            |field: &&Field| matches!(field.kind, FieldKind::Preset(_)) || !self.text(field).is_empty();
        let named = |name| field_of_option(subject, name).filter(is_filled);
        let with_value = |value: &str| {
            let has_value = |field: &&Field| {
                let mut parts = self.text(field).split([',', '+', '=']);
                parts.any(|part| part.trim() == value || part.split_whitespace().any(|word| word == value))
            };
            // The name of a run refers to nothing, so it equals another value only by chance.
            subject
                .all_fields()
                .filter(|field| field.name != "name")
                .find(has_value)
        };

        // In "--faults needs a --rate of …", the last option is the one to change.
        let in_reason = flags(reason).chain(quoted(reason)).filter_map(named).last();
        in_reason
            .or_else(|| quoted(reason).find_map(with_value))
            .or_else(|| flags(message).find_map(named))
    }
}

/// Returns a message as a sentence that names the fields of a subject in place of options.
pub fn in_words(subject: &'static Subject, message: &str) -> String {
    let mut text = String::new();
    for (index, part) in message.split('`').enumerate() {
        let is_code = index % 2 == 1;
        if !is_code {
            text.push_str(&without_flags(subject, part));
            continue;
        }

        // A remedy can quote a metric that has the name of an option.
        let is_reason = !text.contains(CLAUSE_END);
        let words = match (part.strip_prefix("--"), field_of_option(subject, part)) {
            (Some(option), _) => match option.split_once([' ', '=']) {
                Some((_, value)) => format!("`{value}`"),
                None => name_of(subject, option),
            },
            (None, Some(_)) if is_reason => name_of(subject, part),
            (None, _) => format!("`{part}`"),
        };
        text.push_str(&words);
    }

    if text.ends_with('?') {
        headlines::sentence_case(&text)
    } else {
        headlines::sentence(&text)
    }
}

fn without_flags(subject: &'static Subject, text: &str) -> String {
    let replace = |word: &str| match flag_of(word) {
        Some(option) => word.replacen(&format!("--{option}"), &name_of(subject, option), 1),
        None => word.to_owned(),
    };
    text.split_inclusive(char::is_whitespace).map(replace).collect()
}

/// Returns what the form calls an option.
fn name_of(subject: &'static Subject, option: &str) -> String {
    match (field_of_option(subject, option), option) {
        (Some(field), _) => {
            let label = field.label.split([',', ';', '(']).next().unwrap_or_default();
            format!("“{}”", label.trim_end())
        }
        (None, "compare" | "split") => "a comparison".to_owned(),
        (None, "rank") => "a ranking".to_owned(),
        (None, _) => format!("“{}”", option.replace('-', " ")),
    }
}

fn field_of_option(subject: &'static Subject, option: &str) -> Option<&'static Field> {
    let renamed = FIELD_NAMES.iter().find(|(known, _)| *known == option);
    let name = renamed.map_or(option, |(_, field)| field);
    subject.all_fields().find(|field| field.name == name)
}

/// Returns the options in a text, without their dashes.
fn flags(text: &str) -> impl Iterator<Item = &str> {
    text.split_whitespace().filter_map(flag_of)
}

fn flag_of(word: &str) -> Option<&str> {
    let rest = word.trim_start_matches(['`', '(']).strip_prefix("--")?;
    let mut names = rest.split(|char: char| !char.is_ascii_lowercase() && char != '-');
    names.next().filter(|name| !name.is_empty())
}

fn quoted(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(subject: &str, texts: &[(&'static str, &str)], message: &str) -> String {
        let form = LoadForm {
            subject: subject.to_owned(),
            texts: texts
                .iter()
                .map(|(name, text)| (*name, (*text).to_owned()))
                .collect(),
            scenario: String::new(),
        };
        let (field, text) = form.refusal(message);
        format!("{field}: {text}")
    }

    #[test]
    fn option_of_the_reason_decides_before_that_of_a_remedy() {
        assert_eq!(
            refusal(
                "current",
                &[("rate", "5"), ("thresholds", "capacity>5")],
                "only a comparison measures the capacity for --threshold 'capacity>5'; add --compare, or use `rate`"
            ),
            "thresholds: Only a comparison measures the capacity for “Thresholds” 'capacity>5'; add a comparison, or use `rate`."
        );
        assert_eq!(
            refusal(
                "faults",
                &[("rate", "5000")],
                "--faults needs a --rate of at most 1000"
            ),
            "rate: “Faults to inject” needs a “Requests per second” of at most 1000."
        );
    }

    #[test]
    fn value_finds_its_field_and_advice_for_a_terminal_is_left_out() {
        assert_eq!(
            refusal(
                "current",
                &[("name", "main"), ("baseline", "main")],
                "no stored run is called `main`; `cleave load ls` lists them"
            ),
            "baseline: No stored run is called `main`."
        );
        assert_eq!(
            refusal(
                "scale",
                &[("scale", "cart")],
                "invalid value `cart` for `scale`: write HANDLER=N"
            ),
            "scale: Write HANDLER=N."
        );
    }

    #[test]
    fn other_messages_belong_to_no_field() {
        assert_eq!(
            refusal(
                "current",
                &[],
                "no request was due: raise --rate; see `cleave load --once`"
            ),
            ": No request was due: raise “Requests per second”; see `cleave load --once`."
        );
    }
}
