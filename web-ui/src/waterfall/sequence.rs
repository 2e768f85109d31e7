//! Sequence diagram of a trace: lifelines, and the calls between them in chronological order.
//!
//! Each handler has one lifeline. They are sorted by their first call and grouped by node. The number of calls is limited, and the diagram tells
//! how many are omitted. Replies are drawn at the time when they arrive.

use cleave_protocol::Outcome;

use super::row_cache::RowRef;

/// Handler that calls or is called.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lifeline {
    pub handler: String,
    /// Nodes that ran its calls.
    pub nodes: Vec<String>,
}

/// Call or reply.
#[derive(Debug, Clone, PartialEq)]
pub struct Message {
    /// Number of the call. A reply has the number of its call.
    pub number: usize,
    /// True for a reply.
    pub reply: bool,
    /// Index of the sender's lifeline.
    pub from: usize,
    /// Index of the receiver's lifeline.
    pub to: usize,
    /// Name of the function, or the duration for a reply.
    pub label: String,
    /// True if sender and receiver are on different nodes.
    pub is_between_nodes: bool,
    /// True if the call goes through a queue and has no reply.
    pub queued: bool,
    pub outcome: Outcome,
    /// Index of the row.
    pub row: u64,
    /// Time, in ns after the start of the trace.
    pub at: u64,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct Sequence {
    /// Lifelines from left to right.
    pub lifelines: Vec<Lifeline>,
    /// Messages from top to bottom.
    pub messages: Vec<Message>,
}

/// Builds the diagram from rows in tree order, with at most `calls_max` calls.
pub fn sequence<'a>(rows: impl Iterator<Item = (u64, RowRef<'a>)>, calls_max: usize) -> Sequence {
    let mut lifelines: Vec<Lifeline> = Vec::new();
    let mut messages: Vec<Message> = Vec::new();
    // Lifeline and node of the current call at each depth.
    let mut levels: Vec<(usize, String)> = Vec::new();
    let mut calls = 0;
    for (place, row_ref) in rows {
        let depth = row_ref.row.depth as usize;
        let queued = row_ref.row.bar == cleave_protocol::api::rows::RowBar::Queued;
        let node = row_ref.node().to_owned();
        let to = lifeline(&mut lifelines, row_ref.handler(), &node);
        levels.truncate(depth);
        let from = levels.last().cloned();
        levels.resize(depth, (to, node.clone()));
        levels.push((to, node.clone()));
        let Some((from, from_node)) = from.filter(|_| calls < calls_max) else {
            continue;
        };
        calls += 1;
        let times = row_ref
            .row
            .repeats
            .as_ref()
            .map_or_else(String::new, |repeats| format!(" × {}", repeats.count));
        let call = Message {
            number: calls,
            reply: false,
            from,
            to,
            label: format!("{}{times}", row_ref.label()),
            // A database or a server has no node.
            is_between_nodes: from_node != node && !node.is_empty(),
            queued,
            outcome: row_ref.outcome(),
            row: place,
            at: row_ref.row.outer.0,
        };
        if !queued && from != to {
            messages.push(Message {
                reply: true,
                from: to,
                to: from,
                label: crate::format::duration(row_ref.duration()),
                at: row_ref.row.outer.1,
                ..call.clone()
            });
        }
        messages.push(call);
    }
    // At the same moment, a nested call comes after its caller, and its reply before the caller's.
    messages.sort_by_key(|message| {
        let order = if message.reply { usize::MAX - message.number } else { message.number };
        (message.at, message.reply, order)
    });
    group_by_node(Sequence { lifelines, messages })
}

fn lifeline(lifelines: &mut Vec<Lifeline>, handler: &str, node: &str) -> usize {
    let found = lifelines.iter().position(|line| line.handler == handler);
    let index = found.unwrap_or_else(|| {
        lifelines.push(Lifeline {
            handler: handler.to_owned(),
            nodes: Vec::new(),
        });
        lifelines.len() - 1
    });
    let nodes = &mut lifelines[index].nodes;
    // A call that has not run has no node.
    if nodes
        .iter()
        .all(|known| known != node && (known.is_empty() || !node.is_empty()))
    {
        nodes.retain(|known| !known.is_empty());
        nodes.push(node.to_owned());
    }
    index
}

/// Groups the lifelines by node and removes those without messages.
fn group_by_node(drawn: Sequence) -> Sequence {
    let is_used = |at: usize| {
        drawn
            .messages
            .iter()
            .any(|message| message.from == at || message.to == at)
    };
    let mut nodes: Vec<&str> = Vec::new();
    for line in &drawn.lifelines {
        let first = line.nodes[0].as_str();
        if !nodes.contains(&first) {
            nodes.push(first);
        }
    }
    let mut order: Vec<usize> = (0..drawn.lifelines.len()).filter(|at| is_used(*at)).collect();
    order.sort_by_key(|at| {
        nodes
            .iter()
            .position(|node| *node == drawn.lifelines[*at].nodes[0])
    });
    let place = |from: usize| order.iter().position(|at| *at == from).unwrap_or(0);
    let messages = drawn.messages.iter().map(|message| Message {
        from: place(message.from),
        to: place(message.to),
        ..message.clone()
    });
    Sequence {
        messages: messages.collect(),
        lifelines: order.iter().map(|at| drawn.lifelines[*at].clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::rows::{Rows, TraceRow};

    use super::super::row_cache::RowCache;
    use super::super::row_cache::tests::row;
    use super::*;

    /// Builds a diagram from rows of (handler, node, depth, start, end).
    fn drawn(rows: &[(&str, &str, u32, u64, u64)], calls_max: usize) -> Sequence {
        let mut words: Vec<String> = vec!["call".to_owned()];
        let mut word = |text: &str| {
            words.push(text.to_owned());
            words.len() as u32 - 1
        };
        let made: Vec<TraceRow> = rows
            .iter()
            .zip(1..)
            .map(|((handler, node, depth, start, end), id)| TraceRow {
                handler: word(handler),
                node: word(node),
                depth: *depth,
                ..row(id, (*start, *end))
            })
            .collect();
        let mut cache = RowCache::default();
        let response = Rows {
            total: made.len() as u64,
            at: 0,
            words,
            rows: made,
            path: Vec::new(),
            revealed: None,
            head: None,
        };
        cache.insert(0, response);
        sequence(cache.all(), calls_max)
    }

    const SHOP: [(&str, &str, u32, u64, u64); 4] = [
        ("frontend", "home", 0, 0, 100),
        ("checkout", "b", 1, 10, 90),
        ("cart", "home", 2, 20, 30),
        ("payment", "b", 2, 40, 80),
    ];

    #[test]
    fn orders_messages_by_time_and_lifelines_by_node() {
        let drawn = drawn(&SHOP, 60);
        let lines: Vec<&str> = drawn.lifelines.iter().map(|line| line.handler.as_str()).collect();
        assert_eq!(lines, ["frontend", "cart", "checkout", "payment"]);
        let actual: Vec<(usize, bool, usize, usize)> = drawn
            .messages
            .iter()
            .map(|message| (message.number, message.reply, message.from, message.to))
            .collect();
        assert_eq!(
            actual,
            [
                (1, false, 0, 2),
                (2, false, 2, 1),
                (2, true, 1, 2),
                (3, false, 2, 3),
                (3, true, 3, 2),
                (1, true, 2, 0),
            ]
        );
        let crossing: Vec<bool> = drawn
            .messages
            .iter()
            .map(|message| message.is_between_nodes)
            .collect();
        assert_eq!(crossing, [true, true, true, false, false, true]);
    }

    #[test]
    fn a_queued_call_is_on_the_node_that_ran_it_and_handlers_have_one_lifeline() {
        let words = ["call", "checkout", "email", "b", "home", "worker"].map(str::to_owned);
        let made = |id: u64, handler: u32, node: u32, depth: u32| TraceRow {
            handler,
            node,
            depth,
            ..row(id, (id, id + 1))
        };
        let queued = TraceRow {
            bar: cleave_protocol::api::rows::RowBar::Queued,
            ..made(2, 2, 5, 1)
        };
        let mut cache = RowCache::default();
        cache.insert(
            0,
            Rows {
                total: 3,
                at: 0,
                words: words.to_vec(),
                rows: vec![made(1, 1, 3, 0), queued, made(3, 2, 4, 1)],
                path: Vec::new(),
                revealed: None,
                head: None,
            },
        );
        let drawn = sequence(cache.all(), 60);
        let lines: Vec<(&str, String)> = drawn
            .lifelines
            .iter()
            .map(|line| (line.handler.as_str(), line.nodes.join(" ")))
            .collect();
        assert_eq!(
            lines,
            [("checkout", "b".to_owned()), ("email", "worker home".to_owned())]
        );
        assert!(drawn.messages.iter().all(|message| message.is_between_nodes));
    }

    #[test]
    fn limits_calls_and_omits_unused_lifelines() {
        let drawn = drawn(&SHOP, 1);
        assert_eq!((drawn.lifelines.len(), drawn.messages.len()), (2, 2));
    }
}
