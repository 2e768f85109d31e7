//! Results of the search over everything: pages, handlers, queues, nodes, traces and logs.
//!
//! A pasted trace id is the only result. Names that begin with the text come before those that contain it. The last
//! results always search the text in traces and logs.

use cleave_protocol::api::traces::TraceQuery;
use cleave_protocol::{HandlerName, NodeName, QueueName};

use crate::log_search::LogSearch;
use crate::route::Route;
use crate::typed_search::TypedSearch;

/// Maximum number of results, without those that search traces and logs.
const RESULTS_MAX: usize = 10;

/// Things that can be found by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Names {
    pub handlers: Vec<HandlerName>,
    pub queues: Vec<QueueName>,
    pub nodes: Vec<NodeName>,
}

/// A search result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// Type of the result: `page`, `handler`, `queue`, `node`, `trace` or `search`.
    pub kind: &'static str,
    pub title: String,
    pub route: Route,
}

/// Returns the results, the best one first. An empty text finds all pages.
pub fn search(text: &str, names: &Names) -> Vec<Found> {
    let text = text.trim();
    let found = |kind, title: String, route| Found { kind, title, route };
    let typed = TypedSearch::parse(text);
    if let TypedSearch::Trace(id) = typed {
        return vec![found("trace", format!("Trace {id}"), Route::Trace(id, None))];
    }
    let pages = pages()
        .into_iter()
        .map(|(title, _, route)| found("page", title.to_owned(), route));
    if text.is_empty() {
        return pages.collect();
    }
    let handlers = names
        .handlers
        .iter()
        .map(|name| found("handler", name.to_string(), Route::Handler(name.clone())));
    let queues = names.queues.iter();
    let queue = |name: &QueueName| Route::Queue(name.clone(), Default::default());
    let queues = queues.map(|name| found("queue", name.to_string(), queue(name)));
    let nodes = names
        .nodes
        .iter()
        .map(|name| found("node", name.to_string(), Route::Nodes));
    let wanted = text.to_lowercase();
    let mut results: Vec<(usize, Found)> = pages
        .chain(handlers)
        .chain(queues)
        .chain(nodes)
        .filter_map(|found| Some((match_rank(&found.title, &wanted)?, found)))
        .collect();
    results.sort_by_key(|(rank, _)| *rank);
    let mut results: Vec<Found> = results.into_iter().map(|(_, found)| found).collect();
    results.truncate(RESULTS_MAX);
    if let TypedSearch::Query(query) = typed {
        let query = TraceQuery {
            q: Some(query),
            ..TraceQuery::default()
        };
        results.push(found(
            "search",
            format!("“{text}” in traces"),
            Route::Traces(query),
        ));
    }
    let query = LogSearch {
        q: Some(text.to_owned()),
        ..LogSearch::default()
    };
    results.push(found("search", format!("“{text}” in logs"), Route::Logs(query)));
    results
}

/// Compares a name with a text in lower case. Returns 0 if the name begins with it, and 1 if it contains it.
pub fn match_rank(name: &str, text: &str) -> Option<usize> {
    Some(name.to_lowercase().find(text)?.min(1))
}

/// Returns all pages, each with its name and the key that opens it after `g`.
pub fn pages() -> [(&'static str, &'static str, Route); 11] {
    [
        ("Map", "m", Route::Map(Default::default())),
        ("Traces", "t", Route::Traces(Default::default())),
        ("Compare", "c", Route::compare(String::new(), String::new())),
        ("Edges", "e", Route::Edges(Default::default())),
        ("Queues", "q", Route::Queues),
        ("Handlers", "h", Route::Handlers),
        ("Logs", "o", Route::Logs(Default::default())),
        ("Nodes", "n", Route::Nodes),
        ("Load", "a", Route::Load(None)),
        ("Learn", "l", Route::Learn(None)),
        ("Labs", "b", Route::Labs),
    ]
}

#[cfg(test)]
mod tests {
    use cleave_protocol::TraceId;

    use super::*;

    fn names() -> Names {
        let handler = |name| HandlerName::parse(name).unwrap();
        Names {
            handlers: ["cart", "checkout", "email"].map(handler).to_vec(),
            queues: vec![QueueName::parse("checkout.email").unwrap()],
            nodes: vec![NodeName::parse("email").unwrap()],
        }
    }

    fn titles(text: &str) -> Vec<String> {
        let found = search(text, &names());
        let title = |found: Found| format!("{} {}", found.kind, found.title);
        found.into_iter().map(title).collect()
    }

    #[test]
    fn better_matches_come_first() {
        assert_eq!(
            titles(" Email "),
            [
                "handler email",
                "node email",
                "queue checkout.email",
                "search “Email” in traces",
                "search “Email” in logs"
            ]
        );
        assert_eq!(titles("map")[0], "page Map");
        assert_eq!(titles("").len(), pages().len());
    }

    #[test]
    fn trace_id_opens_its_trace() {
        let id = TraceId(0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        let found = search("4bf92f3577b34da6a3ce929d0e0e4736", &names());
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].route, Route::Trace(id, None));
    }
}
