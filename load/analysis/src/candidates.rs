//! Chooses the cuts that a ranking measures. Pure.
//!
//! Traces only select. They overrate a handler that waits, and do not know what a remote call costs, so the verdict uses
//! their times only as an upper bound.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use cleave_protocol::{Cut, HandlerName};

use crate::survey::{Handlers, Survey};
use crate::verdict::GAIN_PER_HANDLER;
use crate::verdict::gain::Shares;

/// Largest number of cuts in one ranking.
pub const CUTS_MAX: usize = 8;

/// Returns the typed cuts, and then the most promising others. `bound` has the handlers that no placement can separate.
pub fn choose(survey: &Survey, bound: &[Handlers], typed: &[Cut]) -> Vec<Cut> {
    let reached = survey.reached();
    let mut proposed: Vec<Cut> = propose(survey, bound)
        .into_iter()
        .filter(|handlers| !handlers.is_superset(&reached))
        .filter_map(Cut::new)
        .collect();

    // One split can have two names. Users look for the handlers that they would split off, not for the entry point.
    let mut inner = proposed.clone();
    inner.retain(|cut| leaves_entries(survey, cut));
    proposed
        .retain(|cut| inner.contains(cut) || !inner.iter().any(|other| is_same_split(&reached, cut, other)));
    proposed.sort_by_cached_key(|cut| Reverse(promise(survey, cut)));

    let mut chosen: Vec<Cut> = Vec::new();
    for cut in typed {
        if !chosen.contains(cut) {
            chosen.push(cut.clone());
        }
    }
    for cut in proposed {
        let is_known = chosen.iter().any(|other| is_same_split(&reached, &cut, other));
        if !is_known && chosen.len() < CUTS_MAX {
            chosen.push(cut);
        }
    }
    chosen
}

/// Returns each handler alone, with the users of its tables, with its chatty partners, and with both. Each of these also
/// comes with its private callees.
fn propose(survey: &Survey, bound: &[Handlers]) -> BTreeSet<Handlers> {
    let tables: Vec<Handlers> = survey
        .statements
        .tables()
        .map(|table| table.users.into_iter().map(|user| user.handler).collect())
        .collect();
    let chatty: Vec<Handlers> = survey.chatty_pairs.iter().cloned().collect();
    let kinds_of_ties = [
        bound.to_vec(),
        [bound, &tables].concat(),
        [bound, &chatty].concat(),
        [bound, &tables, &chatty].concat(),
    ];

    let mut proposed = BTreeSet::new();
    for handler in survey.reached() {
        for ties in &kinds_of_ties {
            let group = with_ties([handler.clone()].into(), ties);
            proposed.insert(with_ties(with_private_callees(survey, group.clone()), ties));
            proposed.insert(group);
        }
    }
    proposed
}

fn with_ties(mut group: Handlers, ties: &[Handlers]) -> Handlers {
    while let Some(tie) = ties
        .iter()
        .find(|tie| !tie.is_disjoint(&group) && !tie.is_subset(&group))
    {
        group.extend(tie.iter().cloned());
    }
    group
}

/// Adds the handlers that only the group calls.
fn with_private_callees(survey: &Survey, mut group: Handlers) -> Handlers {
    let is_private = |handler: &HandlerName, group: &Handlers| {
        let mut edges = survey.calls.keys();
        !survey.entries.contains(handler)
            && edges.all(|(caller, callee)| callee != handler || group.contains(caller))
    };

    while let Some((_, callee)) = survey
        .calls
        .keys()
        .find(|(_, callee)| !group.contains(callee) && is_private(callee, &group))
    {
        group.insert(callee.clone());
    }
    group
}

/// Orders cuts by the gain that the verdict would see. Of two equal ones, it prefers the one that leaves the entry points.
fn promise(survey: &Survey, cut: &Cut) -> (bool, i64, bool) {
    let handlers = cut.handlers();
    let shares = Shares {
        time: survey.work_share(handlers),
        spared: 1.0 - survey.request_share(handlers),
    };

    let gain = shares.gain() - GAIN_PER_HANDLER * handlers.len() as f64;
    (
        shares.why_no_gain().is_none(),
        (gain * 1_000.0).round() as i64,
        leaves_entries(survey, cut),
    )
}

fn leaves_entries(survey: &Survey, cut: &Cut) -> bool {
    !survey.entries.iter().any(|entry| cut.contains(entry))
}

/// Returns true if two cuts put the same handlers together: they are equal, or one moves what the other leaves.
fn is_same_split(reached: &Handlers, cut: &Cut, other: &Cut) -> bool {
    let agrees = |handler: &HandlerName| cut.contains(handler) == other.contains(handler);
    reached.iter().all(agrees) || !reached.iter().any(agrees)
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::traces::SpanRow;

    use super::*;
    use crate::test_traces::{called, names, request, writes};

    /// Returns the survey of equally frequent operations, each with these calls.
    fn survey(operations: &[Vec<Vec<SpanRow>>]) -> Survey {
        let trials: Vec<_> = operations
            .iter()
            .map(|calls| vec![vec![request(calls)]])
            .collect();
        Survey::new(&vec![1.0 / trials.len() as f64; trials.len()], &trials)
    }

    fn chosen(survey: &Survey, bound: &[&str], typed: &[&str]) -> Vec<String> {
        let bound: Vec<Handlers> = bound
            .iter()
            .map(|text| Handlers::from_iter(names(text)))
            .collect();
        let typed: Vec<Cut> = typed.iter().map(|text| text.parse().unwrap()).collect();
        choose(survey, &bound, &typed)
            .iter()
            .map(Cut::to_string)
            .collect()
    }

    #[test]
    fn rare_and_heavy_handler_comes_first() {
        let page = vec![called("web", "prices", 50)];
        let survey = survey(&[
            page.clone(),
            page.clone(),
            page,
            vec![called("web", "reports", 600)],
        ]);
        assert_eq!(chosen(&survey, &[], &[]), ["reports", "web", "prices"]);
    }

    #[test]
    fn chatty_pair_moves_together_although_others_call_both() {
        let mut quote = vec![called("web", "pricing", 200)];
        quote.extend(vec![called("pricing", "stock", 40); 5]);
        let others = vec![called("web", "stock", 40), called("web", "users", 100)];
        assert_eq!(
            chosen(&survey(&[quote.clone(), others.clone()]), &[], &[])[0],
            "pricing+stock"
        );

        quote.pop();
        let cuts = chosen(&survey(&[quote, others]), &[], &[]);
        assert!(!cuts.contains(&"pricing+stock".to_owned()), "{cuts:?}");
    }

    #[test]
    fn users_of_a_table_move_together() {
        let order = vec![called("web", "orders", 2_000), writes("orders", "items")];
        let count = vec![called("web", "stock", 2_000), writes("stock", "items")];
        let survey = survey(&[order, count, vec![called("web", "users", 10)], Vec::new()]);
        assert_eq!(chosen(&survey, &[], &[])[0], "orders+stock");
    }

    #[test]
    fn handler_takes_only_its_private_callees() {
        let order = vec![
            called("web", "checkout", 1_000),
            called("checkout", "payment", 1_000),
            called("payment", "fraud", 1_000),
            called("checkout", "cart", 10),
        ];
        let survey = survey(&[order, vec![called("web", "cart", 10)], Vec::new()]);
        assert_eq!(
            chosen(&survey, &[], &[])[..2],
            ["checkout+fraud+payment", "fraud+payment"]
        );
    }

    #[test]
    fn bound_handlers_are_never_separated() {
        let survey = survey(&[vec![called("web", "a", 2_000)], vec![called("web", "b", 100)]]);
        assert_eq!(chosen(&survey, &["a+unused"], &[]), ["a+unused", "web", "b"]);
        assert_eq!(chosen(&survey, &["a+b+web"], &[]), [""; 0]);
    }

    #[test]
    fn one_split_is_measured_once_and_one_handler_has_none() {
        assert_eq!(
            chosen(&survey(&[vec![called("web", "work", 100)]]), &[], &[]),
            ["work"]
        );
        assert_eq!(chosen(&survey(&[Vec::new()]), &[], &[]), [""; 0]);
    }

    #[test]
    fn split_is_named_after_the_callee_although_the_entry_point_works_more() {
        let mut survey = survey(&[vec![called("web", "part", 100)]]);
        survey.work_ns.insert("web".parse().unwrap(), 1e9);

        assert_eq!(chosen(&survey, &[], &[]), ["part"]);
        assert_eq!(chosen(&survey, &[], &["web"]), ["web"]);
    }

    #[test]
    fn typed_cuts_displace_the_least_promising_ones() {
        let operation = |number: u64| vec![called("web", &format!("h{number}"), 1_000 * number)];
        let survey = survey(&(1..=9).map(operation).collect::<Vec<_>>());
        assert_eq!(
            chosen(&survey, &[], &["h1+h2", "h9", "h2+h1"]),
            ["h1+h2", "h9", "h8", "h7", "h6", "h5", "h4", "h3"]
        );
    }
}
