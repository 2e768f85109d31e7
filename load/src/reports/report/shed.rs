//! Requests that the target has refused, and those that the visitors have repeated.
//!
//! A target that sheds requests answers the others sooner, and uses little CPU time for a refusal. Neither may make it
//! look better.

use cleave_load_generator::recorder::{SHED_SHARE_MAX, quantile_of_timed};
use cleave_report::format;

use super::{PlacementResult, Report};

impl PlacementResult {
    pub(crate) fn shed_share(&self) -> f64 {
        self.shed as f64 / self.requests.max(1) as f64
    }

    /// Returns true if so many requests were shed that the times of the others cannot be compared.
    pub(crate) fn is_shedding(&self) -> bool {
        self.shed_share() > SHED_SHARE_MAX
    }

    /// Returns an upper bound of a quantile of the response time, if shed requests count as the slowest ones. Returns
    /// `None` if the quantile is one of them.
    pub(crate) fn latency_with_shed_ns(&self, quantile: f64) -> Option<u64> {
        let quantile = quantile_of_timed(quantile, self.shed_share())?;
        let point = self.curve.iter().find(|(at, _)| *at >= quantile);
        point.map(|(_, ns)| *ns).or(Some(self.latency_ns?.max))
    }
}

/// Returns a sentence for each placement with shed requests, and for each with repeated ones.
pub(super) fn sentences(report: &Report) -> Vec<String> {
    let mut sentences = Vec::new();
    for placement in &report.placements {
        let name = format::capitalized(&placement.name);
        let [shed, retries, requests] =
            [placement.shed, placement.retries, placement.requests].map(format::count);
        if placement.shed > 0 {
            sentences.push(format!(
                "{name} shed {shed} of {requests} requests or was unavailable for them. They count as errors, and \
                 the latencies are those of the other requests."
            ));
        }
        if placement.logins > 0 {
            sentences.push(format!(
                "{name} made users log in again for {} of {requests} requests. Each counts once, \
                 with its last result, and its time includes the login.",
                format::count(placement.logins)
            ));
        }
        if placement.retries > 0 {
            sentences.push(format!(
                "{name} got {retries} retries in addition to {requests} requests. Each request counts once, with \
                 its last result and the time of all its attempts."
            ));
        }
    }
    sentences
}

#[cfg(test)]
mod tests;
