//! Metrics of the machines of a cluster. A node without a cluster has none.

use protocol::api::machines::MachineState;

use super::openmetrics::{MetricKind, MetricsWriter};
use crate::state::AppState;

pub(super) fn write(text: &mut MetricsWriter, shared: &AppState) {
    let Some(machines) = &shared.context.machines else {
        return;
    };
    let machines = machines.list();
    text.family(
        "cleave_machine_up",
        MetricKind::Gauge,
        "",
        "1 if home reaches the machine, otherwise 0.",
    );
    for machine in &machines {
        let is_up = !matches!(machine.state, MachineState::Joining | MachineState::Lost);
        let labels = [("machine", machine.name.as_str())];
        text.sample("", &labels, f64::from(u8::from(is_up)));
    }
    text.family(
        "cleave_machine_clock_offset_seconds",
        MetricKind::Gauge,
        "seconds",
        "Time by which the clock of the machine is ahead of home's.",
    );
    for machine in &machines {
        let labels = [("machine", machine.name.as_str())];
        text.sample("", &labels, machine.clock_offset_ns as f64 / 1e9);
    }
}
