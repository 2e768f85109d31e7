//! CPU cores that a run used. Close to saturation, waiting for a CPU adds more latency than the placement.

use cleave_os::MachineTime;
use serde::{Deserialize, Serialize};

use super::Report;
use crate::statistics::totals::PlacementTotals;

/// Share of the available cores from which on requests often wait for a CPU.
const NEAR_SATURATION: f64 = 0.75;

/// CPU cores that were busy, on average over the recorded time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cores {
    /// Cores of the home node and its children on the same machine. Sides that take turns use these together, so each has
    /// only the cores of its own processes. `None` if they are unknown.
    pub server: Option<f64>,
    pub load_generator: Option<f64>,
    /// Share of the machine's CPU time that other processes used, from 0 to 1. Absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_processes_share: Option<f64>,
}

impl Cores {
    pub(crate) fn from_totals(totals: &PlacementTotals) -> Self {
        let server = if totals.turns.is_empty() {
            totals.local_cpu_seconds
        } else {
            totals.cpu_seconds
        };
        Self {
            other_processes_share: MachineTime::busy_share(totals.other_processes.iter().copied()),
            server: totals.cores(server),
            load_generator: totals.cores(totals.generator_cpu_seconds),
        }
    }
}

/// Returns true if the machine had hardly a free core.
pub(super) fn is_saturated(report: &Report, cores: Cores) -> bool {
    let available = report.machine.cores as f64;
    let used = cores
        .server
        .map(|server| server + cores.load_generator.unwrap_or_default());
    report.machine.same_host && used.is_some_and(|used| used >= NEAR_SATURATION * available)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statistics::totals::Turn;

    #[test]
    fn side_that_takes_turns_has_no_cores_of_the_others() {
        let mut totals = PlacementTotals {
            elapsed_seconds: 10.0,
            cpu_seconds: Some(1.0),
            local_cpu_seconds: Some(5.0),
            ..PlacementTotals::default()
        };
        assert_eq!(Cores::from_totals(&totals).server, Some(0.5));

        totals.turns.push(Turn {
            operation: 0,
            duration_ns: None,
        });
        assert_eq!(Cores::from_totals(&totals).server, Some(0.1));
    }
}
