//! `RequestRow`: a request that the user can choose and edit before a measurement.

use cleave_protocol::HandlerName;
use cleave_protocol::api::load_requests::{Effects, Proposal, ProposalSource, RequestLine};

use crate::format;
use crate::headlines::sentence_case;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestRow {
    pub text: String,
    pub is_chosen: bool,
    /// True if the node has made it up, and the user has not confirmed it.
    pub is_guess: bool,
    /// True until the user has ticked or edited a proposal.
    pub is_unconfirmed: bool,
    /// Where it is from.
    pub note: String,
}

/// Returns the user's last choice, the proposals and an empty row.
pub fn rows(last: &[RequestLine], proposals: &[Proposal]) -> Vec<RequestRow> {
    let mut rows = Vec::from_iter(last.iter().map(|line| RequestRow {
        text: line.to_string(),
        is_chosen: true,
        is_guess: false,
        is_unconfirmed: false,
        note: "your last choice".to_owned(),
    }));

    let defaults = if last.is_empty() { Proposal::defaults(proposals) } else { Vec::new() };
    let is_new = |proposal: &&Proposal| last.iter().all(|line| line.to_string() != proposal.request);
    rows.extend(proposals.iter().filter(is_new).map(|proposal| RequestRow {
        text: proposal.request.clone(),
        is_chosen: defaults.contains(&proposal),
        is_guess: matches!(
            proposal.source,
            ProposalSource::StartPage | ProposalSource::Example
        ),
        is_unconfirmed: true,
        note: note(proposal),
    }));
    let mut empty = RequestRow::default();
    if rows.is_empty() {
        empty
            .note
            .push_str("type a path of your application that uses the moved handlers");
    }
    rows.push(empty);
    rows
}

/// Chooses a row with the text that the user has typed. It replaces the guesses, because a start page may not exist.
pub fn edit(rows: &mut [RequestRow], index: usize, text: String) {
    rows.iter_mut().for_each(|row| row.is_chosen &= !row.is_guess);
    rows[index].text = text;
    toggle(&mut rows[index], true);
}

pub fn toggle(row: &mut RequestRow, is_chosen: bool) {
    row.is_chosen = is_chosen;
    row.is_guess = false;
    row.is_unconfirmed = false;
}

/// Returns the paths of the pages that are chosen only by default. The node sends them only if they have no effect.
pub fn unconfirmed(rows: &[RequestRow]) -> Vec<String> {
    let by_default = rows.iter().filter(|row| row.is_chosen && row.is_unconfirmed);
    let paths = by_default.filter_map(|row| match row.text.parse() {
        Ok(RequestLine::Get(path)) => Some(path),
        _ => None,
    });
    paths.collect()
}

/// Returns true if a button of the map opens the form. Whoever has chosen requests expects to see them again.
pub fn needs_form(node_can_choose: bool, last: &[RequestLine]) -> bool {
    !node_can_choose || !last.is_empty()
}

fn note(proposal: &Proposal) -> String {
    let handlers = match proposal.handlers.as_slice() {
        few @ ([_] | [_, _] | [_, _, _]) => {
            format::list(&Vec::from_iter(few.iter().map(HandlerName::as_str)))
        }
        many => format!("{} handlers", many.len()),
    };
    let effects = if proposal.effects == Effects::None { "" } else { ", may change data" };
    match proposal.source {
        ProposalSource::Served => format!("recent request{effects}; reached {handlers}"),
        ProposalSource::Called => format!("your call{effects}; reached {handlers}"),
        ProposalSource::StartPage => format!("start page{effects}; may reach {handlers}"),
        ProposalSource::Example => format!("made-up example{effects}, edit its values; may reach {handlers}"),
    }
}

/// Returns what the user must correct in a chosen row.
pub fn error(row: &RequestRow) -> Option<String> {
    let is_sent = row.is_chosen && !row.text.trim().is_empty();
    is_sent.then(|| chosen(std::slice::from_ref(row)).err())?
}

/// Returns the chosen requests, or what the user must correct.
pub fn chosen(rows: &[RequestRow]) -> Result<Vec<RequestLine>, String> {
    let texts = rows
        .iter()
        .filter(|row| row.is_chosen && !row.text.trim().is_empty());
    let lines: Result<Vec<RequestLine>, _> = texts
        .map(|row| row.text.parse().and_then(RequestLine::complete))
        .collect();
    match lines {
        Ok(lines) if lines.is_empty() => Err("Choose a request, or type one.".to_owned()),
        Ok(lines) => Ok(lines),
        Err(error) => Err(format!("{}.", sentence_case(&error.reason))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_recent_pages_are_chosen_but_only_one_call() {
        let proposals = [
            ("GET /a", ProposalSource::Served),
            ("GET /b", ProposalSource::Served),
            ("tax add 1", ProposalSource::Called),
            ("tax reset", ProposalSource::Called),
        ]
        .map(|(request, source)| Proposal {
            request: request.to_owned(),
            source,
            handlers: Vec::new(),
            effects: Effects::None,
        });
        let names = |last: &[RequestLine], proposals| {
            Vec::from_iter(
                chosen(&rows(last, proposals))
                    .unwrap()
                    .iter()
                    .map(RequestLine::name),
            )
        };

        assert_eq!(names(&[], &proposals[..]), ["GET /a", "GET /b"]);
        assert_eq!(names(&[], &proposals[2..]), ["tax add"]);
        assert_eq!(names(&[RequestLine::get("/b")], &proposals[..]), ["GET /b"]);
        assert!(chosen(&rows(&[], &[])).is_err());
    }

    #[test]
    fn typed_request_replaces_only_a_guess_that_is_not_confirmed() {
        for (source, is_confirmed, expected) in [
            (ProposalSource::StartPage, false, 1),
            (ProposalSource::StartPage, true, 2),
            (ProposalSource::Served, false, 2),
        ] {
            let proposal = Proposal {
                request: "GET /".to_owned(),
                source,
                handlers: Vec::new(),
                effects: Effects::None,
            };
            let mut rows = rows(&[], &[proposal]);
            if is_confirmed {
                toggle(&mut rows[0], true);
            }

            edit(&mut rows, 1, "POST /order {}".to_owned());

            assert_eq!(chosen(&rows).unwrap().len(), expected, "{source:?}");
            assert!(rows[1].is_chosen);
        }
    }

    #[test]
    fn request_with_effects_is_not_chosen_and_a_default_is_unconfirmed_until_it_is_ticked() {
        let proposals = [
            ("GET /refund", ProposalSource::Served, Effects::Possible),
            ("ledger refund", ProposalSource::Called, Effects::Possible),
            ("GET /", ProposalSource::StartPage, Effects::None),
            ("ledger reset", ProposalSource::Example, Effects::None),
            ("GET /shop/", ProposalSource::StartPage, Effects::Unknown),
        ]
        .map(|(request, source, effects)| Proposal {
            request: request.to_owned(),
            source,
            handlers: Vec::new(),
            effects,
        });
        assert!(Proposal::defaults(&[proposals[1].clone(), proposals[3].clone()]).is_empty());

        let mut rows = rows(&[], &proposals);
        assert_eq!(chosen(&rows).unwrap(), [RequestLine::get("/")]);
        assert_eq!(unconfirmed(&rows), ["/"]);

        toggle(&mut rows[2], true);
        assert!(unconfirmed(&rows).is_empty());
    }

    #[test]
    fn form_without_proposals_asks_for_a_path() {
        assert!(rows(&[], &[])[0].note.starts_with("type a path"));
    }

    #[test]
    fn node_chooses_only_until_the_user_has_chosen() {
        assert!(!needs_form(true, &[]));
        assert!(needs_form(true, &[RequestLine::get("/a")]));
        assert!(needs_form(false, &[]));
    }
}
