//! CPU cores that a run used. Close to saturation, waiting for a CPU adds more latency than the placement.

use serde::{Deserialize, Serialize};

use super::Report;
use crate::format;
use crate::node::process::MachineTime;
use crate::reports::document::{Cell, Section, Table, Tone};
use crate::reports::report::levels::LevelResult;
use crate::statistics::totals::PlacementTotals;

/// Share of the available cores from which on requests often wait for a CPU.
const NEAR_SATURATION: f64 = 0.75;

/// CPU cores that were busy, on average over the recorded time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cores {
    /// Cores of the home node and its children on the same machine. `None` if they are unknown.
    pub server: Option<f64>,
    pub load_generator: Option<f64>,
    /// Share of the machine's CPU time that other processes used, from 0 to 1. Absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_processes_share: Option<f64>,
}

impl Cores {
    pub(crate) fn from_totals(totals: &PlacementTotals) -> Self {
        Self {
            other_processes_share: MachineTime::busy_share(totals.other_processes.iter().copied()),
            server: totals.cores(totals.local_cpu_seconds),
            load_generator: totals.cores(totals.generator_cpu_seconds),
        }
    }

    fn sum(self) -> Option<f64> {
        Some(self.server? + self.load_generator.unwrap_or_default())
    }
}

/// Returns the cores of each placement at the load that the report describes in detail.
pub(super) fn section(report: &Report) -> Option<Section> {
    let mut table = Table::new(&[
        "placement",
        "#server",
        "#load generator",
        "#available",
        "#used",
        "#used by other processes",
    ]);
    for placement in &report.placements {
        let Some(sum) = placement.cores.sum() else {
            continue;
        };
        let cores = |cores: Option<f64>| cores.map_or_else(|| "—".to_owned(), |cores| format!("{cores:.2}"));
        let share = sum / report.machine.cores as f64;
        table.row([
            placement.name.as_str().into(),
            cores(placement.cores.server).into(),
            cores(placement.cores.load_generator).into(),
            report.machine.cores.to_string().into(),
            if is_saturated(report, placement.cores) {
                Cell::new(format::percent(share), Tone::Bad)
            } else {
                Cell::from(format::percent(share))
            },
            (placement.cores.other_processes_share)
                .map_or_else(|| "—".to_owned(), format::percent)
                .into(),
        ]);
    }
    (!table.rows.is_empty()).then(|| Section {
        paragraphs: warning(report).into_iter().collect(),
        ..Section::with_table(&format!("CPU cores{}", report.at_rate()), table)
    })
}

/// Returns true if the machine had hardly a free core.
pub(super) fn is_saturated(report: &Report, cores: Cores) -> bool {
    let available = report.machine.cores as f64;
    let sum = cores.sum().filter(|_| report.machine.same_host);
    sum.is_some_and(|sum| sum >= NEAR_SATURATION * available)
}

/// Names each placement that was near saturation, with the lowest such load.
fn warning(report: &Report) -> Option<String> {
    let at = |placement: &str| {
        let is_near = |result: &LevelResult| result.name == placement && is_saturated(report, result.cores);
        let mut levels = report.levels.iter();
        let level = levels.find(|level| level.placements.iter().any(is_near))?;
        let rate = format::significant(level.rate_per_s);
        Some(format!("{placement} from {rate} requests/s on"))
    };
    let single = || {
        let mut placements = report.placements.iter();
        let near = placements.find(|placement| is_saturated(report, placement.cores))?;
        Some(vec![near.name.clone()])
    };
    let near: Vec<String> = if report.levels.is_empty() {
        single()?
    } else {
        report
            .placements
            .iter()
            .filter_map(|placement| at(&placement.name))
            .collect()
    };
    (!near.is_empty()).then(|| {
        format!(
            "Near saturation: {}. Requests wait for a CPU there, which adds more latency than the placement.",
            near.join(", ")
        )
    })
}
