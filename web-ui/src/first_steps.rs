//! Requests of the first steps on the map: traffic for any application, and the placements whose difference is a split.

use cleave_protocol::HandlerName;
use cleave_protocol::api::handlers::{Handler, Remotability};
use cleave_protocol::api::load_tests::{ComparedPlacement, LoadTest, LoadTestRequest, LoadTestState};
use cleave_protocol::api::placement::{Mode, Placement};
use cleave_protocol::api::traces::TraceSummary;

use crate::format;

/// Age from which a trace gives way to one with fewer nodes, so that the offered one has not expired.
const TRACE_AGE_MAX_NS: u64 = 30_000_000_000;

/// Returns true while the map's traffic runs, whichever page has started it. It may be stopped, and changes no placement.
pub fn is_traffic(test: &LoadTest) -> bool {
    test.state == LoadTestState::Running && test.is_traffic
}

/// A split that the user wants to measure.
#[derive(Debug, Clone, PartialEq)]
pub struct Question {
    /// Its load test, without requests.
    pub test: LoadTestRequest,
    /// The handlers that the requests should reach. Empty if any will do.
    pub handlers: Vec<HandlerName>,
    /// What is compared.
    pub subject: String,
}

impl Question {
    /// Asks which cut is best.
    pub fn of_ranking(handlers: Vec<HandlerName>) -> Self {
        Self {
            test: LoadTestRequest {
                rank: true,
                ..LoadTestRequest::default()
            },
            handlers,
            subject: "the monolith and its possible cuts".to_owned(),
        }
    }

    /// Says what the measurement does.
    pub fn course(&self) -> &'static str {
        if self.test.rank {
            "Cleave measures the cost of each cut and kills its process. Then it tests the best one while it is slow or busy."
        } else {
            "The report opens with the costs. Then handlers are killed, slowed down and kept busy, to show what the split brings."
        }
    }

    pub fn of_change(before: &Placement, after: &Placement) -> Self {
        let [base, other] = ComparedPlacement::pair(before, after);
        let new_groups = after.groups.iter().filter(|group| !before.groups.contains(group));
        Self {
            test: LoadTestRequest::for_change(before, after).with_faults(),
            handlers: new_groups
                .flatten()
                .filter(|_| after.mode == Mode::Groups)
                .cloned()
                .collect(),
            subject: format!("“{}” and “{}”", base.name, other.name),
        }
    }

    /// Asks what it costs to split these handlers from each other, or a single one from those that it imports. The others
    /// stay where they are, and so does an entry point with callees. A name stands for the parts of its file too.
    pub fn of_handlers(names: &[HandlerName], all: &[Handler]) -> Self {
        let is_named = |handler: &&Handler| {
            names.contains(&handler.name)
                || handler
                    .part_of
                    .as_ref()
                    .is_some_and(|whole| names.contains(whole))
        };
        let named = || all.iter().filter(is_named);
        let mut imported = Vec::new();
        let mut callers = Vec::from_iter(named());
        while let Some(caller) = callers.pop() {
            for callee in all
                .iter()
                .filter(|callee| caller.providers().any(|name| *name == callee.name))
            {
                if !imported.contains(&callee) {
                    imported.push(callee);
                    callers.push(callee);
                }
            }
        }

        let choices = [
            Vec::from_iter(named().filter(|handler| !handler.callers.is_empty())),
            imported,
            Vec::from_iter(named()),
        ];
        let chosen = choices
            .into_iter()
            .find(|choice| !choice.is_empty())
            .unwrap_or_default();

        // Only `apart` keeps together the handlers that must share a process.
        let mut functions = chosen
            .iter()
            .flat_map(|handler| &handler.exports)
            .flat_map(|export| &export.functions);
        if chosen.is_empty() || functions.any(|function| function.reach == Remotability::LocalOnly) {
            let (together, apart) = compared(&Placement::default(), None);
            return Self {
                handlers: names.to_vec(),
                ..Self::of_change(&together, &apart)
            };
        }

        let handlers = Vec::from_iter(chosen.iter().map(|handler| handler.name.clone()));
        let listed = format::list(&Vec::from_iter(handlers.iter().map(HandlerName::as_str)));
        Self {
            test: LoadTestRequest {
                split: handlers.iter().cloned().map(Into::into).collect(),
                ..LoadTestRequest::default()
            }
            .with_faults(),
            handlers,
            subject: format!("the monolith and the split of {listed}"),
        }
    }
}

/// Returns true if `trace` shows a call between processes of Cleave at least as well as `known`.
pub fn is_better_crossing(trace: &TraceSummary, known: Option<&TraceSummary>) -> bool {
    let replaces = |known: &TraceSummary| {
        trace.nodes >= known.nodes || trace.start_unix_ns > known.start_unix_ns + TRACE_AGE_MAX_NS
    };
    // Traces of other programs have no placement.
    trace.nodes > 1 && !trace.placement.is_empty() && known.is_none_or(replaces)
}

/// Returns both sides of the change that has led to the current split. Without one, returns one process and a split:
/// the current one, or else a process for each handler.
pub fn compared(current: &Placement, last_change: Option<(Placement, Placement)>) -> (Placement, Placement) {
    if let Some(change) = last_change.filter(|(_, after)| after == current && after.mode != Mode::Together) {
        return change;
    }

    let with = |mode| {
        let plain = Placement {
            mode,
            ..Placement::default()
        };
        plain.with_transport_options(current.transport_options())
    };
    match current.mode {
        Mode::Together => (current.clone(), with(Mode::Apart)),
        Mode::Apart | Mode::Groups => (with(Mode::Together), current.clone()),
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::handlers::{Caller, HandlerState};

    use super::*;
    use crate::headlines::tests::handler;

    #[test]
    fn parts_are_split_off_with_their_file() {
        let name = |text: &str| text.parse::<HandlerName>().unwrap();
        let callee = |callee, caller, part_of: Option<&str>| Handler {
            callers: vec![Caller {
                handler: name(caller),
                interface: "app:all/calls".parse().unwrap(),
                functions: Vec::new(),
                queued: false,
            }],
            part_of: part_of.map(name),
            ..handler(callee, HandlerState::Serving)
        };
        let all = [
            handler("gateway", HandlerState::Serving),
            callee("pricing", "gateway", None),
            callee("pricing-tax", "pricing", Some("pricing")),
            callee("other-part", "other", Some("other")),
        ];

        let question = Question::of_handlers(&["gateway", "pricing"].map(name), &all);

        assert_eq!(
            question.test.split,
            ["pricing", "pricing-tax"].map(|text| cleave_protocol::Cut::from(name(text)))
        );
    }

    #[test]
    fn cost_is_that_of_the_last_change_or_else_of_the_whole_split() {
        use Mode::{Apart, Groups, Together};
        let with = |mode| Placement {
            mode,
            ..Placement::default()
        };
        let pair = |(before, after)| (with(before), with(after));

        for (current, change, expected) in [
            (Together, None, (Together, Apart)),
            (Together, Some((Groups, Together)), (Together, Apart)),
            (Groups, None, (Together, Groups)),
            (Groups, Some((Apart, Groups)), (Apart, Groups)),
            (Apart, Some((Together, Groups)), (Together, Apart)),
        ] {
            assert_eq!(compared(&with(current), change.map(pair)), pair(expected));
        }
    }
}
