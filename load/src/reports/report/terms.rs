//! Explains the terms of a report to people who do not measure every day.

use super::Report;
use crate::reports::document::{Section, Table};

pub(super) fn section(report: &Report) -> Section {
    let mut table = Table::new(&["", ""]);
    let mut term = |name: &str, meaning: &str| table.row([name, meaning]);
    term(
        "operation",
        "what one user does at a time: one request, or several in sequence",
    );
    term(
        "p50, p99",
        "half of the requests, or 99 of 100, took at most this time; p50 is the median",
    );
    term(
        "answered",
        "successful responses per second; less than the load means that the target cannot keep up",
    );
    if report
        .placements
        .iter()
        .any(|placement| placement.cold_starts.is_some())
    {
        term(
            "cold start",
            "a request had to wait until an instance of a handler was created",
        );
    }
    if report
        .placements
        .iter()
        .any(|placement| placement.calls.is_some())
    {
        term("edge", "the calls from one handler to another");
    }
    if report
        .placements
        .iter()
        .any(|placement| placement.capacity_per_s.is_some())
    {
        term(
            "capacity",
            "highest throughput, when each user sends its next request at once (closed loop)",
        );
    }
    if report.bare_round_trip_ns.is_some() {
        term(
            "bare round trip",
            "200 bytes to a sleeping thread and back by UDP, without encryption or work",
        );
    }
    if !report.comparisons.is_empty() {
        term(
            "95 % interval",
            "repeated comparisons find the value within this range in 19 of 20 cases",
        );
        term(
            "answer",
            "the better placement, if the difference is above 5 % and clearly not chance",
        );
    }
    Section::with_table("Terms", table)
}
