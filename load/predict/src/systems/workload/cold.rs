//! Sets apart the requests that filled caches or imported code. Their calls count on the edges, but their times would
//! dominate the average.

use std::collections::HashMap;

use cleave_common::statistics::MARGIN;
use cleave_report::format::{plural, whole_percent};
use cleave_spans::service_calls::Name;

use super::{Request, Workload};

impl Workload {
    /// Keeps them if no others can stand for them.
    pub(super) fn set_cold_requests_apart(&mut self) {
        #[derive(Default)]
        struct Counts {
            cold: usize,
            warm: usize,
        }

        let mut operations: HashMap<Name, Counts> = HashMap::new();
        for request in &self.requests {
            let counts = operations.entry(request.label).or_default();
            counts.cold += usize::from(request.is_cold);
            counts.warm += usize::from(!request.is_cold);
        }

        // RQ starts a process for each job, so all are cold. An operation must not vanish with its calls.
        let is_needed = |counts: &Counts| counts.warm < counts.cold.min(self.requests_min);
        let stays = |request: &Request| !request.is_cold || is_needed(&operations[&request.label]);
        let remaining = self.requests.iter().filter(|request| stays(request)).count();
        if remaining >= self.requests_min {
            self.cold = (self.requests.len() - remaining) as u64;
            self.requests.retain(stays);
        }
    }

    /// Warns if the cold requests that had to stay have clearly more of the time than their number explains.
    pub(in crate::systems) fn cold_warning(&self) -> Option<String> {
        let time_ns = |request: &Request| request.times.iter().map(|time| f64::from(time.ns)).sum::<f64>();
        let cold = || self.requests.iter().filter(|request| request.is_cold);
        let of_time = cold().map(time_ns).sum::<f64>() / self.requests.iter().map(time_ns).sum::<f64>();
        let of_count = cold().count() as f64 / self.requests.len() as f64;

        (of_time - of_count > MARGIN).then(|| {
            format!(
                "{} took {} of the time. Repeat rare requests.",
                plural(cold().count() as u64, "cold request", "cold requests"),
                whole_percent(of_time)
            )
        })
    }
}
