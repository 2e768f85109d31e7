//! `LoadForm`: the fields of the load-test page, and the request that they describe.

pub mod refusal;
pub mod subjects;

use std::collections::BTreeMap;

use cleave_protocol::api::load_tests::{
    ComparedPlacement, DURATION_MAX_S, LoadTestRequest, PLACEMENTS_MAX, RATE_MAX,
};
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::{Cut, HandlerName, TransportOptions};

use self::subjects::{Field, FieldKind, SIZE_FOR, Subject};
use crate::first_steps::Question;
use crate::headlines::sentence_case;

/// Texts of the fields. Empty ones mean the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadForm {
    /// Value of the subject.
    pub subject: String,
    /// Texts by the names of their fields. Those of other subjects are kept, but have no effect.
    pub texts: BTreeMap<&'static str, String>,
    /// Scenario in TOML.
    pub scenario: String,
}

impl LoadForm {
    /// Returns the form that ranks the cuts, or measures the split of the question's handlers, or else of all.
    pub fn for_question(question: &Question, scenario: String, size_for: String) -> Self {
        let (subject, handlers) = match question.handlers.as_slice() {
            _ if question.test.rank => ("rank", &[][..]),
            [] => ("together-apart", &[][..]),
            handlers => ("split", handlers),
        };
        let names = Vec::from_iter(handlers.iter().map(HandlerName::as_str)).join(", ");
        Self {
            subject: subject.to_owned(),
            texts: [("handlers", names), (SIZE_FOR.name, size_for)].into(),
            scenario,
        }
    }

    /// Returns the request, or the first invalid field with its error. `current` is the current placement.
    pub fn request(&self, current: &Placement) -> Result<LoadTestRequest, (&'static str, String)> {
        let subject = Subject::find(&self.subject);
        let scenario = self.scenario.trim();
        let mut request = LoadTestRequest {
            scenario: (subject.has_scenario() && !scenario.is_empty()).then(|| scenario.to_owned()),
            rank: subject.value == "rank",
            verify: subject.value == "verify",
            predict: subject.value == "predict",
            ..LoadTestRequest::default()
        };
        let together = plain(Mode::Together);
        match subject.value {
            "together-apart" => {
                request.compare = ComparedPlacement::pair(&together, &plain(Mode::Apart)).into()
            }
            "current-together" => request.compare = ComparedPlacement::pair(&together, current).into(),
            "knee" => request.more_options = [("find-knee".to_owned(), String::new())].into(),
            _ => {}
        }
        for field in subject.all_fields() {
            let text = match (field.kind, self.text(field)) {
                (FieldKind::Optional(_) | FieldKind::Flag(_), "") => continue,
                (FieldKind::Required(_), "") => return Err((field.name, "Fill in this field.".to_owned())),
                (FieldKind::Preset(text), "") | (FieldKind::Flag(text), _) | (_, text) => text,
            };
            set(&mut request, field, text, current).map_err(|error| (field.name, error))?;
        }
        Ok(request)
    }

    fn text(&self, field: &Field) -> &str {
        self.texts.get(field.name).map_or("", |text| text.trim())
    }
}

/// Adds the text of a field to the request. The command checks the options that this function only passes on.
fn set(request: &mut LoadTestRequest, field: &Field, text: &str, current: &Placement) -> Result<(), String> {
    let parts: Vec<&str> = text
        .split([',', '，'])
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .collect();
    let has_baseline = request.more_options.contains_key("baseline");
    let mut pass_on = |value: String| request.more_options.insert(field.name.to_owned(), value);
    match field.name {
        "rate" if parts.len() > 1 => {
            parts
                .iter()
                .try_for_each(|rate| number(rate, RATE_MAX).map(drop))?;
            pass_on(parts.join(","));
        }
        "rate" => request.rate_per_s = Some(number(text, RATE_MAX)?),
        "seconds" => request.duration_s = Some(number(text, DURATION_MAX_S.into())?.ceil() as u32),
        "warmup" => {
            let seconds = if text == "0" { 0.0 } else { number(text, DURATION_MAX_S.into())? };
            pass_on(format!("{:.0}ms", seconds * 1_000.0));
        }
        "thresholds" => request.thresholds = parts.into_iter().map(str::to_owned).collect(),
        "tolerance" if !has_baseline => {
            return Err("Also enter the run that this one must not be worse than.".to_owned());
        }
        "name" => request.name = Some(text.to_owned()),
        "handlers" => request.split = cuts(&parts.join(","))?,
        "size-for" => *request = std::mem::take(request).with_sizes_for(optional_rate(text)?),
        "benefits" => *request = std::mem::take(request).with_faults(),
        "focus" => request.focus = true,
        "run" => request.repeat = Some(text.parse().map_err(|_| "Enter the number of a stored run.")?),
        "placements" => {
            let sides = parts.into_iter().map(|text| placement(text, current));
            request.compare = sides.collect::<Result<_, _>>()?;
            if !(2..=PLACEMENTS_MAX).contains(&request.compare.len()) {
                return Err(format!("Enter 2 to {PLACEMENTS_MAX} placements."));
            }
        }
        _ => {
            pass_on(parts.join(","));
        }
    }
    Ok(())
}

fn plain(mode: Mode) -> Placement {
    Placement {
        mode,
        ..Placement::default()
    }
}

/// Parses a placement with transport options, such as `apart+2ms`.
fn placement(text: &str, current: &Placement) -> Result<ComparedPlacement, String> {
    let mut parts = text.split('+').map(str::trim);
    let word = parts.next().unwrap_or_default();
    let base = match Mode::from_argument(word, false) {
        Some(mode) => plain(mode),
        None if word == "current" => current.clone(),
        None => return Err(format!("“{text}” must begin with together, apart or current.")),
    };
    let options = parts
        .try_fold(TransportOptions::default(), TransportOptions::with_suffix_part)
        .map_err(|error| format!("{}.", sentence_case(&error.reason)))?
        .or(base.transport_options());
    Ok(ComparedPlacement::new(&base.with_transport_options(options)))
}

/// Parses one or more cuts, such as `cart + checkout, ad`.
fn cuts(text: &str) -> Result<Vec<Cut>, String> {
    let joined = Vec::from_iter(text.split('+').map(str::trim)).join("+");
    let names: Vec<&str> = joined.split([',', ' ']).filter(|name| !name.is_empty()).collect();
    if names.is_empty() {
        return Err("Enter the name of a handler.".to_owned());
    }
    let parse = |text: &str| {
        text.parse::<Cut>()
            .map_err(|error| format!("{}.", sentence_case(&error.reason)))
    };
    names.into_iter().map(parse).collect()
}

/// Parses requests per second. An empty text names no rate.
pub fn optional_rate(text: &str) -> Result<Option<f64>, String> {
    match text.trim() {
        "" => Ok(None),
        text => positive_rate(text).map(Some),
    }
}

/// Parses a number of requests per second.
pub fn positive_rate(text: &str) -> Result<f64, String> {
    number(text.trim(), RATE_MAX)
}

/// Parses a number above 0.
fn number(text: &str, max: f64) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(number) if number > 0.0 && number <= max => Ok(number),
        _ => Err(format!("Enter a number above 0 and at most {max}.")),
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::load_tests::MORE_OPTIONS;

    use super::*;

    /// Returns the command of a form, or the name of its invalid field.
    fn command(subject: &str, texts: &[(&'static str, &str)]) -> Result<String, &'static str> {
        let form = LoadForm {
            subject: subject.to_owned(),
            texts: texts
                .iter()
                .map(|(name, text)| (*name, (*text).to_owned()))
                .collect(),
            scenario: String::new(),
        };
        let request = form.request(&Placement::default()).map_err(|(field, _)| field)?;
        let mut names = request.more_options.keys();
        assert!(names.all(|name| MORE_OPTIONS.contains(&name.as_str())));
        Ok([request.subcommand(), request.options("")].concat().join(" "))
    }

    #[test]
    fn each_subject_is_a_mode_of_the_command() {
        let check = |subject, texts: &[_], expected| assert_eq!(command(subject, texts).unwrap(), expected);
        check("", &[], "load");
        check("together-apart", &[], "load --compare=together,apart");
        check(
            "current",
            &[
                ("rate", " 200 "),
                ("thresholds", "p99<50ms, errors<1%,"),
                ("warmup", "0.5"),
            ],
            "load --rate=200 --warmup=500ms --threshold=p99<50ms --threshold=errors<1%",
        );
        check(
            "split",
            &[("handlers", " cart, ad")],
            "load --split=cart --split=ad",
        );
        check(
            "split",
            &[("handlers", "checkout + cart,ad email"), ("size-for", "500")],
            "load --split=cart+checkout --split=ad --split=email --size-for=500",
        );
        check("rank", &[], "load --rank");
        check(
            "rank",
            &[("handlers", "ad+cart"), ("size-for", " 2.5 ")],
            "load --rank --split=ad+cart --size-for=2.5",
        );
        check(
            "placements",
            &[
                ("placements", "monolith, split+uds+2ms"),
                ("rate", "5, 10"),
                ("focus", "on"),
            ],
            "load --compare=together,apart-uds-2ms.toml --focus --rate=5,10",
        );
        check(
            "faults",
            &[("compare-policies", "on")],
            "load --compare-policies --faults=killed,slow,busy,overloaded",
        );
        check("scale", &[("scale", "cart=2")], "load --scale=cart=2");
        check(
            "knee",
            &[],
            "load --compare=together,apart --find-knee --slo=p99<50ms",
        );
        // The rate was entered for another subject.
        check("verify", &[("rate", "5")], "load --verify=together,apart");
        check("peak", &[("arrivals", "on")], "load --arrivals=constant --peak=3");
        check("predict", &[("processes", "3")], "predict --processes=3");
        check(
            "repeat",
            &[("run", "7"), ("baseline", "7")],
            "load repeat 7 --baseline=7",
        );
    }

    #[test]
    fn invalid_texts_name_their_field() {
        for text in ["many", "0", "-5", "NaN", "1e9", "5, x"] {
            assert_eq!(command("", &[("rate", text)]), Err("rate"), "{text}");
            assert_eq!(command("rank", &[("size-for", text)]), Err("size-for"), "{text}");
        }
        for text in ["", " , ", "cart/ad", "cart+", "cart+,ad"] {
            assert_eq!(command("split", &[("handlers", text)]), Err("handlers"));
        }
        for text in ["apart", "apart, x.toml", "together, apart+far"] {
            assert_eq!(command("verify", &[("placements", text)]), Err("placements"));
        }
    }
}
