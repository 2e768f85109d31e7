//! `ClockSamples`: how far the clock of another machine is ahead of home's.
//!
//! Each status request is a measurement: the other clock was read between sending and receiving. The shortest of the
//! last round trips gives the most exact value. Spans and log lines of the machine are moved by it, so that traces of
//! several machines have one clock. Pure.

use std::borrow::Cow;
use std::collections::VecDeque;

use cleave_call::telemetry::fields;
use cleave_protocol::control::Control;
use cleave_protocol::span::Value;

/// Number of measurements that count, which take about 4 s.
const SAMPLES_MAX: usize = 16;
/// Smallest correction that a span mentions. Smaller ones are common even between synchronized clocks.
const MENTIONED_NS_MIN: u64 = 1_000_000;

/// One measurement.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct ClockOffset {
    /// Time by which the other clock is ahead.
    pub(super) offset_ns: i64,
    /// Largest possible error of the offset: half of the round trip.
    pub(super) error_ns: u64,
}

/// The latest measurements of one machine, oldest first.
#[derive(Debug, Default)]
pub(super) struct ClockSamples(VecDeque<ClockOffset>);

impl ClockSamples {
    /// Adds a measurement. Home's clock read `sent_ns` before and `received_ns` after the other one read `remote_ns`.
    pub(super) fn add(&mut self, sent_ns: u64, remote_ns: u64, received_ns: u64) {
        // The difference is negative if home's clock was set back in the meantime.
        let Some(round_trip_ns) = received_ns.checked_sub(sent_ns) else {
            return;
        };
        let error_ns = round_trip_ns / 2;
        let offset_ns = i128::from(remote_ns) - i128::from(sent_ns + error_ns);
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(ClockOffset {
            offset_ns: i64::try_from(offset_ns).unwrap_or_default(),
            error_ns,
        });
    }

    /// Returns the most exact measurement, or no offset without any.
    pub(super) fn best(&self) -> ClockOffset {
        let best = self.0.iter().min_by_key(|sample| sample.error_ns);
        best.copied().unwrap_or_default()
    }
}

/// Moves the spans and log lines of a message from the other clock to home's.
pub(super) fn correct(message: &mut Control, ClockOffset { offset_ns, .. }: ClockOffset) {
    let move_back = |unix_ns: &mut u64| *unix_ns = unix_ns.saturating_add_signed(offset_ns.saturating_neg());
    match message {
        Control::Spans(spans) => {
            for span in spans {
                move_back(&mut span.start_unix_ns);
                span.logs.iter_mut().for_each(|log| move_back(&mut log.unix_ns));
                if offset_ns.unsigned_abs() >= MENTIONED_NS_MIN {
                    let name = Cow::Borrowed(fields::CLOCK_CORRECTION_NS);
                    span.attributes.push((name, Value::Int(offset_ns)));
                }
            }
        }
        Control::Logs(lines) => lines.iter_mut().for_each(|line| move_back(&mut line.unix_ns)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::{HandlerName, NodeName, SpanKind};

    use super::*;
    use cleave_call::telemetry::{OpenSpan, Recorder, unsampled_context};
    use cleave_common::clock::Clock;

    const MS: u64 = 1_000_000;

    #[test]
    fn shortest_round_trip_gives_the_offset() {
        let mut samples = ClockSamples::default();
        assert_eq!(samples.best(), ClockOffset::default());
        // The other clock is 5 s ahead. The answer of the first request was delayed.
        samples.add(1_000 * MS, 6_001 * MS, 1_100 * MS);
        samples.add(2_000 * MS, 7_001 * MS, 2_002 * MS);
        let best = ClockOffset {
            offset_ns: 5_000 * MS as i64,
            error_ns: MS,
        };
        assert_eq!(samples.best(), best);
        samples.add(2_000 * MS, 7_001 * MS, 1_000 * MS);
        assert_eq!(samples.best(), best, "home's clock was set back");
        for _ in 0..SAMPLES_MAX {
            samples.add(3_000 * MS, 2_010 * MS, 3_020 * MS);
        }
        assert_eq!(
            samples.best().offset_ns,
            -1_000 * MS as i64,
            "old samples are dropped"
        );
    }
    #[test]
    fn spans_move_to_the_clock_of_home() {
        let (recorder, mut spans) = Recorder::channel(NodeName::home(), Clock::test(5_000));
        let trace = unsampled_context();
        let handler = HandlerName::ingress();
        drop(OpenSpan::begin_always(
            &recorder,
            &trace,
            SpanKind::Server,
            &handler,
            &"GET /".into(),
        ));
        let mut message = Control::Spans(vec![*spans.try_recv().unwrap()]);
        let ahead = ClockOffset {
            offset_ns: 2_000 * MS as i64,
            error_ns: 0,
        };
        correct(&mut message, ahead);
        let Control::Spans(spans) = message else {
            panic!("it is still a message with spans");
        };
        assert_eq!(spans[0].start_unix_ns, 3_000 * MS);
        let correction = spans[0].int_attribute(fields::CLOCK_CORRECTION_NS);
        assert_eq!(correction, Some(ahead.offset_ns));
    }
}
