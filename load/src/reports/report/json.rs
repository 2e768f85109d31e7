//! Writes and reads the JSON of a report.

use std::collections::BTreeMap;

use cleave_load_model::secrets::RedactedScenario;
use cleave_protocol::api::load_tests::LoadSummary;
use cleave_protocol::{InvalidInput, invalid};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::{Comparison, Report, SCHEMA, indented_json};

/// Second key of [`Report::faults`], for JSON in which the results of faults take its place.
const ACTIVE_FAULTS: &str = "active_faults";
/// The beginnings of the size notes that some stored runs have among their other notes.
const STORED_SIZE_NOTES: [&str; 3] = [
    "the size is ",
    "the size of the home ",
    "the run ended before the size ",
];

/// The JSON of a report. It begins with the summary, which follows from the rest and is not read again.
#[derive(Debug, Serialize)]
struct ReportJson<'r> {
    summary: LoadSummary,
    #[serde(flatten)]
    report: &'r Report,
    /// The scenario of the plan with its values. Only the file of a stored run has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    private_scenario: Option<RedactedScenario>,
}

/// The top level of JSON. The values stay text, because the order of the placements has a meaning.
type Fields = BTreeMap<String, Box<RawValue>>;

/// The fields at the top level of JSON that are not those of a [`Report`].
#[derive(Deserialize)]
struct TopLevel {
    fault_seconds: Option<IgnoredAny>,
    variants: Option<IgnoredAny>,
    private_scenario: Option<RedactedScenario>,
}

impl Report {
    /// Returns indented JSON that ends with a newline. Programs read the results of faults and of replicas at the top
    /// level, so they are there too, in place of the usual `faults` or `comparisons`.
    pub fn to_json(&self) -> String {
        let part = match (&self.resilience, &self.scale) {
            (Some(faults), _) => fields(faults),
            (None, Some(scale)) => fields(scale),
            (None, None) => return indented_json(&self.with_summary()),
        };

        let mut whole = fields(&self.with_summary());
        if let Some(active) = whole.get("faults").cloned() {
            whole.insert(ACTIVE_FAULTS.to_owned(), active);
        }
        whole.extend(part);
        whole.extend(fields(&BTreeMap::from([("warnings", self.warnings())])));
        indented_json(&whole)
    }

    fn with_summary(&self) -> ReportJson<'_> {
        ReportJson {
            summary: self.summary(),
            report: self,
            private_scenario: None,
        }
    }

    /// Returns the JSON of a stored run. It has the values that a repeat needs, so only its owner may read it.
    pub(crate) fn to_private_json(&self) -> Vec<u8> {
        let private_scenario = self.plan.as_ref().map(|plan| RedactedScenario {
            toml: plan.scenario.clone(),
            names: plan.secrets.clone(),
        });
        let json = ReportJson {
            private_scenario,
            ..self.with_summary()
        };
        serde_json::to_vec(&json).expect("a report is plain data")
    }

    /// Reads a report that any version with the same schema wrote.
    pub fn from_json(json: &[u8]) -> Result<Self, InvalidInput> {
        let mut report = Self::parse(json).map_err(|error| format!("not a report: {error}"))?;
        let of_levels = report.levels.iter_mut().flat_map(|level| &mut level.comparisons);
        of_levels
            .chain(&mut report.comparisons)
            .for_each(Comparison::read_verdicts);

        // Some stored runs have their loops only among the queries.
        for placement in report.placements.iter_mut().filter(|side| side.loops.is_empty()) {
            let of_queries = placement.queries.iter().flat_map(|queries| queries.loops.clone());
            placement.loops = of_queries.map(Into::into).collect();
        }

        let is_of_size = |note: &mut String| STORED_SIZE_NOTES.iter().any(|start| note.starts_with(start));
        report.size_notes.extend(report.notes.extract_if(.., is_of_size));

        match report.schema {
            SCHEMA if !report.placements.is_empty() || report.without_result().is_some() => Ok(report),
            0 | SCHEMA => Err(invalid!("not a report of `cleave load`")),
            newer => Err(invalid!(
                "it has schema {newer}, which only a later version of Cleave can read"
            )),
        }
    }

    fn parse(json: &[u8]) -> serde_json::Result<Self> {
        let top: TopLevel = serde_json::from_slice(json)?;
        let mut report = Self::parse_fields(json, &top)?;
        if let Some((plan, private)) = report.plan.as_mut().zip(top.private_scenario) {
            plan.scenario = private.toml;
            plan.secrets = private.names;
        }
        Ok(report)
    }

    fn parse_fields(json: &[u8], top: &TopLevel) -> serde_json::Result<Self> {
        let replaced = match (top.fault_seconds, top.variants) {
            (Some(_), _) => "faults",
            (None, Some(_)) => "comparisons",
            (None, None) => return serde_json::from_slice(json),
        };

        let mut fields: Fields = serde_json::from_slice(json)?;
        fields.remove(replaced);
        if let Some(active) = fields.remove(ACTIVE_FAULTS) {
            fields.insert("faults".to_owned(), active);
        }
        serde_json::from_slice(&serde_json::to_vec(&fields)?)
    }
}

fn fields(object: &impl Serialize) -> Fields {
    serde_json::from_str(&indented_json(object)).expect("a part of a report is an object")
}
