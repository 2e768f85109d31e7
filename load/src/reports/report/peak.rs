//! Describes how a target stood a load peak: what a queue brought and what it cost, latency before, during and after the
//! peak, and the depth of the queues.

use std::time::Duration;

use cleave_load_analysis::latency::timeline::TimeSlice;
use cleave_load_generator::progress::measured_duration;
use cleave_load_generator::recorder::nanos;
use cleave_report::document::{Section, Series, Style, Table};
use cleave_report::format;

use super::{Report, over_time};
use crate::reports::peak::{PeakReport, PeakSide};

/// Returns the answer as sentences, the most important first.
pub(super) fn sentences(peak: &PeakReport) -> Vec<String> {
    results(peak).into_iter().chain(fallbacks(peak)).collect()
}

/// Does the same for sides that the user has chosen. The headline has the best and the worst, and the table all.
pub(super) fn of_sides(peak: &PeakReport) -> Vec<String> {
    let mut sides = peak.sides.clone();
    sides.sort_by_key(|side| std::cmp::Reverse((side.during.errors, side.during.p99_ns)));
    if sides.len() > 2 {
        sides.drain(1..sides.len() - 1);
    }

    let queued = peak.sides.iter().filter(|side| !side.wait_max().is_zero());
    let waits = queued.map(|side| {
        format!(
            "In {}, messages waited up to {}.",
            side.name,
            format::duration(nanos(side.wait_max()))
        )
    });
    [side_by_side(&sides)]
        .into_iter()
        .chain(waits)
        .chain(fallbacks(peak))
        .collect()
}

fn fallbacks(peak: &PeakReport) -> impl Iterator<Item = String> {
    peak.sides.iter().filter_map(|side| {
        let calls = format::plural(
            side.fallbacks.filter(|count| *count > 0)?,
            "failed call",
            "failed calls",
        );
        Some(format!(
            "{}: {calls} went to a fallback, which is no error for a visitor.",
            format::capitalized(&side.name)
        ))
    })
}

/// Compares two sides that differ in their policies, or of which only the second used a queue. Otherwise describes each
/// side.
fn results(peak: &PeakReport) -> Vec<String> {
    if peak.sides.iter().all(|side| side.policies.is_some()) {
        return peak.sides.chunks(2).map(side_by_side).collect();
    }
    if let [direct, queued] = peak.sides.as_slice()
        && direct.messages_max() == 0
        && queued.messages_max() > 0
        && let (Some(without), Some(with)) = (direct.during.p99_ns, queued.during.p99_ns)
    {
        let brought = format!(
            "During the peak, {} served 99 % of the requests within {}, and {} within {}{}.",
            queued.name,
            format::duration(with),
            direct.name,
            format::duration(without),
            failures(direct, queued)
        );
        return vec![brought, cost(peak, queued)];
    }
    peak.sides.iter().flat_map(|side| describe(peak, side)).collect()
}

/// Describes some sides in one sentence, the last one first.
fn side_by_side(sides: &[PeakSide]) -> String {
    let results = sides.iter().rev().map(|side| {
        if side.during.requests == 0 {
            return format!("{} got no request", side.name);
        }
        format!(
            "{} failed {} of the requests, and the p99 was {}",
            side.name,
            format::percent(failed_share(&side.during)),
            measured_duration(side.during.p99_ns)
        )
    });
    format!("During the peak, {}.", results.collect::<Vec<_>>().join("; "))
}

/// Compares the failed requests, if there are any.
fn failures(direct: &PeakSide, queued: &PeakSide) -> String {
    let [without, with] = [direct, queued].map(|side| failed_share(&side.during));
    if without + with > 0.0 {
        format!(
            "; {} and {} of the requests failed",
            format::percent(with),
            format::percent(without)
        )
    } else {
        String::new()
    }
}

fn failed_share(slice: &TimeSlice) -> f64 {
    slice.errors as f64 / slice.requests.max(1) as f64
}

/// Describes the delay of the work.
fn cost(peak: &PeakReport, side: &PeakSide) -> String {
    let wait = side.wait_max();
    if wait.is_zero() {
        return "The work waited less than 1 ms in the queue.".to_owned();
    }
    let end = match peak.empty_after_seconds(side) {
        Some(seconds) if seconds > 0.0 => {
            let after = format::duration(nanos(Duration::from_secs_f64(seconds)));
            format!("the queue was empty {after} after the peak")
        }
        Some(_) => "the queue was empty when the peak ended".to_owned(),
        None => "the queue was not empty at the end".to_owned(),
    };
    let wait = format::duration(nanos(wait));
    format!("In return, the work waited up to {wait} in the queue, and {end}.")
}

fn describe(peak: &PeakReport, side: &PeakSide) -> Vec<String> {
    let name = format::capitalized(&side.name);
    let Some(during) = side.during.p99_ns else {
        return vec![format!("{name} served no request during the peak.")];
    };
    let before = side.before.p99_ns.map_or_else(String::new, |ns| {
        format!(", and within {} before it", format::duration(ns))
    });
    let during = format::duration(during);
    let latency = match side.during.errors {
        0 => format!("{name} served 99 % of the requests within {during} during the peak{before}."),
        _ => format!(
            "{name} failed {} of the requests during the peak. The p99 of the responses and timeouts was {during}.",
            format::percent(failed_share(&side.during))
        ),
    };
    let cost = (side.messages_max() > 0).then(|| cost(peak, side));
    std::iter::once(latency).chain(cost).collect()
}

/// Returns the chart with latency and queues, with the table of the times before, during and after the peak.
pub(super) fn section(report: &Report, peak: &PeakReport) -> Section {
    let messages = peak.sides.iter().enumerate().filter_map(queue_line);
    let chart = over_time::chart(report, messages.collect());
    let mut table = Table::new(&[
        ("phase", "The placement, and the part of the run."),
        ("#requests", "The number of requests."),
        ("#failed", "The number of requests that failed."),
        ("#p50", "The median latency: half were faster."),
        ("#p99", "The latency within which 99 % were complete."),
        ("#messages in queues", "The largest backlog in this phase."),
    ]);
    for side in &peak.sides {
        let times = [
            ("before the peak", &side.before, 0.0..peak.start_seconds),
            (
                "during the peak",
                &side.during,
                peak.start_seconds..peak.end_seconds,
            ),
            ("after the peak", &side.after, peak.end_seconds..f64::INFINITY),
        ];
        for (time, slice, seconds) in times {
            let depths = side.queue.iter().filter(|depth| seconds.contains(&depth.seconds));
            let deepest = depths.map(|depth| depth.messages).max();
            table.row([
                format!("{}, {time}", side.name),
                format::count(slice.requests),
                format::count(slice.errors),
                measured_duration(slice.p50_ns),
                measured_duration(slice.p99_ns),
                deepest.map_or_else(
                    || "—".to_owned(),
                    |messages| format!("up to {}", format::count(messages)),
                ),
            ]);
        }
    }
    let load = format!(
        "The peak had {} times the usual load, and lasted from {:.1} s to {:.1} s of the recorded time.",
        format::round_number(peak.factor),
        peak.start_seconds,
        peak.end_seconds
    );
    Section {
        paragraphs: vec![load],
        chart,
        ..Section::with_table("Before, during and after the peak", table)
    }
}

/// Returns the number of messages in the queues as a dotted line in the colour of its side. Returns `None` if there never
/// was one.
fn queue_line((index, side): (usize, &PeakSide)) -> Option<Series> {
    (side.messages_max() > 0).then(|| Series {
        name: format!("{} messages", side.name),
        points: side
            .queue
            .iter()
            .map(|depth| (depth.seconds, depth.messages as f64))
            .collect(),
        colour: index,
        style: Style::Dotted,
        is_right: true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::peak::QueueDepth;
    use crate::reports::report::tests::placement;

    const MS: u64 = 1_000_000;

    fn side(name: &str, p99_ms: u64, errors: u64, messages: &[u64]) -> PeakSide {
        let slice = |ms: u64| TimeSlice {
            requests: 100,
            errors,
            p50_ns: Some(ms * MS / 2),
            p99_ns: Some(ms * MS),
            ..TimeSlice::default()
        };
        let depth = |(second, messages): (u32, &u64)| QueueDepth {
            seconds: f64::from(second),
            messages: *messages,
            oldest_ms: messages * 100,
        };
        PeakSide {
            name: name.to_owned(),
            before: slice(20),
            during: slice(p99_ms),
            after: slice(20),
            queue: (0..).zip(messages).map(depth).collect(),
            ..PeakSide::default()
        }
    }

    fn report(sides: Vec<PeakSide>) -> Report {
        Report {
            placements: sides.iter().map(|side| placement(&side.name)).collect(),
            peak: Some(PeakReport {
                factor: 3.0,
                start_seconds: 1.0,
                end_seconds: 4.0,
                sides,
            }),
            ..Report::default()
        }
    }

    #[test]
    fn two_sentences_say_what_a_queue_brings_and_costs() {
        let direct = side("direct", 6_000, 0, &[0; 8]);
        let queued = side("queued", 8, 0, &[0, 1, 30, 60, 40, 20, 0, 0]);
        let document = report(vec![direct.clone(), queued.clone()]).to_document();
        assert_eq!(
            document.title,
            "During the peak, queued served 99 % of the requests within 8.00 ms, and direct within 6.00 s."
        );
        assert_eq!(
            document.summary,
            [
                "In return, the work waited up to 6.00 s in the queue, and the queue was empty 2.00 s after the peak."
            ]
        );
        let html = document.to_html();
        for part in ["messages in queues", "queued messages", "queued, during the peak"] {
            assert!(html.contains(part), "{part}");
        }

        let failing = PeakSide {
            during: TimeSlice {
                errors: 12,
                ..direct.during
            },
            ..direct
        };
        let title = report(vec![failing, queued]).to_document().title;
        assert!(
            title.ends_with("; 0 % and 12.0 % of the requests failed."),
            "{title}"
        );
    }

    #[test]
    fn failed_requests_are_never_called_answered() {
        let describe = |sides| sentences(report(sides).peak.as_ref().unwrap());
        assert!(
            describe(vec![side("shop", 30, 60, &[])])[0].starts_with("Shop failed 60.0 % of the requests")
        );
        let off = PeakSide {
            policies: Some(false),
            ..side("shop without policies", 1_000, 98, &[])
        };
        let on = PeakSide {
            policies: Some(true),
            fallbacks: Some(7),
            ..side("shop with policies", 250, 66, &[])
        };
        assert_eq!(
            describe(vec![off, on]),
            [
                "During the peak, shop with policies failed 66.0 % of the requests, and the p99 was 250 ms; shop \
                 without policies failed 98.0 % of the requests, and the p99 was 1.00 s.",
                "Shop with policies: 7 failed calls went to a fallback, which is no error for a visitor."
            ]
        );
    }

    #[test]
    fn sides_without_a_queue_are_described_alone() {
        let found = sentences(report(vec![side("shop", 30, 0, &[])]).peak.as_ref().unwrap());
        assert_eq!(
            found,
            [
                "Shop served 99 % of the requests within 30.0 ms during the peak, and within 20.0 ms before it."
            ]
        );
    }
}
