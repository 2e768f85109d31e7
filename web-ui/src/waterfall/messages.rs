//! What the path of a trace says about its messages.

use cleave_protocol::api::path::TracePath;

/// Returns true if the trace uses a queue.
pub fn has_messages(path: &TracePath) -> bool {
    path.legs.len() > 1 || path.unattempted > 0
}

/// Returns true if a further attempt can follow: a message waits, or has failed. A dead one can be retried.
pub fn can_continue(path: &TracePath) -> bool {
    has_messages(path) && (path.unattempted > 0 || !path.outcome.is_success())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn path_continues_until_all_messages_have_succeeded() {
        let leg = json!({
            "trace_id": "0123456789abcdef0123456789abcdef", "name": "send", "handler": "email", "node": "main",
            "start_ns": 0, "end_ns": 1, "errors": 0, "is_critical": true, "parts": [],
        });
        for (legs, unattempted, outcome, expected) in [
            (1, 0, "succeeded", false),
            (1, 0, "failed", false),
            (1, 1, "succeeded", true),
            (2, 0, "retried", true),
            (2, 0, "dead", true),
            (2, 0, "succeeded", false),
        ] {
            let legs = vec![&leg; legs];
            let path = json!({
                "legs": legs, "end_ns": 1, "is_cut": false, "outcome": outcome, "unattempted": unattempted,
            });
            let path: TracePath = serde_json::from_value(path).unwrap();
            assert_eq!(can_continue(&path), expected, "{path:?}");
        }
    }
}
