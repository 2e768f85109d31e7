//! `VerifyReport`: the result of a verification, as JSON (schema 1) or as a document.

use std::collections::BTreeMap;

use cleave_load_analysis::statements::SharedTable;
use cleave_protocol::api::Build;
use cleave_report::document::{Document, Section, Table};
use cleave_report::format::{plural, sentences};
use serde::Serialize;

use super::finding::{Finding, FindingKind};
use crate::reports::report::{EXIT_DIFFERENCES, indented_json};
use crate::reports::shared_tables;

/// Version of the JSON schema.
pub(super) const SCHEMA: u32 = 1;

/// Report of a verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VerifyReport {
    /// Version of the JSON schema.
    pub schema: u32,
    /// Name of the scenario.
    pub scenario: String,
    /// URL of the target.
    pub target: String,
    /// Seed of the requests.
    pub seed: u64,
    /// Kind of build of the server, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// Names of the placements. The others are compared with the first.
    pub placements: Vec<String>,
    /// Number of visits in a replay.
    pub visits: usize,
    /// Number of requests in a replay.
    pub requests: usize,
    /// Differences, the most harmful first.
    pub findings: Vec<Finding>,
    /// Tables that handlers on different nodes use, by placement. They change no answer, so they are no finding.
    pub shared_tables: BTreeMap<String, Vec<SharedTable>>,
    /// Remarks that limit the validity of the result.
    pub notes: Vec<String>,
}

impl VerifyReport {
    /// Returns the exit code: 0 without findings, else 6.
    pub fn exit_code(&self) -> u8 {
        if self.findings.is_empty() { 0 } else { EXIT_DIFFERENCES }
    }

    /// Returns indented JSON that ends with a newline.
    pub fn to_json(&self) -> String {
        indented_json(self)
    }

    /// Describes the report for people.
    pub fn to_document(&self) -> Document {
        let placements: Vec<String> = self.placements.iter().map(|name| format!("`{name}`")).collect();
        let placements = placements.join(" and ");
        let title = match self.findings.len() {
            0 => format!("No differences between {placements}"),
            found => format!(
                "{} between {placements}",
                plural(found as u64, "difference", "differences")
            ),
        };
        let visits = plural(self.visits as u64, "visit", "visits");
        let requests = plural(self.requests as u64, "request", "requests");
        let summary = if self.findings.is_empty() {
            "All responses were the same, apart from values that change with every request."
        } else {
            "Values that change with every request, such as ids and times, are not compared."
        };
        let findings = self.findings.iter().enumerate();
        let mut sections: Vec<Section> = findings
            .map(|(index, finding)| self.section(index + 1, finding))
            .collect();
        let mut summary = [vec![summary.to_owned()], sentences(&self.notes)].concat();
        for (placement, tables) in &self.shared_tables {
            summary.extend(shared_tables::sentence(placement, tables));
            sections.extend(shared_tables::section(placement, tables));
        }
        Document {
            title,
            summary,
            details: format!(
                "{} scenario · {} · {visits} with {requests}, three times in each placement · seed {}",
                self.scenario, self.target, self.seed
            ),
            build: self.build,
            sections,
            ..Document::default()
        }
    }

    fn section(&self, number: usize, finding: &Finding) -> Section {
        let (before, after) = match finding.kind {
            FindingKind::InstanceState => ("without restart", "after restart"),
            _ => (self.placements[0].as_str(), finding.placement.as_str()),
        };
        let mut table = Table::without_head(&[false, false]);
        if let Some(requests) = &finding.requests {
            let affected = requests.affected;
            let compared = requests.compared;
            table.row([
                "request".to_owned(),
                format!("{} ({affected} of {compared} are affected)", requests.first),
            ]);
        }
        if let (Some(_), Some(call)) = (&finding.requests, &finding.call) {
            table.row(["call", call]);
        }
        table.row([before, &finding.expected]);
        table.row([after, &finding.found]);
        table.row(["remedy", finding.remedy]);
        if let Some(trace) = finding.requests.as_ref().and_then(|requests| requests.trace_id) {
            table.row(["trace".to_owned(), format!("cleave trace {trace}")]);
        }
        let heading = format!("{number}. {}: {}", finding.kind.title(), finding.subject());
        Section::with_table(&heading, table)
    }
}

#[cfg(test)]
mod tests;
