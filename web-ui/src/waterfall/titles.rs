//! Titles of a trace and of its path through queues. They put the outcomes of the server into words.

use cleave_protocol::Outcome;
use cleave_protocol::api::path::TracePath;
use cleave_protocol::api::traces::TraceSummary;

use crate::format;

/// Returns the title of a trace: `POST /cart/checkout, 9.42 ms`, with its outcome unless everything has succeeded.
pub fn trace_title(summary: &TraceSummary) -> String {
    let (name, duration) = (&summary.name, format::duration(summary.duration_ns));
    let status = summary.http_status.filter(|status| *status >= 400);
    let request = match (status, summary.outcome) {
        (Some(status), _) => format!("{name} returned {status} after {duration}"),
        (None, Outcome::Failed) => format!("{name} failed after {duration}"),
        (None, _) => format!("{name}, {duration}"),
    };

    let is_told = summary.outcome == Outcome::Failed;
    match summary.describe_outcome().filter(|_| !is_told) {
        Some(outcome) => format!("{request}, {outcome}"),
        None => request,
    }
}

/// Returns the status of a trace's HTTP response or, without one, the outcome of its request.
pub fn trace_status(summary: &TraceSummary) -> String {
    match summary.http_status {
        Some(status) => status.to_string(),
        // The span that has the outcome can be among the missing ones.
        None if summary.outcome.is_success() && summary.missing > 0 => "not known".to_owned(),
        None => summary.outcome.label().to_owned(),
    }
}

/// Returns the size of a trace: `4 spans in 3 rows`. The spans of caller and callee share a row.
pub fn trace_size(spans: u64, rows: u64) -> String {
    let size = format::plural(spans, "span", "spans");
    if rows == spans {
        size
    } else {
        format!("{size} in {}", format::plural(rows, "row", "rows"))
    }
}

/// Returns what became of the messages of a request: `Everything finished after 240 ms; the queues delivered 46.3 ms
/// later`.
pub fn path_title(path: &TracePath) -> String {
    let end = format::duration(path.end_ns);
    match path.outcome {
        Outcome::Succeeded if path.unattempted > 0 => return describe_unattempted(path),
        Outcome::Succeeded => {}
        Outcome::Dead => return format!("A message is dead after {end}"),
        Outcome::Retried => {
            return "Not finished: an attempt has failed, and its message is retried".to_owned();
        }
        Outcome::ReturnedError | Outcome::Failed | Outcome::Refused | Outcome::Stopped => {
            return format!("The last attempt of a message: {}", path.outcome.label());
        }
    }

    let critical = path.legs.iter().filter(|leg| leg.is_critical);
    let waits = critical.filter_map(|leg| Some(leg.start_ns.saturating_sub(leg.from?.sent_ns)));
    let finished = if path.is_cut { "The traces below finished" } else { "Everything finished" };
    match waits.reduce(|sum, wait| sum + wait) {
        None => format!("{finished} after {end}; queued work was done before the request ended"),
        Some(waited) => format!(
            "{finished} after {end}; the queues delivered {}",
            format::queue_delay(waited)
        ),
    }
}

/// Returns how many messages of a path have no trace: `1 message has no recorded attempt`.
pub fn describe_unattempted(path: &TracePath) -> String {
    let messages = format::plural(path.unattempted.into(), "message has", "messages have");
    format!("{messages} no recorded attempt")
}

/// Returns the label of an outcome, unless it is a success.
pub fn mark(outcome: Outcome) -> Option<&'static str> {
    (!outcome.is_success()).then(|| outcome.label())
}

#[cfg(test)]
mod tests {
    use cleave_protocol::{HandlerName, TraceId};

    use super::*;

    fn summary(errors: u32, error: Option<&str>) -> TraceSummary {
        TraceSummary {
            trace_id: TraceId(1),
            name: "POST /cart/checkout".to_owned(),
            handler: HandlerName::parse("frontend").unwrap(),
            start_unix_ns: 0,
            duration_ns: 9_420_000,
            spans: 10,
            outcome: if error.is_some() { Outcome::Failed } else { Outcome::Succeeded },
            call_outcome: if errors > 0 { Outcome::Failed } else { Outcome::Succeeded },
            errors,
            has_returned_error: false,
            nodes: 8,
            handlers: Vec::new(),
            placement: "apart".to_owned(),
            http_status: None,
            error: error.map(str::to_owned),
            missing: 0,
        }
    }

    #[test]
    fn trace_title_shows_outcome() {
        assert_eq!(trace_title(&summary(0, None)), "POST /cart/checkout, 9.42 ms");
        assert_eq!(
            trace_title(&summary(2, None)),
            "POST /cart/checkout, 9.42 ms, a call failed"
        );
        assert_eq!(
            trace_title(&summary(1, Some("x"))),
            "POST /cart/checkout failed after 9.42 ms"
        );
        let bad_gateway = TraceSummary {
            http_status: Some(502),
            ..summary(1, Some("x"))
        };
        assert_eq!(
            trace_title(&bad_gateway),
            "POST /cart/checkout returned 502 after 9.42 ms"
        );
    }

    #[test]
    fn status_is_the_outcome_without_an_http_response() {
        let status = |http_status, missing, error| {
            trace_status(&TraceSummary {
                http_status,
                missing,
                ..summary(0, error)
            })
        };

        assert_eq!(status(Some(502), 0, Some("x")), "502");
        assert_eq!(status(None, 1, Some("x")), "failed");
        assert_eq!(status(None, 0, None), "succeeded");
        assert_eq!(status(None, 1, None), "not known");
    }

    #[test]
    fn size_names_the_rows_if_they_differ_from_the_spans() {
        assert_eq!(
            trace_size(4, 3),
            format!("{} in {}", trace_size(4, 4), format::plural(3, "row", "rows"))
        );
        assert!(!trace_size(4, 4).contains("row"));
    }

    #[test]
    fn path_with_a_waiting_message_has_not_finished() {
        let path = TracePath {
            legs: Vec::new(),
            end_ns: 1,
            is_cut: false,
            outcome: Outcome::Succeeded,
            reason: None,
            unattempted: 2,
        };
        assert_eq!(path_title(&path), "2 messages have no recorded attempt");
    }

    #[test]
    fn titles_name_every_outcome_but_a_success() {
        for outcome in Outcome::ALL {
            let trace = trace_title(&TraceSummary {
                outcome,
                ..summary(0, None)
            });
            let path = path_title(&TracePath {
                legs: Vec::new(),
                end_ns: 1,
                is_cut: false,
                outcome,
                reason: None,
                unattempted: 0,
            });

            for title in [&trace, &path] {
                assert_eq!(title.contains(outcome.label()), !outcome.is_success(), "{title}");
            }
            assert_eq!(
                path.starts_with("Everything finished"),
                outcome.is_success(),
                "{path}"
            );
        }
    }
}
