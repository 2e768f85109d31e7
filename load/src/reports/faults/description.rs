//! Describes for people what the sides bring when a handler fails: a verdict, its figures, and one row per handler.

use std::collections::BTreeSet;

use cleave_common::statistics::{Verdict, mean};
use cleave_protocol::HandlerName;
use cleave_report::document::{Cell, Section, Table, Tone};
use cleave_report::format;

use super::{Busy, BusyOutcome, FaultKind, FaultReport, Impact, Recovery, judge_shares};

/// Most names of operations in a cell.
const NAMES_MAX: usize = 2;
/// Most results of busy handlers that fit on one screen.
const BUSY_MAX: usize = 2;
const ISOLATION: &str = "Cleave's monolith already isolates traps, endless loops, leaks and deployments; an ordinary monolith does not.";

/// One kind of fault on all sides. It covers only handlers that had it on each side, which a stopped run can lack.
struct Row<'r> {
    kind: FaultKind,
    handlers: Vec<&'r HandlerName>,
    /// In the order of the sides.
    results: Vec<SideResult>,
}

struct SideResult {
    /// The mean over the handlers.
    success_share: Option<f64>,
    /// Standard error of that mean, at most.
    success_error: f64,
    /// The longest of any handler.
    recovery: Option<Recovery>,
}

/// How the successful requests of a side differ from those of its base.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Gain {
    More,
    Fewer,
    None,
    Unknown,
}

impl FaultReport {
    /// Returns one sentence for each kind of fault.
    pub(in crate::reports) fn sentences(&self) -> Vec<String> {
        let sentence = |row: Row<'_>| {
            let results = row.results.iter().zip(self.sides());
            let shares = results.map(|(result, side)| format!("{} in {side}", percent(result.success_share)));
            let mean = if row.handlers.len() > 1 { " on average" } else { "" };
            format!(
                "Requests that still succeed{mean} while {}: {}.",
                row.condition(),
                format::list(&Vec::from_iter(shares))
            )
        };
        let busy = self.busy.iter().map(Busy::sentence_with_price);
        self.rows().into_iter().map(sentence).chain(busy).collect()
    }

    /// Says in two short sentences what the only split brings while its handlers are busy or slow.
    pub fn brief(&self) -> String {
        let busy = self.busy.first().map(Busy::sentence);
        let slow = self.rows().into_iter().find(|row| row.kind == FaultKind::Slow);
        let slow = slow.and_then(|row| {
            let [base, split] = row.results.as_slice() else {
                return None;
            };
            let [before, after] = [base, split].map(|result| result.success_share);
            let [before, after] = [before?, after?].map(|share| percent(Some(share)));
            let other = if before == after {
                "on both sides".to_owned()
            } else {
                format!("instead of {before}")
            };
            Some(format!("While {}, {after} succeed {other}.", row.condition()))
        });
        Vec::from_iter(busy.into_iter().chain(slow)).join(" ")
    }

    /// Says what the other sides bring. Each is compared with the first one that has its setting of the policies, so
    /// that a split gets no credit for these, or else with the very first.
    pub(in crate::reports) fn verdict(&self) -> String {
        let mut splits = Vec::from_iter(self.sides().into_iter().skip(1));
        for busy in &self.busy {
            if !splits.contains(&busy.side.as_str()) {
                splits.push(&busy.side);
            }
        }

        let verdicts = splits
            .into_iter()
            .map(|name| format!("What {name} brings: {}.", self.benefits(name)));
        let text = verdicts.reduce(|first, next| format!("{first} {next}"));
        text.unwrap_or_else(|| {
            "What a split brings is not known: the run ended before the split had a fault.".to_owned()
        })
    }

    fn benefits(&self, side: &str) -> String {
        let [more, fewer, same] =
            [Gain::More, Gain::Fewer, Gain::None].map(|gain| self.failures_with(side, gain));
        let outcomes = [
            BusyOutcome::Protected,
            BusyOutcome::Harmed,
            BusyOutcome::Same,
            BusyOutcome::NotProtected,
        ];
        let [faster, slower, equal, no_faster] = outcomes.map(|outcome| self.busy_with(side, outcome));
        let clauses = |parts: [(&str, Option<String>); 2]| {
            let clauses = parts
                .into_iter()
                .filter_map(|(effect, when)| Some(format!("{effect} {}", when?)));
            clauses.reduce(|first, next| format!("{first}, and {next}"))
        };

        let fewer_text = if more.is_some() { "fewer" } else { "fewer requests succeed" };
        let gains = clauses([("more requests succeed", more), ("the others are faster", faster)]);
        let losses = clauses([(fewer_text, fewer), ("the others are slower", slower)]);
        let same = same.map(|when| format!("nothing {when}"));
        let equal = equal.map(|when| format!("no noticeable gain in this run {when}"));
        let no_faster = no_faster.map(|when| format!("no noticeable gain {when}, and perhaps a loss"));
        match (gains, losses, same.or(no_faster).or(equal)) {
            (Some(gains), None, _) => gains,
            (Some(gains), Some(losses), _) => format!("{gains}, but {losses}"),
            (None, Some(losses), _) => format!("nothing; {losses}"),
            (None, None, Some(measured)) => measured,
            (None, None, None) if self.impacts.is_empty() => "not known".to_owned(),
            (None, None, None) => "not known; the faults need more time, requests or users".to_owned(),
        }
    }

    /// Names the faults during which a side has this gain: `while ad is killed or slow`.
    fn failures_with(&self, name: &str, gain: Gain) -> Option<String> {
        let sides = self.sides();
        let side = sides.iter().position(|side| *side == name)?;
        let policies = |side: &str| self.impacts.iter().find(|impact| impact.side == side)?.policies;
        let base = sides[..side]
            .iter()
            .position(|other| policies(other) == policies(name))
            .unwrap_or(0);

        let meant = Vec::from_iter(self.rows().into_iter().filter(|row| row.gain(base, side) == gain));
        let kinds = Vec::from_iter(meant.iter().map(|row| row.kind.as_str()));
        Some(format!(
            "while {} is {}",
            meant.first()?.subject(),
            kinds.join(" or ")
        ))
    }

    /// Names the busy handlers with which a side has this outcome: `while ad or cart is busy`.
    fn busy_with(&self, side: &str, outcome: BusyOutcome) -> Option<String> {
        let meant = self
            .busy
            .iter()
            .filter(|busy| busy.side == side && busy.outcome == outcome);
        let subjects = meant
            .map(Busy::subject)
            .reduce(|first, next| format!("{first} or {next}"))?;
        Some(format!("while {subjects} is busy"))
    }

    /// Returns the verdict with its figures.
    pub(in crate::reports) fn conclusion(&self) -> Section {
        let busy = self.busy.iter().filter(|_| self.busy.len() <= BUSY_MAX);
        self.conclusion_with(busy.map(Busy::sentence_with_price).collect())
    }

    /// Returns the conclusion about the only split, without the sentence that [`Self::brief`] has about busy handlers.
    pub(in crate::reports) fn conclusion_after_brief(&self) -> Section {
        self.conclusion_with(Vec::from_iter(self.busy.first().and_then(Busy::price)))
    }

    fn conclusion_with(&self, busy: Vec<String>) -> Section {
        let verdict = self.verdict();
        let heading = verdict.trim_end_matches('.');
        if self.impacts.is_empty() {
            return Section::with_paragraphs(heading, busy);
        }

        let mut table = self.table(
            ("succeeding while", "The fault. For several handlers, the mean share and the longest recovery."),
            "The share of the requests that succeed during the fault, of those that do without it. Then the time from \
             the end of the fault until all work again.",
        );
        for row in self.rows() {
            let cells = row.results.iter().map(|result| {
                let text = percent(result.success_share) + &recovery(result.recovery);
                Cell::new(text, Tone::Strong)
            });
            table.row([Cell::from(row.condition())].into_iter().chain(cells));
        }
        Section::with_table(heading, table).introduced_by(busy.into_iter().chain([ISOLATION.to_owned()]))
    }

    /// Returns a table for each kind of fault, with one row per handler.
    pub(in crate::reports) fn sections(&self) -> Vec<Section> {
        let kinds = BTreeSet::from_iter(self.impacts.iter().map(|impact| impact.fault));
        let mut sections = Vec::from_iter(kinds.into_iter().map(|kind| self.section(kind)));
        if self.busy.len() > BUSY_MAX {
            let sentences = self.busy.iter().map(Busy::sentence_with_price).collect();
            sections.push(Section::with_paragraphs(
                "The other operations while a handler is busy",
                sentences,
            ));
        }
        sections.extend(self.busy.iter().filter_map(Busy::section));
        sections
    }

    /// Describes in a few words how the faults were measured.
    pub(in crate::reports) fn details(&self) -> String {
        let [fault, patience] = [self.fault_seconds, self.patience_seconds].map(seconds);
        let faults = if self.impacts.is_empty() {
            String::new()
        } else {
            format!("faults of {fault} · ")
        };
        format!("{faults}visitors give up after {patience}")
    }

    fn section(&self, kind: FaultKind) -> Section {
        let mut table = self.table(
            ("handler", "The handler into which the fault was injected."),
            "The share of the requests that still succeed, the time to recover, and the operations that fail.",
        );
        for handler in self.handlers() {
            let cells = self
                .sides()
                .into_iter()
                .map(|side| match self.find(kind, side, handler) {
                    None => Cell::new("—", Tone::Soft),
                    Some(impact) if impact.broken_operations().is_empty() => {
                        Cell::new(impact.effect(), Tone::Good)
                    }
                    Some(impact) => Cell::new(impact.effect(), Tone::Bad),
                });
            table.row([Cell::from(handler.as_str())].into_iter().chain(cells));
        }

        let explanation = match kind {
            FaultKind::Killed => {
                "The process of the handler is down, with all handlers in it. Of replicas, one is down."
            }
            FaultKind::Slow => "Each call of the handler takes longer than visitors wait.",
            FaultKind::Overloaded | FaultKind::Busy => {
                "The calls of the handler need all cores. A process gives such calls all but one."
            }
        };
        let heading = format!("Requests that succeed while a handler is {kind}");
        Section::with_table(&heading, table).introduced_by([explanation])
    }

    /// Returns a table with a first column, and one for each side.
    fn table(&self, first: (&str, &'static str), explanation: &'static str) -> Table {
        let sides = self.sides().into_iter().map(|side| (side, explanation));
        Table::new(&Vec::from_iter([first].into_iter().chain(sides)))
    }

    fn rows(&self) -> Vec<Row<'_>> {
        let sides = self.sides();
        let row = |kind| {
            let is_complete =
                |handler: &&HandlerName| sides.iter().all(|side| self.find(kind, side, handler).is_some());
            let handlers = Vec::from_iter(self.handlers().into_iter().filter(is_complete));
            let result = |side: &&str| {
                let impacts = || {
                    handlers
                        .iter()
                        .filter_map(|handler| self.find(kind, side, handler))
                };
                let shares: Option<Vec<f64>> = impacts().map(|impact| impact.success_share).collect();
                SideResult {
                    success_share: shares.as_deref().map(mean),
                    success_error: mean(&Vec::from_iter(impacts().map(|impact| impact.success_error))),
                    recovery: impacts().try_fold(Recovery::default(), |longest, impact| {
                        Some(impact.recovery?.longer(longest))
                    }),
                }
            };
            let results = sides.iter().map(result).collect();
            (!handlers.is_empty()).then_some(Row {
                kind,
                handlers,
                results,
            })
        };
        FaultKind::FAILURES.into_iter().filter_map(row).collect()
    }

    fn sides(&self) -> Vec<&str> {
        let mut sides = Vec::from_iter(self.impacts.iter().map(|impact| impact.side.as_str()));
        sides.dedup();
        sides
    }
}

impl Row<'_> {
    fn gain(&self, base: usize, side: usize) -> Gain {
        let [base, side] = [&self.results[base], &self.results[side]];
        let error = base.success_error.hypot(side.success_error);
        let shares = base.success_share.zip(side.success_share);
        match shares.map(|(base, side)| judge_shares(side - base, error)) {
            Some(Verdict::Same) => Gain::None,
            Some(Verdict::Longer) => Gain::More,
            Some(Verdict::Shorter) => Gain::Fewer,
            Some(Verdict::Undecided) | None => Gain::Unknown,
        }
    }

    fn subject(&self) -> &str {
        match self.handlers.as_slice() {
            [only] => only.as_str(),
            _ => "a handler",
        }
    }

    fn condition(&self) -> String {
        format!("{} is {}", self.subject(), self.kind)
    }
}

impl Impact {
    /// Returns the names of the operations that failed more often than without the fault.
    fn broken_operations(&self) -> Vec<&str> {
        let broken = self
            .operations
            .iter()
            .filter(|operation| operation.outage_seconds != Some(0.0));
        broken.map(|operation| operation.name.as_str()).collect()
    }

    /// Describes the effect: `96 %, back in 0.10–0.12 s; fails: check out`.
    pub(crate) fn effect(&self) -> String {
        let broken = self.broken_operations();
        let names = match broken.len() {
            0 => String::new(),
            // The share says it all.
            _ if self.operations.len() == 1 || self.success_share == Some(0.0) => String::new(),
            count if count > NAMES_MAX => format!("; {count} operations fail"),
            _ => format!("; fails: {}", broken.join(", ")),
        };
        let fallbacks = match self.fallbacks.unwrap_or_default() {
            0 => String::new(),
            count => format!(" ({})", format::plural(count, "fallback", "fallbacks")),
        };
        percent(self.success_share) + &recovery(self.recovery) + &names + &fallbacks
    }
}

/// Formats a share without decimals, which a few hundred requests cannot support.
fn percent(share: Option<f64>) -> String {
    match share {
        None => "not known".to_owned(),
        Some(share) => format::whole_percent(share.min(1.0)),
    }
}

/// Describes the time to recover, as the end of a cell.
fn recovery(recovery: Option<Recovery>) -> String {
    match recovery {
        None => ", not back at the end".to_owned(),
        Some(Recovery { max_seconds: 0.0, .. }) => String::new(),
        Some(Recovery {
            min_seconds,
            max_seconds,
        }) => format!(", back in {min_seconds:.2}–{:.2} s", max_seconds.max(0.01)),
    }
}

fn seconds(seconds: f64) -> String {
    format::duration_f64(seconds * 1e9)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::faults::OperationImpact;

    fn report(results: &[(&str, FaultKind, &str, f64)]) -> FaultReport {
        let impact = |&(side, fault, handlers, share): &(&str, FaultKind, &str, f64)| Impact {
            side: side.to_owned(),
            fault,
            handlers: handlers.split(' ').map(|name| name.parse().unwrap()).collect(),
            success_share: Some(share),
            recovery: Some(Recovery {
                min_seconds: 0.2,
                max_seconds: 0.25,
            }),
            ..Impact::default()
        };
        FaultReport {
            impacts: results.iter().map(impact).collect(),
            ..FaultReport::default()
        }
    }

    #[test]
    fn verdict_says_whether_the_split_brings_anything() {
        for (killed, slow, expected) in [
            (0.9, 0.5, "more requests succeed while ad is killed"),
            (0.02, 0.5, "nothing while ad is killed or slow"),
            (0.0, 0.3, "nothing; fewer requests succeed while ad is slow"),
            (
                0.9,
                0.3,
                "more requests succeed while ad is killed, but fewer while ad is slow",
            ),
        ] {
            let report = report(&[
                ("together", FaultKind::Killed, "ad", 0.0),
                ("together", FaultKind::Slow, "ad", 0.5),
                ("apart", FaultKind::Killed, "ad", killed),
                ("apart", FaultKind::Slow, "ad", slow),
            ]);
            assert_eq!(report.verdict(), format!("What apart brings: {expected}."));
        }
    }

    #[test]
    fn busy_handler_is_part_of_the_verdict() {
        let mut report = report(&[
            ("together", FaultKind::Slow, "ad", 0.5),
            ("apart", FaultKind::Slow, "ad", 0.5),
        ]);
        for (outcome, expected) in [
            (BusyOutcome::Protected, "the others are faster while ad is busy"),
            (
                BusyOutcome::Harmed,
                "nothing; the others are slower while ad is busy",
            ),
            (BusyOutcome::TooFewCores, "nothing while ad is slow"),
        ] {
            report.busy = vec![Busy {
                handlers: vec!["ad".parse().unwrap()],
                side: "apart".to_owned(),
                outcome,
                ..Busy::default()
            }];
            assert_eq!(report.verdict(), format!("What apart brings: {expected}."));
        }
        assert_eq!(
            report.brief(),
            "What a busy ad does to the others is not known: the machine has too few free cores. While ad is slow, 50 % \
             succeed on both sides."
        );

        report.impacts.clear();
        let conclusion = report.conclusion();
        assert_eq!(conclusion.heading, "What apart brings: not known");
        assert_eq!(conclusion.paragraphs, [report.busy[0].sentence()]);

        report.busy[0].outcome = BusyOutcome::Same;
        assert_eq!(
            report.verdict(),
            "What apart brings: no noticeable gain in this run while ad is busy."
        );

        report.busy[0].outcome = BusyOutcome::NotProtected;
        assert!(report.verdict().ends_with("is busy, and perhaps a loss."));
    }

    #[test]
    fn split_gets_no_credit_for_noise_or_for_policies() {
        let sides = [("a", 0.2), ("a on", 0.9), ("b", 0.3), ("b on", 0.9)];
        let mut report = report(&sides.map(|(side, share)| (side, FaultKind::Slow, "ad", share)));
        for impact in &mut report.impacts {
            impact.policies = Some(impact.side.ends_with("on"));
            impact.success_error = 0.05;
        }

        let verdict = report.verdict();
        for expected in ["a on brings: more", "b brings: not known", "b on brings: nothing"] {
            assert!(verdict.contains(expected), "{verdict}");
        }
    }

    #[test]
    fn effect_names_operations_that_all_fail_in_part() {
        let operations = ["home", "search"].map(|name| OperationImpact {
            name: name.to_owned(),
            ..OperationImpact::default()
        });
        let impact = Impact {
            success_share: Some(0.42),
            recovery: Some(Recovery {
                min_seconds: 0.0,
                max_seconds: 0.002,
            }),
            operations: operations.into(),
            ..Impact::default()
        };
        assert_eq!(impact.effect(), "42 %, back in 0.00–0.01 s; fails: home, search");
    }

    #[test]
    fn stopped_run_compares_only_what_all_sides_had() {
        let mut report = report(&[
            ("together", FaultKind::Killed, "ad cart email", 0.0),
            ("together", FaultKind::Slow, "ad", 1.0),
            ("apart", FaultKind::Killed, "ad", 1.0),
            ("apart", FaultKind::Killed, "cart", 0.2),
        ]);
        assert_eq!(
            report.sentences(),
            [
                "Requests that still succeed on average while a handler is killed: 0 % in together and 60 % in apart."
            ]
        );
        assert_eq!(
            report.conclusion().table.unwrap().rows[0][2].text,
            "60 %, back in 0.20–0.25 s"
        );

        report.impacts.truncate(2);
        assert!(report.verdict().contains("not known"));
    }
}
