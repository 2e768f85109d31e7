//! `Board`: the table beside the picture: the logs of Raft, the promises of Paxos, or the orders with their locks.

use std::collections::BTreeSet;

use super::{Figure, Part, Scene, split_number};
use crate::labs::film::State;

/// Number of columns for the entries of a log: at least, and at most.
const ENTRIES: (u32, u32) = (3, 6);
/// Number of columns for orders.
const ORDERS_MAX: usize = 3;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Board {
    pub title: &'static str,
    /// Heading and explanation of each column.
    pub columns: Vec<(String, &'static str)>,
    pub rows: Vec<Row>,
    /// Explanation of the cells and of the numbers in the picture.
    pub legend: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub name: String,
    pub cells: Vec<Option<Cell>>,
    /// Entries that were replaced.
    pub dropped: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cell {
    pub text: String,
    /// A second, smaller line.
    pub detail: String,
    /// `committed`, `chosen`, `uncommitted`, `undecided`, `locked`, `aborted`, `accepted` or `promised`.
    pub status: String,
}

fn cell(text: &str, detail: String, status: &str) -> Cell {
    Cell {
        text: text.to_owned(),
        detail,
        status: status.to_owned(),
    }
}

fn row(figure: &Figure, state: &State, cells: impl IntoIterator<Item = Option<Cell>>) -> Row {
    Row {
        name: figure.name.clone(),
        cells: cells.into_iter().collect(),
        dropped: state.dropped.clone(),
    }
}

impl Board {
    /// Returns the table of a scene, if its lab has one.
    pub fn new(scene: &Scene) -> Option<Self> {
        match scene.figures.first()?.part {
            Part::Raft => Some(logs(scene)),
            Part::Proposer | Part::Acceptor => Some(promises(scene)),
            Part::Coordinator | Part::Service => Some(orders(scene)),
            Part::Gossip => None,
        }
    }
}

fn logs(scene: &Scene) -> Board {
    let facts = scene.states.iter().flat_map(|state| &state.facts);
    let indices = facts.filter_map(|(name, _)| name.strip_prefix("entry ")?.parse::<u32>().ok());
    let last = indices.max().unwrap_or_default().max(ENTRIES.0);
    let indices = last.saturating_sub(ENTRIES.1) + 1..=last;
    let row = |(figure, state): (&Figure, &State)| {
        let entry = |index: u32| {
            let (value, term) = split_number(state.fact(&format!("entry {index}"))?);
            let is_committed = index <= state.number("committed entries");
            let status = if is_committed { "committed" } else { "uncommitted" };
            Some(cell(value, format!("term {term}"), status))
        };
        row(figure, state, indices.clone().map(entry))
    };
    Board {
        title: "Logs",
        columns: indices
            .clone()
            .map(|index| (index.to_string(), "The log entry at this index, with its term."))
            .collect(),
        rows: scene.playing(Part::Raft).map(row).collect(),
        legend: "Filled with ✓: known to be committed. Dashed: only stored. A new leader adds a no-op. In the picture, the \
                 number is the term, the ring is the election timer, and a candidate shows its votes.",
    }
}

fn promises(scene: &Scene) -> Board {
    let quorum = scene.quorum();
    let row = |(figure, state): (&Figure, &State)| {
        let promised = state.fact("promised").filter(|number| *number != "0");
        let accepted = state.fact("accepted").map(|proposal| {
            let (value, number) = split_number(proposal);
            let status = if quorum == Some(proposal) { "chosen" } else { "accepted" };
            cell(value, format!("number {number}"), status)
        });
        let promised = promised.map(|number| cell(number, String::new(), "promised"));
        row(figure, state, [promised, accepted])
    };
    Board {
        title: "Acceptors",
        columns: vec![
            (
                "promised".to_owned(),
                "The acceptor refuses proposals with a lower number than this.",
            ),
            (
                "accepted".to_owned(),
                "The value that it accepted last, with the number of the proposal.",
            ),
        ],
        rows: scene.playing(Part::Acceptor).map(row).collect(),
        legend: "Filled with ✓: accepted by a quorum. In the picture, a proposer shows its number, and an acceptor the \
                 number that it has promised.",
    }
}

fn orders(scene: &Scene) -> Board {
    let mut orders = BTreeSet::new();
    for (figure, state) in scene.playing(Part::Coordinator) {
        let numbers = state
            .facts
            .iter()
            .rev()
            .filter_map(|(name, _)| name.strip_prefix("order ")?.parse::<u32>().ok());
        // The latest order of each coordinator comes first.
        orders.extend(
            numbers
                .enumerate()
                .map(|(age, number)| (age, figure.name.as_str(), number)),
        );
    }
    let latest = orders.into_iter().take(ORDERS_MAX);
    let orders: BTreeSet<_> = latest
        .map(|(_, coordinator, number)| (coordinator, number))
        .collect();
    let title = |(coordinator, number): &(&str, u32)| format!("order {number} of {coordinator}");
    let row = |(figure, state): (&Figure, &State)| {
        let outcome = |order: &(&str, u32)| {
            let name = if order.0 == figure.name { format!("order {}", order.1) } else { title(order) };
            state
                .fact(&name)
                .map(|status| cell(status, String::new(), status))
        };
        row(figure, state, orders.iter().map(outcome))
    };
    let figures = scene
        .playing(Part::Coordinator)
        .chain(scene.playing(Part::Service));
    Board {
        title: "Latest orders",
        columns: orders
            .iter()
            .map(|order| (title(order), "The state of this order at each participant."))
            .collect(),
        rows: figures.map(row).collect(),
        legend: "A coordinator's row has its decisions. A locked service has voted yes, and waits for the decision.",
    }
}
