//! Groups the edges that add time to an operation into a few rows, of which "other edges" is never the largest. Pure.

use std::collections::BTreeMap;

use cleave_load_analysis::traced_calls::AwaitedCalls;
use cleave_report::document::BarPart;

/// Number of named rows that a screen has room for.
const ROWS: usize = 5;
/// Smallest share of the added time for which a row is worth its line.
const SHARE_MIN: f64 = 0.02;
const OTHER_EDGES: &str = "other edges";

/// What some edges of one caller add.
#[derive(Debug, Clone, Default)]
struct Row<'c> {
    caller: &'c str,
    /// The costliest first.
    callees: Vec<&'c str>,
    ns: f64,
    remote_calls: f64,
}

/// Returns a row for each costly edge, and one for the others. If the time is spread over too many edges, those of one
/// caller share a row.
pub(super) fn of_added_time(base: &[AwaitedCalls], other: &[AwaitedCalls], total_ns: f64) -> Vec<BarPart> {
    let mut rows = by_edge(base, other);
    if rows.len() > ROWS + 1 && count_to_name(&rows, total_ns) > ROWS {
        rows = by_caller(rows);
    }

    let (named, others) = rows.split_at(count_to_name(&rows, total_ns));
    let rest = (!others.is_empty()).then(|| BarPart {
        label: OTHER_EDGES.to_owned(),
        ns: sum(others),
        remote_calls: None,
    });
    named.iter().map(Row::to_part).chain(rest).collect()
}

fn by_edge<'c>(base: &'c [AwaitedCalls], other: &'c [AwaitedCalls]) -> Vec<Row<'c>> {
    let mut rows = BTreeMap::new();
    for (sign, path) in [(-1.0, base), (1.0, other)] {
        for calls in path {
            let row = rows.entry((&calls.caller, &calls.callee)).or_insert_with(|| Row {
                caller: &calls.caller,
                callees: vec![&calls.callee],
                ..Row::default()
            });
            row.ns += sign * calls.overhead_ns;
            row.remote_calls += sign * calls.remote_calls;
        }
    }
    costliest_first(rows.into_values().collect())
}

fn by_caller(edges: Vec<Row<'_>>) -> Vec<Row<'_>> {
    let mut rows: BTreeMap<&str, Row<'_>> = BTreeMap::new();
    for edge in edges {
        let row = rows.entry(edge.caller).or_default();
        row.caller = edge.caller;
        row.callees.extend(edge.callees);
        row.ns += edge.ns;
        row.remote_calls += edge.remote_calls;
    }
    costliest_first(rows.into_values().collect())
}

fn costliest_first(mut rows: Vec<Row<'_>>) -> Vec<Row<'_>> {
    rows.sort_by(|a, b| b.ns.total_cmp(&a.ns));
    rows
}

/// Returns how many rows need a name: those that matter, and more until the others together add less than the first.
fn count_to_name(rows: &[Row<'_>], total_ns: f64) -> usize {
    let mut count = rows
        .iter()
        .take(ROWS)
        .filter(|row| row.ns >= SHARE_MIN * total_ns)
        .count()
        .max(1);
    while count < rows.len() && sum(&rows[count..]) >= rows[0].ns {
        count += 1;
    }

    // A row for the others would take as much room as the name of the only one.
    if count + 1 >= rows.len() { rows.len() } else { count }
}

fn sum(rows: &[Row<'_>]) -> f64 {
    rows.iter().map(|row| row.ns).sum()
}

impl Row<'_> {
    fn to_part(&self) -> BarPart {
        let callees = match self.callees.as_slice() {
            [first, second, more @ ..] if more.len() > 1 => {
                format!("{first}, {second} and {} more", more.len())
            }
            few => few.join(", "),
        };
        BarPart {
            label: super::name(self.caller, &callees),
            ns: self.ns,
            remote_calls: Some(self.remote_calls),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the rows of edges whose callers take turns. Each edge costs `decay` times as much as the one before.
    fn rows(edges: i32, callers: i32, decay: f64) -> (Vec<BarPart>, f64) {
        let path = Vec::from_iter((0..edges).map(|edge| AwaitedCalls {
            queued: false,
            caller: format!("a{}", edge % callers),
            callee: format!("b{edge}"),
            calls: 1.0,
            remote_calls: 1.0,
            overhead_ns: 1e3 * decay.powi(edge),
            waited_ns: None,
        }));
        let total_ns = path.iter().map(|calls| calls.overhead_ns).sum();
        (of_added_time(&[], &path, total_ns), total_ns)
    }

    #[test]
    fn other_edges_are_never_the_largest_row() {
        for edges in 1..70 {
            for callers in [1, 2, 7, edges] {
                for decay in [1.0, 0.95, 0.7, 0.1] {
                    let (parts, total_ns) = rows(edges, callers, decay);
                    let largest = parts.iter().max_by(|a, b| a.ns.total_cmp(&b.ns)).unwrap();
                    assert_ne!(largest.label, OTHER_EDGES, "{parts:?}");
                    assert!((parts.iter().map(|part| part.ns).sum::<f64>() - total_ns).abs() < 1e-6);
                }
            }
        }
    }

    #[test]
    fn only_other_edge_keeps_its_name() {
        let labels = |edges| Vec::from_iter(rows(edges, 1, 0.01).0.into_iter().map(|part| part.label));
        assert_eq!(labels(2), ["a0 → b0", "a0 → b1"]);
        assert_eq!(labels(3), ["a0 → b0", OTHER_EDGES]);
    }

    #[test]
    fn many_similar_edges_are_grouped_by_their_caller() {
        let (parts, _) = rows(11, 2, 0.99);
        let found = Vec::from_iter(parts.iter().map(|part| (part.label.as_str(), part.remote_calls)));
        assert_eq!(
            found,
            [
                ("a0 → b0, b2 and 4 more", Some(6.0)),
                ("a1 → b1, b3 and 3 more", Some(5.0))
            ]
        );
    }
}
