//! `LoadForm`: the fields of the load-test page, and the request that they describe.

use protocol::HandlerName;
use protocol::api::load_tests::{ComparedPlacement, DURATION_MAX_S, LoadTestRequest, RATE_MAX};
use protocol::api::placement::{Mode, Placement};

use crate::headlines::sentence_case;

/// What a load test measures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Subject {
    /// The cost of a split.
    #[default]
    TogetherAndApart,
    /// The cost of a process of their own for some handlers.
    Split,
    /// The current placement only.
    Current,
    /// The current placement against all handlers in one process.
    CurrentAndTogether,
}

impl Subject {
    /// All subjects with their values in the form and their labels.
    pub const ALL: [(Self, &'static str, &'static str); 4] = [
        (
            Self::TogetherAndApart,
            "together-apart",
            "Together and apart: what does a split cost?",
        ),
        (
            Self::Split,
            "split",
            "The split of some handlers: which operations take longer?",
        ),
        (Self::Current, "current", "The current placement"),
        (
            Self::CurrentAndTogether,
            "current-together",
            "Together and the current placement",
        ),
    ];

    pub fn parse(value: &str) -> Self {
        let found = Self::ALL.iter().find(|(_, known, _)| *known == value);
        found.map_or_else(Self::default, |(subject, ..)| *subject)
    }
}

/// Texts of the fields. Empty ones mean the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadForm {
    pub subject: Subject,
    /// Handlers to split off, separated by commas.
    pub handlers: String,
    pub rate: String,
    pub seconds: String,
    /// Conditions, separated by commas.
    pub thresholds: String,
    pub name: String,
    /// Scenario in TOML.
    pub scenario: String,
}

impl LoadForm {
    /// Returns the request, or the first invalid field with its error. `current` is the current placement.
    pub fn request(&self, current: &Placement) -> Result<LoadTestRequest, (&'static str, String)> {
        let rate_per_s = number(&self.rate, RATE_MAX).map_err(|error| ("rate", error))?;
        let seconds = number(&self.seconds, f64::from(DURATION_MAX_S)).map_err(|error| ("seconds", error))?;
        let text = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        let split = match self.subject {
            Subject::Split => handlers(&self.handlers).map_err(|error| ("handlers", error))?,
            _ => Vec::new(),
        };
        Ok(LoadTestRequest {
            name: text(&self.name),
            scenario: text(&self.scenario),
            compare: compared(self.subject, current),
            split,
            rate_per_s,
            duration_s: seconds.map(|seconds| seconds.ceil() as u32),
            thresholds: self.thresholds.split(',').filter_map(text).collect(),
            ..LoadTestRequest::default()
        })
    }
}

fn compared(subject: Subject, current: &Placement) -> Vec<ComparedPlacement> {
    let plain = |mode| Placement {
        mode,
        ..Placement::default()
    };
    let together = plain(Mode::Together);
    match subject {
        Subject::Current | Subject::Split => Vec::new(),
        Subject::TogetherAndApart => ComparedPlacement::pair(&together, &plain(Mode::Apart)).into(),
        Subject::CurrentAndTogether => ComparedPlacement::pair(&together, current).into(),
    }
}

/// Parses one or more names of handlers.
fn handlers(text: &str) -> Result<Vec<HandlerName>, String> {
    let names: Vec<&str> = text.split([',', ' ']).filter(|name| !name.is_empty()).collect();
    if names.is_empty() {
        return Err("Enter the name of a handler.".to_owned());
    }
    let parse =
        |name| HandlerName::parse(name).map_err(|error| format!("{}.", sentence_case(&error.to_string())));
    names.into_iter().map(parse).collect()
}

/// Parses an optional number above 0.
fn number(text: &str, max: f64) -> Result<Option<f64>, String> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number <= max => Ok(Some(number)),
        _ => Err(format!("Enter a number above 0 and at most {max}.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_fields_mean_defaults() {
        let current = Placement::default();
        let request = LoadForm::default().request(&current).unwrap();
        let names: Vec<&str> = request.compare.iter().map(|side| side.name.as_str()).collect();
        assert_eq!(names, ["together", "apart"]);
        assert_eq!(
            (request.rate_per_s, request.duration_s, request.name),
            (None, None, None)
        );
        let form = LoadForm {
            subject: Subject::parse("current"),
            rate: " 200 ".to_owned(),
            seconds: "30".to_owned(),
            thresholds: "p99<50ms, errors<1%,".to_owned(),
            ..LoadForm::default()
        };
        let request = form.request(&current).unwrap();
        assert!(request.compare.is_empty());
        assert_eq!((request.rate_per_s, request.duration_s), (Some(200.0), Some(30)));
        assert_eq!(request.thresholds, ["p99<50ms", "errors<1%"]);
    }

    #[test]
    fn invalid_numbers_name_their_field() {
        for text in ["many", "0", "-5", "NaN", "1e9"] {
            let form = LoadForm {
                rate: text.to_owned(),
                ..LoadForm::default()
            };
            let (field, _) = form.request(&Placement::default()).unwrap_err();
            assert_eq!(field, "rate", "{text}");
        }
    }

    #[test]
    fn split_needs_handlers_and_replaces_the_comparison() {
        let request = |handlers: &str| {
            let form = LoadForm {
                subject: Subject::parse("split"),
                handlers: handlers.to_owned(),
                ..LoadForm::default()
            };
            form.request(&Placement::default())
        };
        assert_eq!(
            request(" cart, ad").unwrap().options(""),
            ["--split=cart", "--split=ad"]
        );
        for invalid in [" , ", "cart/ad"] {
            assert_eq!(request(invalid).unwrap_err().0, "handlers");
        }
    }
}
