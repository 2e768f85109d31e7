//! The cut that a ranking has chosen, as a change of the placement: what it changes, and whether it still holds.

use std::collections::BTreeMap;

use cleave_protocol::HandlerName;
use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::load_runs::ChosenCut;
use cleave_protocol::api::placement::{Mode, Placement};

use crate::format;

/// Returns the monolith with the cut in a process of its own. The transport options stay the same.
pub fn placement(cut: &ChosenCut, current: &Placement) -> Placement {
    let groups = Placement {
        mode: Mode::Groups,
        groups: vec![cut.handlers.clone()],
        ..Placement::default()
    };
    groups.with_transport_options(current.transport_options())
}

/// Returns true if the cut is the only group of the placement.
pub fn is_applied(cut: &ChosenCut, current: &Placement) -> bool {
    let is_cut = |group: &[HandlerName]| {
        group.len() == cut.handlers.len() && cut.handlers.iter().all(|name| group.contains(name))
    };
    current.mode == Mode::Groups && matches!(current.groups.as_slice(), [group] if is_cut(group))
}

/// Describes the cut: `reports in its own process`, `cart and checkout in one process of their own`.
pub fn describe(cut: &ChosenCut) -> String {
    let names = Vec::from_iter(cut.handlers.iter().map(HandlerName::as_str));
    let place = if names.len() == 1 { "its own process" } else { "one process of their own" };
    format!("{} in {place}", format::list(&names))
}

/// Says what applying the cut changes, and how to go back.
pub fn effect(cut: &ChosenCut, current: &Placement) -> String {
    let others = match current.mode {
        Mode::Together => "stay on",
        Mode::Apart | Mode::Groups => "then run on",
    };
    format!(
        "“Apply” runs {}, also for real requests. All other handlers {others} the home node. \
         “Undo” goes back to “{current}”.",
        describe(cut)
    )
}

/// Says why the ranking does not describe these handlers, unless they are those that it has measured.
pub fn refusal(cut: &ChosenCut, handlers: &[Handler]) -> Option<String> {
    let now: BTreeMap<&str, &String> = handlers
        .iter()
        .map(|handler| (handler.name.as_str(), &handler.version))
        .collect();

    let changed = cut
        .versions
        .iter()
        .filter_map(|(name, measured)| match now.get(name.as_str()) {
            None => Some(format!("`{name}` is gone")),
            Some(version) => (*version != measured).then(|| format!("`{name}` has another version")),
        });
    let added = now.keys().filter(|name| !cut.versions.contains_key(**name));
    let changes = Vec::from_iter(changed.chain(added.map(|name| format!("`{name}` is new"))));

    let shown = match changes.as_slice() {
        [] => return None,
        [_] | [_, _] | [_, _, _] => format::list(&changes),
        [first, second, rest @ ..] => format!("{first}, {second}, and {} more differ", rest.len()),
    };
    Some(format!(
        "The handlers have changed since the ranking: {shown}. Rank the cuts again."
    ))
}

#[cfg(test)]
mod tests {
    use cleave_protocol::TransportOptions;
    use cleave_protocol::api::handlers::HandlerState;

    use super::*;
    use crate::headlines::tests::handler;

    fn chosen(handlers: &[&str]) -> ChosenCut {
        ChosenCut {
            handlers: handlers.iter().map(|name| name.parse().unwrap()).collect(),
            versions: ["ad", "cart", "web"]
                .map(|name| (name.to_owned(), "1".to_owned()))
                .into(),
        }
    }

    #[test]
    fn cut_replaces_the_groups_and_keeps_the_transport() {
        let cut = chosen(&["ad", "cart"]);
        let options = TransportOptions::default().with_suffix_part("uds").unwrap();
        let before = placement(&chosen(&["web"]), &Placement::default()).with_transport_options(options);

        let after = placement(&cut, &before);

        assert_eq!(after.to_string(), "groups+uds [ad, cart]");
        assert!(is_applied(&chosen(&["cart", "ad"]), &after));
        assert!(!is_applied(&cut, &before) && !is_applied(&chosen(&["ad"]), &after));
        assert_eq!(
            effect(&cut, &before),
            "“Apply” runs ad and cart in one process of their own, also for real requests. All other handlers then \
             run on the home node. “Undo” goes back to “groups+uds [web]”."
        );
    }

    #[test]
    fn any_change_of_the_handlers_is_a_reason_to_refuse() {
        let refused = |now: &[(&str, &str)]| {
            let handlers = now.iter().map(|(name, version)| Handler {
                version: (*version).to_owned(),
                ..handler(name, HandlerState::Serving)
            });
            refusal(&chosen(&["ad"]), &Vec::from_iter(handlers))
        };
        let because = |changes: &str| {
            Some(format!(
                "The handlers have changed since the ranking: {changes}. Rank the cuts again."
            ))
        };

        assert_eq!(refused(&[("web", "1"), ("ad", "1"), ("cart", "1")]), None);
        assert_eq!(
            refused(&[("ad", "1"), ("cart", "2"), ("mail", "1")]),
            because("`cart` has another version, `web` is gone and `mail` is new")
        );
        assert_eq!(
            refused(&[("mail", "1")]),
            because("`ad` is gone, `cart` is gone, and 2 more differ")
        );
    }
}
