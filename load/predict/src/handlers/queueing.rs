//! Time that work takes longer because it shares the CPU cores. Pure.
//!
//! The model is a queue with random arrivals, in which all waiting work shares the cores equally (M/M/c). Linux
//! schedules short tasks in a similar way. The number of competitors differs from moment to moment. Most requests find
//! a free core, and a few wait long, so the tail grows more than the median.

/// Highest utilisation of the model. Above it, a queue would grow without end.
const UTILISATION_MAX: f64 = 0.95;

/// Use of the machine's CPU cores.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Usage {
    /// Available cores.
    pub cores: usize,
    /// Average number of busy cores, including all other programs.
    pub busy_cores: f64,
    /// Requests per second that cause this use.
    pub requests_per_s: f64,
}

impl Usage {
    /// Returns the share of busy cores, 0 to 1.
    pub fn utilisation(&self) -> f64 {
        (self.busy_cores / self.cores.max(1) as f64).clamp(0.0, 1.0)
    }

    /// Returns the usage if each request needs more or less CPU time.
    #[must_use]
    pub fn with_cpu_per_request(self, extra_ns: f64) -> Self {
        let extra = extra_ns / 1e9 * self.requests_per_s;
        Self {
            busy_cores: (self.busy_cores + extra).max(0.0),
            ..self
        }
    }

    /// Returns true if the cores cannot do all the work, so that every latency grows.
    pub fn is_overloaded(&self) -> bool {
        self.utilisation() > UTILISATION_MAX
    }

    /// Returns the duration of work that starts at a random moment, relative to its duration on an idle machine.
    /// `moment` is the share of all moments that are less busy, from 0 to below 1.
    pub fn slowdown(&self, moment: f64) -> f64 {
        let cores = self.cores.max(1);
        let utilisation = self.utilisation().min(UTILISATION_MAX);
        let busier = 1.0 - moment;
        let waiting = waiting_probability(cores, utilisation);
        if busier >= waiting {
            return 1.0;
        }
        // Each further competitor is less probable than the one before, by the utilisation.
        let waiting_others = ((busier / waiting).ln() / utilisation.ln()).floor();
        1.0 + (waiting_others + 1.0) / cores as f64
    }
}

/// Returns the probability that all cores are busy (Erlang's C formula).
fn waiting_probability(cores: usize, utilisation: f64) -> f64 {
    let offered = utilisation * cores as f64;
    // Erlang's B formula, by its recursion over the number of cores.
    let blocked = (1..=cores).fold(1.0, |blocked, core| {
        offered * blocked / (core as f64 + offered * blocked)
    });
    blocked / (1.0 - utilisation * (1.0 - blocked))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(cores: usize, busy_cores: f64) -> Usage {
        Usage {
            cores,
            busy_cores,
            requests_per_s: 100.0,
        }
    }

    #[test]
    fn average_slowdown_equals_the_known_formulas() {
        let average = |cores, busy_cores| {
            let moments = (0..10_000).map(|moment| (f64::from(moment) + 0.5) / 1e4);
            let slowdowns = moments.map(|moment| usage(cores, busy_cores).slowdown(moment));
            slowdowns.sum::<f64>() / 1e4
        };
        // One core: 1 / (1 - u). Two cores: 1 / (1 - u²).
        assert!((average(1, 0.5) - 2.0).abs() < 0.01);
        assert!((average(2, 1.0) - 4.0 / 3.0).abs() < 0.01);
        assert!((average(2, 0.0) - 1.0).abs() < 1e-9);
        assert!(average(8, 4.0) < average(2, 1.0));
    }

    #[test]
    fn few_requests_wait_long() {
        let usage = usage(2, 1.0);
        // A third of the requests find two busy cores, and every second of these another waiting one.
        let found = [0.5, 0.7, 0.9, 0.99].map(|moment| usage.slowdown(moment));
        assert_eq!(found, [1.0, 1.5, 2.0, 4.0]);
    }

    #[test]
    fn more_cpu_time_per_request_uses_more_cores() {
        let more = usage(2, 0.5).with_cpu_per_request(10e6);
        assert!((more.busy_cores - 1.5).abs() < 1e-9);
        assert!(!more.is_overloaded() && more.with_cpu_per_request(5e6).is_overloaded());
        assert!(more.with_cpu_per_request(1e9).slowdown(0.999).is_finite());
        assert_eq!(more.with_cpu_per_request(-1e9).busy_cores, 0.0);
    }
}
