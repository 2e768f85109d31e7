//! The nine steps of a call as a sentence and as a diagram.

use cleave_protocol::Transport;
use cleave_protocol::api::traces::TypicalSteps;
pub use cleave_protocol::steps::{
    CallStep, FaultDelays, StepKind, serving_name, steps, steps_with_faults, total,
};

use crate::format;

/// Describes in a sentence how the time of the call was spent.
pub fn sentence(steps: &[CallStep], caller: &str, callee: &str, transport: Transport) -> String {
    let time = |kind: StepKind| -> u64 {
        let of_kind = steps.iter().filter(|step| step.kind == kind);
        of_kind.map(|step| step.ns).sum()
    };
    let total = total(steps) as f64;
    let work = time(StepKind::Run) + time(StepKind::Outgoing);
    let share = format::percent(work as f64, total);
    let stubs = time(StepKind::Lower) + time(StepKind::Codec);
    let carrier = match transport {
        Transport::Quic => Some("QUIC"),
        Transport::Tcp => Some("TCP with TLS"),
        Transport::Uds => Some("A Unix socket"),
        Transport::Queue => {
            return format!(
                "{caller} waited until its message was stored, but not for the consumer. Storing it accounts for \
                 {share} of the call."
            );
        }
        _ => None,
    };
    let handing_over = match transport {
        Transport::Codec => "encoding and decoding the values",
        _ => "passing the values",
    };
    let mut text = match carrier {
        // Both stubs are in the same process, so there is no network between them.
        None => format!(
            "{caller} and {callee} run in the same process: no network involved, {} spent {handing_over}.",
            format::duration(stubs + time(StepKind::Travel))
        ),
        Some(carrier) => format!(
            "{carrier} took {} to deliver the arguments to {callee} and return the result; encoding and decoding \
             took {}.",
            format::duration(time(StepKind::Travel)),
            format::duration(stubs)
        ),
    };
    if time(StepKind::Connect) > 0 {
        let waited = format::duration(time(StepKind::Connect));
        text.insert_str(
            0,
            &format!("This call waited {waited} for a new connection, which later calls reuse. "),
        );
    }
    text.push_str(&format!(" {callee} itself accounts for {share} of the call"));
    if time(StepKind::Outgoing) > time(StepKind::Run) {
        text.push_str(", most of it waiting for calls it made");
    }
    if time(StepKind::Wait) as f64 > total * 0.1 {
        text.push_str(&format!(
            "; {} was spent waiting for a free instance",
            format::duration(time(StepKind::Wait))
        ));
    }
    if time(StepKind::Fault) > 0 {
        let delay = format::duration(time(StepKind::Fault));
        text.push_str(&format!("; an injected fault delayed the call by {delay}"));
    }
    text.push('.');
    text
}

/// Returns the left edge and the width of each step in the two-lane diagram, from 0 to 1. Short steps have a minimum
/// width, so that all nine are visible. The table has the exact durations.
pub fn lanes(steps: &[CallStep]) -> Vec<(f64, f64)> {
    const LEAST: f64 = 0.028;
    const TRAVEL_LEAST: f64 = 0.07;
    let total = total(steps).max(1) as f64;
    // The square root keeps long steps longer without hiding the short ones.
    let weights: Vec<f64> = steps
        .iter()
        .map(|step| {
            let least = if step.kind == StepKind::Travel { TRAVEL_LEAST } else { LEAST };
            least + (step.ns as f64 / total).sqrt() * 0.6
        })
        .collect();
    let sum: f64 = weights.iter().sum();
    let mut left = 0.0;
    weights
        .into_iter()
        .map(|weight| {
            let bar = (left / sum, weight / sum);
            left += weight;
            bar
        })
        .collect()
}

/// Describes the calls of a function in the other mode, of which the latest was at `newest`. Their overhead is compared
/// with the median of the `own` mode, because a single call can be slower than both.
pub fn compare_overheads(other: &TypicalSteps, own: Option<&TypicalSteps>, newest: &str) -> String {
    let calls = |typical: &TypicalSteps| format::plural(typical.samples.into(), "call", "calls");
    let overhead = |typical: &TypicalSteps| format::duration(typical.overhead_ns);
    let against = own.map_or_else(String::new, |own| {
        format!(", against {} for {} in this placement", overhead(own), calls(own))
    });

    format!(
        "medians of {} with any arguments, latest at {newest}. Their median overhead, without the wait and the run, is {}{against}.",
        calls(other),
        overhead(other)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use cleave_protocol::{CalleeStages, CallerStages};

    const APART: CallerStages = CallerStages {
        lift: 2_100,
        send: 3_400,
        travel: 119_001,
        lower: 1_600,
        callee: CalleeStages {
            total: 3_137_700,
            decode: 2_900,
            wait: 1_240_000,
            run: 1_893_000,
            outgoing: 0,
            encode: 1_800,
        },
    };

    #[test]
    fn overhead_is_compared_between_medians() {
        let typical = |transport, samples, overhead_ns| TypicalSteps {
            transport,
            samples,
            newest_unix_ns: 0,
            duration_ns: 0,
            overhead_ns,
            stages: APART,
        };
        let apart = typical(Transport::Quic, 40, 112_000);
        let together = typical(Transport::Direct, 1, 12_000);

        let text = compare_overheads(&apart, Some(&together), "08:30");

        assert!(text.starts_with("medians of 40 calls"), "{text}");
        assert!(text.contains("is 112 µs, against 12.0 µs for 1 call"), "{text}");
        assert!(compare_overheads(&apart, None, "08:30").ends_with("is 112 µs."));
    }

    #[test]
    fn nine_steps_sum_to_the_call() {
        let steps = steps(&APART, 0, "payment");
        assert_eq!(
            steps.iter().map(|step| step.number).collect::<Vec<_>>(),
            [1, 2, 3, 4, 5, 6, 7, 8, 9]
        );
        assert_eq!(total(&steps), 2_100 + 3_400 + 119_001 + 3_137_700 + 1_600);
        assert!(
            steps[2].is_half_of_measured && steps[7].is_half_of_measured && !steps[5].is_half_of_measured
        );
        assert_eq!(steps[2].ns + steps[7].ns, 119_001);
    }

    #[test]
    fn separates_nested_calls_and_keeps_the_total() {
        let mut stages = APART;
        stages.callee.outgoing = 500_000;
        stages.callee.total += 500_000 + 300;
        let steps = steps(&stages, 0, "checkout");
        assert_eq!(steps.len(), 11);
        assert_eq!((steps[8].kind, steps[8].ns), (StepKind::Unexplained, 300));
        assert_eq!(steps[6].title, "checkout waits for calls it made");
        assert_eq!(
            total(&steps),
            2_100 + 3_400 + 119_001 + stages.callee.total + 1_600
        );
    }

    #[test]
    fn opening_a_connection_is_a_step_of_its_own() {
        let first = steps(&APART, 60_000_000, "payment");
        let later = steps(&APART, 0, "payment");
        assert_eq!((first[1].kind, first[1].ns), (StepKind::Connect, 60_000_000));
        assert_eq!(first[2..], later[1..]);
        let text = sentence(
            &steps(&APART, 60_000_000, "payment"),
            "checkout",
            "payment",
            Transport::Quic,
        );
        assert!(text.starts_with("This call waited 60"), "{text}");
        assert!(text.contains("decoding took 11.8 µs"), "{text}");
    }

    #[test]
    fn local_call_has_no_network_steps() {
        let stages = CallerStages { travel: 0, ..APART };
        assert!(
            steps(&stages, 0, "cart")
                .iter()
                .all(|step| !step.is_half_of_measured)
        );
        let text = sentence(&steps(&stages, 0, "cart"), "frontend", "cart", Transport::Direct);
        assert!(
            text.starts_with("frontend and cart run in the same process"),
            "{text}"
        );
        let text = sentence(&steps(&stages, 0, "cart"), "frontend", "cart", Transport::Codec);
        assert!(text.contains("encoding and decoding the values"), "{text}");
    }

    #[test]
    fn sentence_names_network_time_and_long_waits() {
        let text = sentence(
            &steps(&APART, 0, "payment"),
            "checkout",
            "payment",
            Transport::Uds,
        );
        assert!(text.starts_with("A Unix socket took"), "{text}");
        let text = sentence(
            &steps(&APART, 0, "payment"),
            "checkout",
            "payment",
            Transport::Quic,
        );
        assert!(
            text.contains("took 119 µs") && text.contains("1.24 ms was spent waiting"),
            "{text}"
        );
        assert!(text.contains("58 % of the call"), "{text}");
    }

    #[test]
    fn injected_delay_is_no_wait_for_an_instance() {
        let faults = FaultDelays {
            on_way_ns: 0,
            at_callee_ns: 1_230_000,
        };
        let steps = steps_with_faults(&APART, 0, faults, "payment");
        let text = sentence(&steps, "checkout", "payment", Transport::Quic);
        assert!(text.ends_with("fault delayed the call by 1.23 ms."), "{text}");
        assert!(!text.contains("instance"), "{text}");
    }

    #[test]
    fn sentence_of_queued_call_is_about_storing_its_message() {
        let text = sentence(&steps(&APART, 0, "queue"), "checkout", "queue", Transport::Queue);
        assert!(
            text.ends_with("Storing it accounts for 58 % of the call."),
            "{text}"
        );
    }

    #[test]
    fn lanes_show_every_step_and_fill_the_width() {
        let lanes = lanes(&steps(&APART, 0, "payment"));
        assert!(lanes.iter().all(|(_, width)| *width > 0.01));
        let (left, width) = lanes[8];
        assert!((left + width - 1.0).abs() < 1e-9);
        assert!(
            lanes
                .windows(2)
                .all(|pair| (pair[0].0 + pair[0].1 - pair[1].0).abs() < 1e-9)
        );
    }
}
