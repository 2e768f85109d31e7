//! Heading and figures of the charts of a queue. They cover the minutes that the node knows, including the current one.

use cleave_protocol::api::queues::QueueMinute;

use crate::format;

/// Number of minutes in a complete history.
const MINUTES_MAX: usize = 60;

/// Meaning of the values of a chart. A duration of 0 means that nothing was measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Measure {
    Count,
    MedianMs,
    LongestMs,
}

/// Returns the time that the history covers. The node keeps it in memory, so a restart ends it.
pub fn heading(history: &[QueueMinute]) -> String {
    match history.len() {
        0 => "History".to_owned(),
        minutes @ 1..MINUTES_MAX => format!("Since the node started, less than {minutes} min ago"),
        _ => "Last hour".to_owned(),
    }
}

/// Returns the figure of a chart and a remark on it. `values` has one value per minute, oldest first.
pub fn caption(measure: Measure, values: &[u64]) -> (String, Option<String>) {
    let Some(&highest) = values.iter().max() else {
        return ("–".to_owned(), None);
    };
    let Some(&latest) = values.iter().rfind(|value| **value > 0) else {
        return ("none".to_owned(), None);
    };

    match measure {
        // The rate of the current minute would look like a drop, so the figure is the sum.
        Measure::Count => (
            format::count(values.iter().sum()),
            Some(format!("peak {}/min", format::count(highest))),
        ),
        // The medians of minutes do not give that of the whole time.
        Measure::MedianMs => (
            milliseconds(latest),
            Some(format!("latest, peak {}", milliseconds(highest))),
        ),
        Measure::LongestMs => (milliseconds(highest), None),
    }
}

fn milliseconds(ms: u64) -> String {
    match ms {
        1 => "≤ 1 ms".to_owned(),
        _ => format::duration(ms.saturating_mul(1_000_000)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heading_covers_only_the_known_time() {
        let of = |minutes| heading(&vec![QueueMinute::default(); minutes]);
        assert_eq!(of(0), "History");
        assert_eq!(of(3), "Since the node started, less than 3 min ago");
        assert_eq!(of(MINUTES_MAX), "Last hour");
    }

    #[test]
    fn count_includes_the_current_minute() {
        let of = |values| caption(Measure::Count, values);
        assert_eq!(of(&[]), ("–".to_owned(), None));
        assert_eq!(of(&[0, 0]), ("none".to_owned(), None));
        assert_eq!(of(&[0, 1]).0, "1");
        assert_eq!(of(&[5, 0, 1]), ("6".to_owned(), Some("peak 5/min".to_owned())));
    }

    #[test]
    fn durations_skip_minutes_without_attempts() {
        assert_eq!(caption(Measure::MedianMs, &[40, 1, 0]).0, "≤ 1 ms");
        assert_eq!(
            caption(Measure::LongestMs, &[40, 1, 0]).0,
            format::duration(40_000_000)
        );
    }
}
