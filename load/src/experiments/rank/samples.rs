//! `Samples`: what one side has done with each operation in each round, and its figures for the scenario's mix. Pure.
//!
//! `mix` says how often each operation runs for one request of the scenario.

use std::time::Duration;

use cleave_common::statistics::{
    Difference, Estimate, OBSERVATIONS_MIN, PROCESS_VARIATION, Test, Verdict, may_be_process_variation,
    median,
};
use cleave_load_generator::journal::Attempt;
use cleave_load_generator::recorder::nanos;
use cleave_load_model::scenario::Scenario;

use super::cpu_time::CpuTime;
use crate::statistics::rounds::without;

/// The parts of each round, by index of the operation.
#[derive(Debug, Clone, Default)]
pub(super) struct Samples(pub(super) Vec<Vec<Part>>);

/// What a side has done with one operation in one round.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Part {
    pub(super) performed: u64,
    pub(super) failed: u64,
    pub(super) succeeded_requests: u64,
    /// Median time of those that have succeeded.
    pub(super) median_ns: Option<f64>,
    pub(super) cpu_time: Option<CpuTime>,
    /// True if it is certain that no handler of the side's cut was called.
    pub(super) skips_cut: bool,
}

pub(super) fn mix(scenario: &Scenario) -> Vec<f64> {
    let weights = || {
        scenario
            .operations
            .iter()
            .map(|operation| f64::from(operation.weight))
    };
    let requests = weights().sum::<f64>() * scenario.mean_steps();
    weights().map(|weight| weight / requests).collect()
}

/// Returns the times of the attempts that have succeeded.
pub(super) fn times(attempts: &[Attempt]) -> Vec<Duration> {
    let succeeded = attempts.iter().filter(|attempt| attempt.failure.is_none());
    succeeded
        .map(|attempt| attempt.ended.saturating_duration_since(attempt.began))
        .collect()
}

/// A cut saves no work. If it seems to save a little, its processes are faster by chance, and could be slower by as much.
///
/// That includes an interval that was extended to 0 for lack of evidence. Its end is no measured bound.
fn without_lucky_gain(difference: Difference) -> Difference {
    match difference.interval {
        Some((low, high)) if high < -low && may_be_process_variation(difference.base, (low, high)) => {
            // An end just above 0 is as lucky as one below it.
            let allowance = if high > 0.0 { PROCESS_VARIATION * difference.base } else { -low };
            Difference {
                interval: Some((low, high.max(allowance.min(-low)))),
                ratio_interval: None,
                verdict: if difference.verdict == Verdict::Same {
                    Verdict::Same
                } else {
                    Verdict::Undecided
                },
                ..difference
            }
        }
        _ => difference,
    }
}

impl Part {
    pub(super) fn new(attempts: &[Attempt], cpu_time: Option<CpuTime>) -> Self {
        let mut times_ns: Vec<u64> = times(attempts).into_iter().map(nanos).collect();
        Self {
            performed: attempts.len() as u64,
            failed: (attempts.len() - times_ns.len()) as u64,
            succeeded_requests: attempts.iter().map(|attempt| attempt.succeeded as u64).sum(),
            median_ns: (!times_ns.is_empty()).then(|| median(&mut times_ns) as f64),
            cpu_time,
            skips_cut: false,
        }
    }
}

impl Samples {
    /// Compares the median time of an operation with that of the base.
    pub(super) fn operation_time(&self, base: &Self, operation: usize, test: Test) -> Option<Difference> {
        self.compare_rounds(base, test, |parts| parts[operation].median_ns)
    }

    /// Compares the time of a request with that of the base.
    pub(super) fn request_time(&self, base: &Self, mix: &[f64], test: Test) -> Option<Difference> {
        self.compare_rounds(base, test, |parts| {
            let weighted = parts.iter().zip(mix);
            weighted
                .map(|(part, weight)| Some(weight * part.median_ns?))
                .sum()
        })
    }

    fn compare_rounds(
        &self,
        base: &Self,
        test: Test,
        time: impl Fn(&[Part]) -> Option<f64>,
    ) -> Option<Difference> {
        let rounds = base.0.iter().zip(&self.0);
        let pairs: Vec<(f64, f64)> = rounds
            .filter_map(|(base, own)| time(base).zip(time(own)))
            .collect();
        (!pairs.is_empty()).then(|| without_lucky_gain(Difference::of_rounds(&pairs, test)))
    }

    /// Returns these samples with the parts of the base for each operation that has never called the cut.
    ///
    /// Such an operation moves no CPU time, and adds no time. The noise of a frequent one would hide what a rare one does.
    pub(super) fn without_bystanders(&self, base: &Self, may_use_cut: impl Fn(usize) -> bool) -> Self {
        let is_bystander = |operation: usize| {
            !may_use_cut(operation) && self.0.iter().all(|parts| parts[operation].skips_cut)
        };

        let mut samples = self.clone();
        let operations = self.0.first().map_or(0, Vec::len);
        for operation in (0..operations).filter(|operation| is_bystander(*operation)) {
            for (parts, of_base) in samples.0.iter_mut().zip(&base.0) {
                parts[operation] = of_base[operation];
            }
        }
        samples
    }

    /// Returns the CPU time of a request, if it is known for every part.
    pub(super) fn cpu_time(&self, mix: &[f64]) -> Option<CpuTime> {
        let CpuTime { all_ns, cut_ns } = self.cpu_time_without(mix, None)?;
        Some(CpuTime {
            all_ns,
            cut_ns: cut_ns.clamp(0.0, all_ns),
        })
    }

    /// Returns the lower end of the CPU time of a request, if that is above 0.
    pub(super) fn least_cpu_time_ns(&self, mix: &[f64], risk: f64) -> Option<f64> {
        let estimate = self.estimate_cpu_time(mix, |time| time.all_ns)?;
        Some(estimate.interval(risk).0).filter(|least_ns| *least_ns > 0.0)
    }

    /// Estimates a part of the CPU time of a request.
    pub(super) fn estimate_cpu_time(&self, mix: &[f64], part: impl Fn(CpuTime) -> f64) -> Option<Estimate> {
        let all = self.cpu_time_without(mix, None)?;
        Estimate::jackknife(self.0.len(), |omitted| {
            part(self.cpu_time_without(mix, omitted).unwrap_or(all))
        })
    }

    fn cpu_time_without(&self, mix: &[f64], omitted: Option<usize>) -> Option<CpuTime> {
        // The idle time that is subtracted varies too much for fewer rounds.
        if self.0.len() < OBSERVATIONS_MIN {
            return None;
        }

        let all_ns = self
            .per_request(mix, omitted, |part| Some(part.cpu_time?.all_ns))?
            .max(0.0);
        let cut_ns = self.per_request(mix, omitted, |part| Some(part.cpu_time?.cut_ns))?;
        Some(CpuTime { all_ns, cut_ns })
    }

    /// Returns the CPU times of the base and of this side, without one round.
    fn cpu_times(&self, base: &Self, mix: &[f64], omitted: Option<usize>) -> Option<(f64, CpuTime)> {
        let base_ns = base.cpu_time_without(mix, omitted)?.all_ns;
        (base_ns > 0.0).then_some((base_ns, self.cpu_time_without(mix, omitted)?))
    }

    /// Compares the CPU time of a request with that of the base.
    pub(super) fn added_cpu_time(&self, base: &Self, mix: &[f64], test: Test) -> Option<Difference> {
        let all = self.cpu_times(base, mix, None)?;
        let added = Difference::of_sums(self.0.len(), test, |omitted| {
            let (base_ns, own) = self.cpu_times(base, mix, omitted).unwrap_or(all);
            (base_ns, own.all_ns)
        });
        Some(without_lucky_gain(added))
    }

    /// Estimates the share of the cut's handlers in the CPU time of the base.
    ///
    /// Their process also pays for its end of the remote calls, which counts as half of what the split adds.
    pub(super) fn cpu_share(&self, base: &Self, mix: &[f64]) -> Option<Estimate> {
        self.share_without(base, mix, |added_ns, _| added_ns / 2.0)
    }

    /// Returns the least and the most that this share can be.
    ///
    /// No measurement says how the two ends of a call divide its cost, so the cut's process may pay all or none of it. And
    /// the other process can hide some of that cost by being faster than the monolith for the whole run.
    pub(super) fn cpu_share_interval(&self, base: &Self, mix: &[f64], risk: f64) -> Option<(f64, f64)> {
        let least = self.share_without(base, mix, |added_ns, omitted| {
            let of_callers = |part: &Part| {
                let time = part.cpu_time?;
                Some(if part.skips_cut { 0.0 } else { time.all_ns - time.cut_ns })
            };
            let callers_ns = self.per_request(mix, omitted, of_callers).unwrap_or_default();
            added_ns + PROCESS_VARIATION * callers_ns.max(0.0)
        })?;
        let most = self.share_without(base, mix, |_, _| 0.0)?;
        Some((
            least.interval(risk).0,
            most.value.max(0.0) + most.half_width(risk),
        ))
    }

    /// Estimates the share of the cut's process without its `overhead_ns`, which gets the CPU time that the split adds and
    /// the omitted round.
    ///
    /// A split saves no work, so less CPU time than in the base is noise. The estimate can be negative: limited to 0, it
    /// would have no error.
    fn share_without(
        &self,
        base: &Self,
        mix: &[f64],
        overhead_ns: impl Fn(f64, Option<usize>) -> f64,
    ) -> Option<Estimate> {
        let all = self.cpu_times(base, mix, None)?;
        Estimate::jackknife(self.0.len(), |omitted| {
            let (base_ns, own) = self.cpu_times(base, mix, omitted).unwrap_or(all);
            let added_ns = (own.all_ns - base_ns).max(0.0);
            let work_ns = (own.all_ns - added_ns).max(1.0);
            (own.cut_ns - overhead_ns(added_ns, omitted)) / work_ns
        })
    }

    /// Returns the requests that have succeeded here, as a share of those that succeed in the `usual` samples.
    pub(super) fn surviving_share(&self, usual: &Self, mix: &[f64]) -> Option<f64> {
        let successes =
            |samples: &Self| samples.per_request(mix, None, |part| Some(part.succeeded_requests as f64));
        let usual = successes(usual).filter(|usual| *usual > 0.0)?;
        Some((successes(self)? / usual).min(1.0))
    }

    /// Returns how often an operation has failed, and how often it was performed, if it fails clearly more often than
    /// in the base.
    pub(super) fn added_failures(&self, base: &Self, operation: usize, test: Test) -> Option<(u64, u64)> {
        let count = |samples: &Self| -> (u64, u64) {
            let parts = || samples.0.iter().map(|parts| parts[operation]);
            (
                parts().map(|part| part.failed).sum(),
                parts().map(|part| part.performed).sum(),
            )
        };
        let [own, usual] = [self, base].map(count);

        let added = Estimate::share(own.0, own.1).minus(Estimate::share(usual.0, usual.1));
        (added.interval(test.verdict_risk()).0 > 0.0).then_some(own)
    }

    /// Weights the average of a sum for each operation by the mix.
    fn per_request(
        &self,
        mix: &[f64],
        omitted: Option<usize>,
        sum: impl Fn(&Part) -> Option<f64>,
    ) -> Option<f64> {
        let rounds: Vec<&Vec<Part>> = without(&Vec::from_iter(&self.0), omitted);
        let weighted = mix.iter().enumerate().map(|(operation, weight)| {
            let parts = || rounds.iter().map(|parts| &parts[operation]);
            let performed: u64 = parts().map(|part| part.performed).sum();
            let total: f64 = parts().map(&sum).sum::<Option<f64>>()?;
            (performed > 0).then(|| weight * total / performed as f64)
        });
        weighted.sum()
    }
}

#[cfg(test)]
mod tests {
    use cleave_load_generator::test_server::shop_scenario;

    use super::*;

    /// A frequent operation and a rare one.
    const MIX: [f64; 2] = [0.9375, 0.0625];

    /// Returns a part in which each operation takes this time and these CPU times.
    fn part(performed: u64, time_ns: f64, all_ns: f64, cut_ns: f64) -> Part {
        Part {
            performed,
            failed: 0,
            succeeded_requests: performed,
            median_ns: Some(time_ns),
            cpu_time: Some(CpuTime {
                all_ns: all_ns * performed as f64,
                cut_ns: cut_ns * performed as f64,
            }),
            skips_cut: false,
        }
    }

    fn monolith() -> Samples {
        Samples(vec![
            vec![part(4, 16.0, 16.0, 0.0), part(1, 400.0, 400.0, 0.0)];
            6
        ])
    }

    /// The cut has 320 ns of the rare operation, and each end of its call takes 32 ns.
    fn split() -> Samples {
        Samples(vec![
            vec![part(4, 16.0, 16.0, 0.0), part(1, 480.0, 464.0, 352.0)];
            6
        ])
    }

    fn values(difference: Option<Difference>) -> (f64, f64) {
        difference.map(|found| (found.base, found.other)).unwrap()
    }

    #[test]
    fn figures_describe_the_mix_of_the_scenario_and_not_that_of_the_run() {
        let (base, split, test) = (monolith(), split(), Test::new(1));
        assert_eq!(values(split.request_time(&base, &MIX, test)), (40.0, 45.0));
        assert_eq!(values(split.operation_time(&base, 1, test)), (400.0, 480.0));
        assert_eq!(values(split.added_cpu_time(&base, &MIX, test)), (40.0, 44.0));
        assert_eq!(split.cpu_share(&base, &MIX).unwrap().value, 0.5);
    }

    #[test]
    fn cut_in_a_faster_process_saves_nothing() {
        let faster = Samples(vec![
            vec![part(4, 16.0, 16.0, 0.0), part(1, 372.0, 372.0, 300.0)];
            6
        ]);
        let time = faster.operation_time(&monolith(), 1, Test::new(1)).unwrap();
        let (low, high) = time.interval.unwrap();
        assert_eq!(
            (time.verdict, low.round(), high.round()),
            (Verdict::Undecided, -28.0, 28.0)
        );
    }

    #[test]
    fn interval_that_was_extended_to_0_is_no_bound() {
        let extended = Difference {
            interval: Some((-4.0, 0.0)),
            ..Difference::undecided((16.0, 14.0))
        };
        assert_eq!(without_lucky_gain(extended).interval, Some((-4.0, 4.0)));
    }

    #[test]
    fn end_just_above_0_of_a_seeming_gain_is_no_bound() {
        for (measured, high) in [
            ((-4.0, 0.1), 1.6),
            ((-1.0, 0.1), 1.0),
            ((-4.0, 3.0), 3.0),
            ((-0.1, 0.5), 0.5),
        ] {
            let difference = Difference {
                interval: Some(measured),
                ..Difference::undecided((16.0, 16.0 + f64::midpoint(measured.0, measured.1)))
            };
            assert_eq!(without_lucky_gain(difference).interval, Some((measured.0, high)));
        }
    }

    #[test]
    fn operation_that_never_calls_the_cut_does_not_get_slower_by_it() {
        let mut split = split();
        for parts in &mut split.0 {
            parts[0] = Part {
                skips_cut: true,
                ..part(4, 17.5, 16.0, 0.0)
            };
        }
        let verdict = |samples: &Samples| {
            samples
                .operation_time(&monolith(), 0, Test::new(1))
                .unwrap()
                .verdict
        };

        assert_eq!(verdict(&split), Verdict::Longer);
        assert_eq!(
            verdict(&split.without_bystanders(&monolith(), |_| false)),
            Verdict::Same
        );
    }

    #[test]
    fn interval_of_a_share_holds_whichever_end_pays_for_the_calls() {
        let rounds = |all_ns, cut_ns| Samples(vec![vec![part(4, 1.0, all_ns, cut_ns)]; 6]);

        // The handlers have 3 %, and the calls add 20 %. The other process may be faster by chance.
        for (all_ns, cut_ns) in [(120.0, 3.0), (120.0, 13.0), (120.0, 23.0), (112.0, 23.0)] {
            let interval = rounds(all_ns, cut_ns).cpu_share_interval(&rounds(100.0, 0.0), &[1.0], 0.05);
            let (low, high) = interval.unwrap();
            assert!(low <= 0.03 && high > 0.0299, "{low} to {high}");
        }
    }

    #[test]
    fn operation_that_never_calls_the_cut_saves_no_time_and_leaves_the_share_precise() {
        let mut split = split();
        for parts in &mut split.0 {
            parts[0] = Part {
                skips_cut: true,
                ..part(4, 8.0, 8.0, 0.0)
            };
        }
        let mut base = monolith();
        base.0.iter_mut().flatten().for_each(|part| part.skips_cut = true);

        let samples = split.without_bystanders(&base, |_| false);
        assert_eq!(
            values(samples.request_time(&base, &MIX, Test::new(1))),
            (40.0, 45.0)
        );
        let (low, high) = samples.cpu_share_interval(&base, &MIX, 0.05).unwrap();
        assert_eq!([low, high].map(|share| (share * 100.0).round()), [43.0, 55.0]);
    }

    /// Returns the split with noise in the frequent operation, which never calls the cut.
    fn noisy_split() -> Samples {
        let mut split = split();
        for (parts, noise_ns) in split.0.iter_mut().zip([-30.0, -26.0].into_iter().cycle()) {
            parts[0] = Part {
                skips_cut: true,
                ..part(4, 16.0, 16.0, noise_ns)
            };
        }
        split
    }

    #[test]
    fn share_below_zero_keeps_its_error() {
        let share = noisy_split().cpu_share(&monolith(), &MIX).unwrap();
        assert!(share.value < 0.0 && share.half_width(0.05) > 0.01, "{share:?}");
    }

    #[test]
    fn operation_adds_no_noise_if_neither_traces_nor_counters_lead_it_to_the_cut() {
        let share = |split: &Samples, is_in_traces: bool| {
            let samples = split.without_bystanders(&monolith(), |_| is_in_traces);
            samples.cpu_share(&monolith(), &MIX).unwrap().value
        };

        let mut split = noisy_split();
        assert_eq!(share(&split, false), 0.5);
        assert!(share(&split, true) < 0.0);

        split.0[2][0].skips_cut = false;
        assert!(share(&split, false) < 0.0);
    }

    #[test]
    fn part_without_cpu_time_leaves_it_unknown() {
        let mut split = split();
        split.0[3][0].cpu_time = None;
        assert_eq!(split.added_cpu_time(&monolith(), &MIX, Test::new(1)), None);
        assert_eq!(split.cpu_share(&monolith(), &MIX), None);
    }

    #[test]
    fn stopped_run_has_no_cpu_time() {
        let mut stopped = monolith();
        stopped.0.pop();
        assert_eq!(stopped.cpu_time(&MIX), None);
    }

    #[test]
    fn failures_count_by_the_mix_and_only_if_they_are_clear() {
        let failed = Part {
            performed: 1,
            failed: 1,
            ..Part::default()
        };
        let killed = Samples(vec![vec![part(4, 16.0, 0.0, 0.0), failed]]);
        assert_eq!(killed.surviving_share(&split(), &MIX), Some(0.9375));

        let mut split = split();
        split.0[0][1] = failed;
        assert_eq!(split.added_failures(&monolith(), 1, Test::new(8)), None);
        split.0.iter_mut().for_each(|parts| parts[1] = failed);
        assert_eq!(split.added_failures(&monolith(), 1, Test::new(8)), Some((6, 6)));
        assert_eq!(split.request_time(&monolith(), &MIX, Test::new(1)), None);
    }

    #[test]
    fn operation_of_two_steps_is_two_requests_of_the_mix() {
        let runs_in_22_requests = mix(&shop_scenario())
            .into_iter()
            .map(|runs| (runs * 22.0 * 1e6).round() / 1e6);
        assert_eq!(
            runs_in_22_requests.collect::<Vec<_>>(),
            [1.0, 2.0, 10.0, 2.0, 3.0, 1.0]
        );
    }
}
