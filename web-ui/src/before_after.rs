//! Traces before and after a change, as two searches that can be compared.

use cleave_protocol::api::event_log::{EventKind, LifecycleEvent};

/// Maximum length of each range, in ms. Older traffic is not comparable.
const RANGE_MS: u64 = 3_600_000;
/// Time within which events count as one change, in ms.
const MOMENT_MS: u64 = 1_000;

/// Change, with the searches for the traces before and after it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeforeAfter {
    /// Time of the change, in ms since the Unix epoch.
    pub unix_ms: u64,
    /// Description of the change.
    pub text: String,
    /// Search for the traces between the previous change and this one.
    pub before: String,
    /// Search for the traces between this change and the next one.
    pub after: String,
}

/// Returns the placement changes and new versions, newest first. Changes at the same moment, for example at startup,
/// are combined.
pub fn recent_changes(entries: &[LifecycleEvent], now_ms: u64) -> Vec<BeforeAfter> {
    let divides =
        |entry: &&LifecycleEvent| matches!(entry.kind, EventKind::Placed | EventKind::HandlerServes);
    let mut divided: Vec<(u64, String)> = Vec::new();
    for entry in entries.iter().filter(divides) {
        match divided.last_mut() {
            Some((at, text)) if at.abs_diff(entry.unix_ms) < MOMENT_MS => {
                // The entries are sorted newest first, but the description is chronological.
                *text = format!("{}; {text}", entry.text);
            }
            _ => divided.push((entry.unix_ms, entry.text.clone())),
        }
    }
    let at = |place: Option<usize>| place.and_then(|place| divided.get(place)).map(|(at, _)| *at);
    let change = |(place, (unix_ms, text)): (usize, &(u64, String))| {
        let from = at(place.checked_add(1))
            .unwrap_or(0)
            .max(unix_ms.saturating_sub(RANGE_MS));
        let to = at(place.checked_sub(1)).unwrap_or(now_ms).min(unix_ms + RANGE_MS);
        BeforeAfter {
            unix_ms: *unix_ms,
            text: text.clone(),
            before: search(from, *unix_ms),
            after: search(*unix_ms, to),
        }
    };
    let changes = divided.iter().enumerate().map(change);
    // The first change has no earlier traces.
    changes.take(divided.len().saturating_sub(1)).collect()
}

/// Returns the search for a period. The sides of experiments have other placements, so it leaves them out.
fn search(from_unix_ms: u64, to_unix_ms: u64) -> String {
    format!("from={from_unix_ms}&to={to_unix_ms}&experiments=false")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(unix_ms: u64, what: EventKind, text: &str) -> LifecycleEvent {
        LifecycleEvent {
            number: unix_ms,
            unix_ms,
            kind: what,
            node: None,
            handler: None,
            text: text.to_owned(),
        }
    }

    #[test]
    fn ranges_end_at_neighbouring_changes() {
        let entries = [
            entry(90_500, EventKind::NodeDied, "cart died"),
            entry(80_000, EventKind::HandlerServes, "cart serves another version"),
            entry(50_400, EventKind::Placed, "apart"),
            entry(50_000, EventKind::HandlerServes, "ad serves"),
            entry(10_000, EventKind::Placed, "together"),
        ];
        let found = recent_changes(&entries, 100_000);
        let found: Vec<_> = found
            .iter()
            .map(|one| {
                (
                    one.unix_ms,
                    one.text.as_str(),
                    one.before.as_str(),
                    one.after.as_str(),
                )
            })
            .collect();
        assert_eq!(
            found,
            [
                (
                    80_000,
                    "cart serves another version",
                    "from=50400&to=80000&experiments=false",
                    "from=80000&to=100000&experiments=false"
                ),
                (
                    50_400,
                    "ad serves; apart",
                    "from=10000&to=50400&experiments=false",
                    "from=50400&to=80000&experiments=false"
                ),
            ]
        );
    }

    #[test]
    fn ignores_changes_out_of_range() {
        let entries = [
            entry(2 * RANGE_MS, EventKind::Placed, "apart"),
            entry(5, EventKind::Placed, "together"),
        ];
        let found = recent_changes(&entries, 9 * RANGE_MS);
        assert_eq!(found[0].before, search(RANGE_MS, 2 * RANGE_MS));
        assert_eq!(found[0].after, search(2 * RANGE_MS, 3 * RANGE_MS));
        assert_eq!(recent_changes(&entries[1..], 10), []);
        assert_eq!(recent_changes(&[], 10), []);
    }
}
