//! Describes a report for people, the most important part first.

use cleave_common::statistics::Verdict;
use cleave_load_analysis::verdict::Decision;
use cleave_protocol::api::load_tests::{LoadSummary, LoadWarningKind};
use cleave_report::document::{Document, Section};
use cleave_report::format;

use super::warnings::{headline, texts};
use super::{
    Comparison, PlacementResult, Report, answers, checks, edges, loads, loops, operations, over_time, peak,
    pictures, placements, quality, queries, ranking, shed, summary,
};
use crate::reports::diff::RunDiff;
use crate::reports::faults::FaultReport;
use crate::reports::{scale, sizes};

impl Report {
    /// Returns the result in a few sentences, with which every format begins.
    pub fn summary(&self) -> LoadSummary {
        let mut summary = self.short_summary();
        if self.without_result().is_some() {
            return summary;
        }

        // A document has these in places of their own.
        summary.sentences.extend(self.loop_sentence());
        if self.ranking.is_some() {
            return summary;
        }
        if let Some(faults) = &self.resilience {
            summary.sentences.push(faults.verdict());
            summary.sentences.extend(faults.sentences());
        }
        summary
            .sentences
            .extend(summary::cause(self).into_iter().chain(summary::remarks(self)));
        summary
    }

    /// Returns the sentence about the latency of each compared placement, and then the warnings.
    pub fn latency_answers(&self) -> Vec<String> {
        let mut warnings = self.warnings();
        // These need capacities and calls, which are not measured yet.
        warnings.retain(|warning| {
            !matches!(
                warning.kind,
                LoadWarningKind::ThresholdMissed | LoadWarningKind::ColdStarts
            )
        });
        let answers = summary::sentences(self).into_iter().take(self.comparisons.len());
        answers
            .map(|answer| headline(answer, &warnings))
            .chain(
                warnings
                    .iter()
                    .map(|warning| format!("Warning: {}", warning.text)),
            )
            .collect()
    }

    fn short_summary(&self) -> LoadSummary {
        if let Some(state) = self.without_result() {
            return LoadSummary {
                title: format!("The run {state}."),
                ..LoadSummary::default()
            };
        }

        let mut sentences = summary::sentences(self).into_iter();
        let warnings = self.warnings();
        let result = sentences.next().unwrap_or_default();
        let answer = self.answer_to_checks().filter(|_| !self.is_cut_short());
        let mut title = headline(answer.clone().unwrap_or_else(|| result.clone()), &warnings);
        let result = answer.is_some().then_some(result);
        if self.interrupted {
            title.insert_str(0, "Stopped early. ");
        }

        let changed = self.baseline.iter().map(|diff| diff.changed_modules.join(", "));
        let changed = changed
            .filter(|names| !names.is_empty())
            .map(|names| format!("Changed: {names}."));
        let of_checks: Vec<String> = (self.baseline.iter().flat_map(RunDiff::below_headline))
            .chain(checks::held(self))
            .filter(|sentence| Some(sentence) != answer.as_ref())
            .collect();
        // A ranking has too many sides for a sentence about each, and the size follows its benefits.
        let is_plain = self.ranking.is_none();
        let sizes = self.sizes.iter().filter(|_| is_plain);
        let size = sizes.flat_map(|sizes| sizes.sentence().into_iter().chain(sizes.caveat()));
        let of_sides = shed::sentences(self).into_iter().chain(queries::sentences(self));

        let findings = result.into_iter().chain(sentences);
        let notes = format::sentences(self.notes.iter().chain(&self.size_notes)).into_iter();
        // A screen leaves out the last sentences, and those of a ranking are its answers.
        let body: Vec<String> = if is_plain {
            notes.chain(findings).collect()
        } else {
            let caveat = self.sizes.as_ref().and_then(|sizes| sizes.caveat());
            findings.chain(notes).chain(caveat).collect()
        };

        LoadSummary {
            title,
            warnings,
            answers: answers::all(self),
            cut: self.chosen_cut(),
            error_traces: self
                .placements
                .iter()
                .flat_map(|placement| placement.error_traces.clone())
                .collect(),
            sentences: of_checks
                .into_iter()
                .chain(size)
                .chain(changed)
                .chain(body)
                .chain(format::sentences(
                    self.baseline.iter().flat_map(|diff| &diff.notes),
                ))
                .chain(of_sides.filter(|_| is_plain))
                .collect(),
        }
    }

    /// Returns what the thresholds and the baseline say, if that matters more than the measurement.
    fn answer_to_checks(&self) -> Option<String> {
        let change = self.baseline.as_ref().and_then(RunDiff::headline);
        match (checks::missed(self), change) {
            (Some(missed), Some(change)) => Some(format!("{missed} {change}")),
            (missed, change) => missed.or(change).or_else(|| checks::passed(self)),
        }
    }

    fn loop_sentence(&self) -> Option<String> {
        if let Some(ranked) = &self.ranking {
            return loops::sentence_of_cut(ranked).or_else(|| {
                let side = ranking::side_with_loops(self, ranked)?;
                loops::sentence(side, ranking::plain_name(ranked, &side.name))
            });
        }

        let side = loops::costliest(self)?;
        loops::sentence(side, &side.name)
    }

    /// Describes the report independently of its format.
    pub fn to_document(&self) -> Document {
        let summary = self.short_summary();
        if self.without_result().is_some() {
            return Document {
                title: summary.title,
                details: self.details(),
                ..Document::default()
            };
        }

        let of_baseline = self.baseline.iter().flat_map(RunDiff::warnings);
        let warnings = of_baseline
            .chain(texts(&summary.warnings))
            .filter(|warning| !summary.title.contains(warning))
            .collect();
        let head = Document {
            title: summary.title,
            warnings,
            options: self.helpful_options(),
            provenance: self.provenance(),
            summary: summary.sentences,
            advice: self.loop_sentence(),
            details: self.details(),
            build: self.build,
            ..Document::default()
        };

        match &self.ranking {
            Some(ranked) => ranking::document(self, ranked, head),
            None => self.with_measurements(head),
        }
    }

    /// Adds the bars, pictures and tables to a document that has its title and its summary.
    fn with_measurements(&self, head: Document) -> Document {
        let mut bars = answers::bars(self);
        let change = self.baseline.as_ref().and_then(|diff| diff.split_costs.first());
        if let Some(change) = change {
            bars.sort_by_key(|group| group.label != change.operation);
        }
        let sides = pictures::of_sides(self, bars.first().map(|group| group.label.as_str()));
        if let Some((change, now)) = change.zip(bars.first_mut()) {
            now.label.insert_str(0, "now: ");
            bars.insert(1, change.earlier_bars());
        }

        let mut sections = self.sections();
        // One screen needs its room for the bars of both runs.
        sections
            .iter_mut()
            .for_each(|section| section.is_detail |= change.is_some());
        Document {
            bars,
            sides,
            sections,
            conclusion: self.resilience.as_ref().map(FaultReport::conclusion),
            ..head
        }
    }

    fn sections(&self) -> Vec<Section> {
        let mut details = Vec::new();
        let mut sections = match (&self.scale, &self.resilience) {
            (Some(scale), _) => return scale::description::sections(scale),
            (None, Some(faults)) if self.comparisons.is_empty() && faults.handlers().len() > 1 => {
                faults.sections()
            }
            // One screen has room for the sums of costs and benefits, but not for their parts.
            (None, Some(faults)) => {
                details.extend(self.leading_section().into_iter().chain(faults.sections()));
                Vec::new()
            }
            (None, None) => Vec::from_iter(self.leading_section()),
        };

        if let Some(sizes) = &self.sizes {
            // The user has asked for these, so they take the room on the screen.
            details.splice(0..0, sizes.details().into_iter().chain(sections));
            sections = vec![sizes.section()];
        }

        details.extend(self.detail_sections());
        sections.extend(details.into_iter().map(Section::into_detail));
        sections
    }

    /// Returns the section that explains the headline: the phases of a peak, or the edges that cost most.
    fn leading_section(&self) -> Option<Section> {
        match (&self.peak, self.comparisons.first()) {
            (Some(peak), _) => Some(peak::section(self, peak)),
            (None, None) => edges::section(self.placements.first()?, edges::COSTLIEST),
            (None, Some(first)) => {
                edges::added_section(self, first, &answers::ranked(self, first).first()?.name)
            }
        }
    }

    fn detail_sections(&self) -> Vec<Section> {
        let mut sections = Vec::from_iter(self.baseline.iter().flat_map(RunDiff::sections));
        for (index, comparison) in self.comparisons.iter().enumerate() {
            let operations = answers::ranked(self, comparison)
                .into_iter()
                .skip(usize::from(index == 0));
            sections.extend(
                operations.filter_map(|operation| edges::added_section(self, comparison, &operation.name)),
            );
        }
        sections.extend(loads::sections(self));
        sections.push(placements::section(self));
        sections.extend(sizes::usage_section(self));
        sections.extend(
            self.placements
                .iter()
                .map(|placement| operations::section(self, placement)),
        );
        sections.extend(
            self.placements
                .iter()
                .filter_map(|placement| edges::section(placement, usize::MAX)),
        );
        sections.extend(loops::costliest(self).and_then(loops::section));
        sections.extend(queries::sections(self));
        // A peak has this chart with its queues.
        sections.extend(self.peak.is_none().then(|| Section {
            heading: format!("Latency over time{}", self.at_rate()),
            chart: over_time::chart(self, Vec::new()),
            ..Section::default()
        }));
        sections.push(quality::section(self).introduced_by(summary::remarks(self)));
        sections
    }

    /// Returns the options of the command that could remove a warning, or decide an open answer.
    fn helpful_options(&self) -> Vec<&'static str> {
        let is_open = |comparison: &Comparison| {
            let ranked = answers::ranked(self, comparison);
            ranked.first().is_none_or(|operation| {
                operation.metric.verdict == Verdict::Undecided && !operation.metric.may_be_process_variation
            })
        };
        let is_too_fast = self.warnings().iter().any(|warning| {
            matches!(
                warning.kind,
                LoadWarningKind::Overloaded | LoadWarningKind::GeneratorLimited
            )
        });
        let has_failed = self
            .placements
            .iter()
            .any(|placement| placement.errors * 2 > placement.requests);
        let is_undecided = match &self.ranking {
            Some(ranked) => ranked
                .verdict
                .iter()
                .any(|verdict| verdict.decision == Decision::NotKnown),
            None => self.comparisons.iter().any(is_open),
        };
        let lacks_rate = self
            .sizes
            .as_ref()
            .is_some_and(|sizes| sizes.rate_per_s.is_none());
        let is_imprecise = |comparison: &Comparison| summary::missed_goal(self, comparison).is_some();
        let needs_time = !has_failed && self.knee.is_none() && self.ended_by().is_none() && !self.interrupted;
        let options = [
            ("--size-for RATE for cores and replicas", lacks_rate),
            ("more --users", self.generator.ran_out_of_users),
            (
                "a lower --rate",
                is_too_fast && self.knee.is_none() && self.ranking.is_none(),
            ),
            ("a longer --duration", needs_time && is_undecided),
            (
                "a longer --duration for more precision",
                needs_time && !is_undecided && self.comparisons.iter().any(is_imprecise),
            ),
        ];
        options
            .into_iter()
            .filter_map(|(option, helps)| helps.then_some(option))
            .collect()
    }

    /// Returns the measured rate of all placements, as the end of a heading.
    pub(super) fn at_rate(&self) -> String {
        at_rate(&self.placements)
    }

    /// Returns the base and the other placement of a comparison.
    pub(in crate::reports) fn compared(
        &self,
        comparison: &Comparison,
    ) -> Option<(&PlacementResult, &PlacementResult)> {
        let find = |name: &str| self.placements.iter().find(|placement| placement.name == name);
        Some((find(&comparison.base)?, find(&comparison.other)?))
    }

    /// Describes in a short line how the report was measured.
    fn details(&self) -> String {
        if let Some(scale) = &self.scale {
            return scale::description::details(self, scale);
        }
        let scenario = format::scenario(&self.scenario, self.scenario_file.as_deref());
        if self.placements.is_empty() {
            return scenario;
        }

        let length = if self.comparisons.is_empty() {
            format!("{:.1} s", self.block_seconds)
        } else {
            format::plural(self.rounds as u64, "round", "rounds")
        };
        let early = match (self.running, self.interrupted) {
            (true, _) => " · still running",
            (false, true) => " · stopped early",
            (false, false) => "",
        };
        let is_single = self
            .placements
            .iter()
            .all(|placement| placement.operations.iter().all(|only| only.name == self.scenario));
        let load = if is_single { self.scenario.clone() } else { scenario };
        let rate = self.at_rate();
        match self.resilience.as_ref().map(FaultReport::details) {
            None => format!("{length}{rate}{early} · {load}"),
            Some(faults) if self.comparisons.is_empty() => {
                format!("Measured{rate}{early} · {faults} · {load}")
            }
            Some(faults) => format!("{length}{rate}{early} · {faults} · {load}"),
        }
    }
}

/// Returns the rate that these placements were really offered, as the end of a heading. Arrivals are random, so it
/// differs from the planned one.
pub(super) fn at_rate<'p>(placements: impl IntoIterator<Item = &'p PlacementResult>) -> String {
    let rates = placements.into_iter().map(|placement| placement.offered_per_s);
    let mut rates = Vec::from_iter(rates.filter(|rate| *rate > 0.0));
    rates.sort_by(f64::total_cmp);

    let Some((low, high)) = rates.first().zip(rates.last()) else {
        return String::new();
    };
    let [low, high] = [*low, *high].map(format::significant);
    format!(" at {} requests/s", format::range(&low, &high))
}

#[cfg(test)]
mod tests;
