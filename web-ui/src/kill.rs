//! What a kill affects. That of a node ends all its handlers, that of a handler only this one and its partners in a file.

use cleave_protocol::HandlerName;
use cleave_protocol::api::handlers::Handler;

use crate::format;

/// Returns the question before the kill of a process that runs these handlers.
pub fn node_question(handlers: &[HandlerName]) -> String {
    if handlers.is_empty() {
        return "Simulates a crash of this process, which runs no handler now.".to_owned();
    }
    format!(
        "Simulates a crash of {}: calls to this process fail until it has restarted.",
        format::list(handlers)
    )
}

/// Describes what the kill of a handler ends, and names the other handlers in its processes.
pub fn handler_effect(killed: &Handler, all: &[Handler]) -> String {
    let name = &killed.name;
    if killed.nodes.is_empty() {
        return format!("{name} does not run now.");
    }

    let others = all.iter().filter(|other| other.name != *name);
    let (parts, others): (Vec<&Handler>, Vec<&Handler>) =
        others.partition(|other| file_of(other) == file_of(killed));
    let shares_process = |other: &&Handler| other.nodes.iter().any(|node| killed.nodes.contains(node));
    let neighbours = Vec::from_iter(others.into_iter().filter(shares_process).map(|other| &other.name));
    let parts = Vec::from_iter(parts.into_iter().map(|part| &part.name));

    let mut text = format!("Ends the instances of {name}.");
    if !parts.is_empty() {
        text += &format!(" Those of {}, from the same file, end too.", format::list(&parts));
    }
    if !neighbours.is_empty() {
        text += &format!(" The process keeps running {}.", format::list(&neighbours));
    }
    text
}

fn file_of(handler: &Handler) -> &HandlerName {
    handler.part_of.as_ref().unwrap_or(&handler.name)
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::handlers::HandlerState;

    use super::*;
    use crate::headlines::tests::handler;

    #[test]
    fn question_names_every_handler_of_the_process() {
        let handlers = ["cart", "checkout"].map(|name| HandlerName::parse(name).unwrap());
        assert_eq!(
            node_question(&handlers),
            "Simulates a crash of cart and checkout: calls to this process fail until it has restarted."
        );
    }

    #[test]
    fn kill_of_a_handler_ends_its_parts_and_spares_its_neighbours() {
        let on = |node: &str, name, part_of: Option<&str>| Handler {
            nodes: vec![node.parse().unwrap()],
            part_of: part_of.map(|whole| whole.parse().unwrap()),
            ..handler(name, HandlerState::Serving)
        };
        let all = [
            on("home", "pricing", None),
            on("one", "pricing-tax", Some("pricing")),
            on("home", "cart", None),
            on("ad", "ad", None),
        ];

        assert_eq!(
            handler_effect(&all[0], &all),
            "Ends the instances of pricing. Those of pricing-tax, from the same file, end too. \
             The process keeps running cart."
        );
        assert_eq!(handler_effect(&all[3], &all), "Ends the instances of ad.");
    }
}
