//! Typical stages of a call by transport. Pure.
//!
//! The result uses medians, so that single slow calls have no effect, and includes the number of calls. Transports
//! without a call are omitted.

use std::collections::BTreeMap;

use crate::stage_percentiles::stage_percentiles;
use cleave_common::statistics::percentile;
use cleave_protocol::Transport;
use cleave_protocol::api::traces::TypicalSteps;
use cleave_protocol::span::CallerStages;

/// Maximum number of calls per transport, the newest ones. More would not make the median more stable.
pub(crate) const SAMPLES_MAX: usize = 200;

/// A stored call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) transport: Transport,
    pub(crate) start_unix_ns: u64,
    pub(crate) stages: CallerStages,
}

/// Returns the medians for each transport.
pub(crate) fn median_by_transport(samples: Vec<Sample>) -> Vec<TypicalSteps> {
    let mut transports: BTreeMap<Transport, Vec<Sample>> = BTreeMap::new();
    for sample in samples {
        transports.entry(sample.transport).or_default().push(sample);
    }
    transports
        .into_iter()
        .filter_map(|(transport, mut samples)| {
            samples.sort_by_key(|sample| std::cmp::Reverse(sample.start_unix_ns));
            samples.truncate(SAMPLES_MAX);
            let newest_unix_ns = samples.first()?.start_unix_ns;
            let stages = samples.iter().map(|sample| &sample.stages);
            let mut durations: Vec<u64> = stages.clone().map(caller_stages_sum).collect();
            let mut overheads: Vec<u64> = stages.clone().map(CallerStages::overhead).collect();
            Some(TypicalSteps {
                transport,
                samples: u32::try_from(samples.len()).unwrap_or(u32::MAX),
                newest_unix_ns,
                // The same rank as the stages, which are drawn as parts of this duration.
                duration_ns: percentile(&mut durations, 500),
                overhead_ns: percentile(&mut overheads, 500),
                stages: stage_percentiles(stages, 500),
            })
        })
        .collect()
}

fn caller_stages_sum(stages: &CallerStages) -> u64 {
    stages.lift + stages.send + stages.travel + stages.callee.total + stages.lower
}

#[cfg(test)]
mod tests {
    use cleave_protocol::CalleeStages;

    use super::*;

    fn sample(transport: Transport, start: u64, run: u64) -> Sample {
        let callee = CalleeStages {
            total: run + 7,
            run,
            decode: 4,
            ..CalleeStages::default()
        };
        Sample {
            transport,
            start_unix_ns: start,
            stages: CallerStages {
                lift: 1,
                send: 2,
                travel: if transport == Transport::Quic { 100 } else { 0 },
                lower: 1,
                callee,
            },
        }
    }

    #[test]
    fn groups_by_transport_and_ignores_outliers() {
        let samples = vec![
            sample(Transport::Quic, 5, 60),
            sample(Transport::Direct, 3, 50),
            sample(Transport::Direct, 1, 9_000_000),
            sample(Transport::Direct, 2, 40),
        ];
        let medians = median_by_transport(samples);
        let transports: Vec<_> = medians
            .iter()
            .map(|typical| (typical.transport, typical.samples, typical.newest_unix_ns))
            .collect();
        assert_eq!(transports, [(Transport::Direct, 3, 3), (Transport::Quic, 1, 5)]);
        assert_eq!(medians[0].stages.callee.run, 50);
        assert_eq!(medians[0].duration_ns, 1 + 2 + 50 + 7 + 1);
        assert_eq!(medians[1].stages.travel, 100);
    }

    #[test]
    fn overhead_is_the_median_of_whole_calls() {
        let call = |(lift, send, lower)| Sample {
            stages: CallerStages {
                lift,
                send,
                lower,
                ..CallerStages::default()
            },
            ..sample(Transport::Direct, 0, 0)
        };

        // Each step is slow in another call, so the medians of the steps are all 0.
        let medians = median_by_transport([(10, 0, 0), (0, 20, 0), (0, 0, 30)].map(call).to_vec());

        assert_eq!(medians[0].overhead_ns, 20);
    }

    #[test]
    fn callee_stages_add_up_to_total() {
        let medians = median_by_transport((0..9).map(|at| sample(Transport::Direct, at, at * at)).collect());
        let callee = medians[0].stages.callee;
        assert_eq!(callee.total, callee.decode + callee.run + 3);
    }

    #[test]
    fn uses_only_newest_samples() {
        let old = (0..100).map(|at| sample(Transport::Direct, at, 1_000));
        let new = (0..SAMPLES_MAX as u64).map(|at| sample(Transport::Direct, 1_000 + at, 10));
        let medians = median_by_transport(old.chain(new).collect());
        assert_eq!(medians[0].samples as usize, SAMPLES_MAX);
        assert_eq!(medians[0].stages.callee.run, 10);
        assert_eq!(median_by_transport(Vec::new()), []);
    }
}
