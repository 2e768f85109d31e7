//! `LeftOut`: a handler that is in no measured cut, why that is, and how a user gets it judged. Pure.

use std::collections::BTreeMap;

use cleave_protocol::{Cut, HandlerName};
use cleave_report::format::{list, plural};
use serde::{Deserialize, Serialize};

use crate::candidates::CUTS_MAX;
use crate::survey::Handlers;

/// Most handlers that a sentence names. More would not fit on one screen.
const NAMED_MAX: usize = 8;

/// A handler that is in no measured cut.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    pub handler: HandlerName,
    pub reason: Reason,
}

/// Why a handler is in no measured cut. It is serialized as its clause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Reason {
    NotReached,
    OnlyHandler,
    Bound,
    SameSplit,
    TooMany,
    /// The clause of a run that another version has stored.
    Other(String),
}

impl LeftOut {
    /// Returns true if nothing is known about the handler. Beyond the limit of cuts, traces have shown a smaller gain.
    pub(super) fn is_unreached(&self) -> bool {
        self.reason == Reason::NotReached
    }
}

impl Reason {
    /// Returns the clause for one handler. Stored runs have these texts, so a changed one would lose its remedy there.
    pub fn as_str(&self) -> &str {
        match self {
            Self::NotReached => "no request reaches it",
            Self::OnlyHandler => "it is the only handler",
            Self::Bound => "its calls cannot leave the process",
            Self::SameSplit => "a measured cut gives the same split",
            Self::TooMany => "a ranking measures at most eight cuts",
            Self::Other(clause) => clause,
        }
    }

    /// Returns the clause in the number of its handlers.
    fn clause(&self, handlers: &[&HandlerName]) -> &str {
        match self {
            Self::NotReached if handlers.len() > 1 => "no request reaches them",
            Self::Bound if handlers.len() > 1 => "their calls cannot leave the process",
            _ => self.as_str(),
        }
    }
}

impl From<String> for Reason {
    fn from(clause: String) -> Self {
        let known = [
            Self::NotReached,
            Self::OnlyHandler,
            Self::Bound,
            Self::SameSplit,
            Self::TooMany,
        ];
        let found = known.into_iter().find(|reason| reason.as_str() == clause);
        found.unwrap_or(Self::Other(clause))
    }
}

impl From<Reason> for String {
    fn from(reason: Reason) -> Self {
        reason.as_str().to_owned()
    }
}

/// Returns the deployed handlers that are in none of the cuts.
pub fn find(reached: &Handlers, deployed: &[HandlerName], cuts: &[Cut]) -> Vec<LeftOut> {
    let stays_alone = |handler: &HandlerName| {
        let moves_all_others = |cut: &Cut| {
            reached
                .iter()
                .all(|other| other == handler || cut.contains(other))
        };
        cuts.iter().any(moves_all_others)
    };
    let reason = |handler: &HandlerName| match cuts {
        _ if !reached.contains(handler) => Reason::NotReached,
        [] if deployed.len() == 1 => Reason::OnlyHandler,
        [] => Reason::Bound,
        // Below the limit, a candidate is dropped only for another name of its split.
        _ if cuts.len() < CUTS_MAX || stays_alone(handler) => Reason::SameSplit,
        _ => Reason::TooMany,
    };

    let measured = Cut::handlers_of(cuts);
    let others = deployed.iter().filter(|handler| !measured.contains(handler));
    others
        .map(|handler| LeftOut {
            handler: handler.clone(),
            reason: reason(handler),
        })
        .collect()
}

/// Names the handlers that the verdict does not cover, with each reason and its remedy. `None` if it covers all.
pub fn not_judged(left_out: &[LeftOut]) -> Option<String> {
    let mut groups = by_reason(left_out);
    // A measured cut or the traces have judged these.
    groups.retain(|(reason, _)| !matches!(reason, Reason::SameSplit | Reason::TooMany));

    let sentences = groups.iter().map(|(reason, handlers)| {
        let sentence = format!(
            "Not judged: {}, because {}.",
            some_of(handlers),
            reason.clause(handlers)
        );
        if matches!(reason, Reason::NotReached) {
            format!("{sentence} Add requests that do (--scenario).")
        } else {
            sentence
        }
    });
    sentences.reduce(|first, second| format!("{first} {second}"))
}

/// Names all handlers that are in no cut, each with its reason.
pub fn complete_list(left_out: &[LeftOut]) -> Option<String> {
    let groups: Vec<String> = by_reason(left_out)
        .iter()
        .map(|(reason, handlers)| format!("{} ({})", list(handlers), reason.clause(handlers)))
        .collect();
    (!groups.is_empty()).then(|| format!("In no measured cut: {}.", groups.join("; ")))
}

/// Returns the handlers of each reason, in the alphabetical order of the clauses.
fn by_reason(left_out: &[LeftOut]) -> Vec<(&Reason, Vec<&HandlerName>)> {
    let mut groups: BTreeMap<&str, (&Reason, Vec<&HandlerName>)> = BTreeMap::new();
    for LeftOut { handler, reason } in left_out {
        let group = groups.entry(reason.as_str());
        let (_, handlers) = group.or_insert_with(|| (reason, Vec::new()));
        handlers.push(handler);
    }
    groups.into_values().collect()
}

fn some_of(handlers: &[&HandlerName]) -> String {
    let (named, others) = handlers.split_at(handlers.len().min(NAMED_MAX));
    let others = (!others.is_empty()).then(|| plural(others.len() as u64, "other", "others"));
    list(&Vec::from_iter(
        named.iter().map(ToString::to_string).chain(others),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_traces::names;

    fn left_out(reached: &str, deployed: &str, cuts: &str) -> Vec<LeftOut> {
        let cuts: Vec<Cut> = cuts.split_whitespace().map(|cut| cut.parse().unwrap()).collect();
        find(&Handlers::from_iter(names(reached)), &names(deployed), &cuts)
    }

    #[test]
    fn stored_clause_keeps_its_reason_and_its_text() {
        for (clause, reason) in [
            ("no request reaches it", Reason::NotReached),
            ("it is the only handler", Reason::OnlyHandler),
            ("its calls cannot leave the process", Reason::Bound),
            ("a measured cut gives the same split", Reason::SameSplit),
            ("a ranking measures at most eight cuts", Reason::TooMany),
            ("it is new", Reason::Other("it is new".to_owned())),
        ] {
            assert_eq!(Reason::from(clause.to_owned()), reason);
            assert_eq!(String::from(reason), clause);
        }
    }

    #[test]
    fn handler_that_a_cut_leaves_alone_is_judged_and_those_without_requests_are_not() {
        let found = left_out("cart+web", "ad+cart+tax+web", "cart");
        assert_eq!(
            not_judged(&found).unwrap(),
            "Not judged: ad and tax, because no request reaches them. Add requests that do (--scenario)."
        );
        assert_eq!(
            complete_list(&found).unwrap(),
            "In no measured cut: web (a measured cut gives the same split); ad and tax (no request reaches them)."
        );
        assert_eq!(not_judged(&left_out("cart+web", "cart+web", "cart")), None);
    }

    #[test]
    fn only_the_complete_list_has_handlers_beyond_the_limit_of_cuts() {
        let all = "a+b+c+d+e+f+g+h+i+web";
        let found = left_out(all, all, "a b c d e f g h");
        assert_eq!(not_judged(&found), None);
        assert_eq!(
            complete_list(&found).unwrap(),
            "In no measured cut: i and web (a ranking measures at most eight cuts)."
        );
    }

    #[test]
    fn only_the_complete_list_names_many_handlers() {
        let found = left_out("web+x", "a+b+c+d+e+f+g+h+i+j+web+x", "x");
        assert!(not_judged(&found).unwrap().contains("g, h and 2 others, because"));
        assert!(complete_list(&found).unwrap().contains("h, i and j"));
    }

    #[test]
    fn ranking_without_cuts_has_a_reason_and_no_remedy() {
        assert_eq!(
            not_judged(&left_out("web", "web", "")).unwrap(),
            "Not judged: web, because it is the only handler."
        );
        assert_eq!(
            not_judged(&left_out("a+web", "a+web", "")).unwrap(),
            "Not judged: a and web, because their calls cannot leave the process."
        );
    }
}
