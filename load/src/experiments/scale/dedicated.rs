//! Calculates the highest throughput if each process of a handler has a core of its own. Pure.
//!
//! Reserving CPUs per process is usual in a cluster, and it is what replicas cost there. A small machine cannot run them
//! side by side, but it can measure how much CPU time a request needs in each process. The handler whose processes are
//! busy first limits the throughput. The result is an upper limit, because waiting is ignored.

use super::Block;
use super::cpu_usage::HOME;
use crate::reports::scale::DedicatedCores;

/// CPU time of a handler or of home.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Demand {
    /// Name of the handler, or [`HOME`].
    pub(super) name: String,
    /// Number of its processes.
    pub(super) processes: usize,
    /// CPU seconds of all its processes for one request to the application.
    pub(super) seconds: f64,
}

impl DedicatedCores {
    /// Calculates the throughput of a split application. Returns `None` if no handler used measurable CPU time.
    pub(super) fn split(demands: &[Demand]) -> Option<Self> {
        let handlers = || demands.iter().filter(|demand| demand.name != HOME);
        let limit = |demand: &Demand| demand.processes as f64 / demand.seconds;
        let busiest = handlers()
            .filter(|demand| demand.seconds > 0.0)
            .min_by(|a, b| limit(a).total_cmp(&limit(b)))?;
        let throughput = limit(busiest);
        let home: f64 = demands
            .iter()
            .filter(|demand| demand.name == HOME)
            .map(|demand| demand.seconds * throughput)
            .sum();
        let processes: usize = handlers().map(|demand| demand.processes).sum();
        Some(Self::new(
            processes as f64 + home,
            throughput,
            Some(busiest.name.clone()),
        ))
    }

    /// Calculates the cores that an application in one process needs for a throughput.
    pub(super) fn unsplit(demands: &[Demand], throughput_per_s: f64) -> Self {
        let seconds: f64 = demands.iter().map(|demand| demand.seconds).sum();
        Self::new(seconds * throughput_per_s, throughput_per_s, None)
    }

    fn new(cores: f64, throughput_per_s: f64, bottleneck: Option<String>) -> Self {
        Self {
            cores,
            throughput_per_s,
            throughput_per_core: throughput_per_s / cores,
            bottleneck,
        }
    }
}

/// Returns the demands with the processes of another variant. Replicas divide the work of a handler, so they do not
/// change the CPU time of a request. The time that was measured with many processes is higher only because they share
/// the machine's cores.
pub(super) fn with_processes_of(mut demands: Vec<Demand>, variant: &Block) -> Vec<Demand> {
    for demand in &mut demands {
        let names = variant.usage.processes.iter().map(|process| &process.0);
        demand.processes = names.filter(|name| **name == demand.name).count();
    }
    demands
}

/// Returns the CPU time per successful request of each handler and of home, the largest first.
pub(super) fn demands(blocks: &[&Block]) -> Vec<Demand> {
    let requests: u64 = blocks.iter().map(|block| block.answered).sum();
    let mut demands: Vec<Demand> = Vec::new();
    for (index, block) in blocks.iter().enumerate() {
        for (name, seconds) in &block.usage.processes {
            let position = demands
                .iter()
                .position(|demand| demand.name == *name)
                .unwrap_or_else(|| {
                    demands.push(Demand {
                        name: name.clone(),
                        processes: 0,
                        seconds: 0.0,
                    });
                    demands.len() - 1
                });
            demands[position].seconds += seconds / requests.max(1) as f64;
            // Every block has the same processes.
            demands[position].processes += usize::from(index == 0);
        }
    }
    demands.sort_by(|a, b| b.seconds.total_cmp(&a.seconds));
    demands
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the demands of home, a busy handler and nine others.
    fn application(busy: usize, others: usize) -> Vec<Demand> {
        let demand = |name: String, processes, seconds| Demand {
            name,
            processes,
            seconds,
        };
        let mut demands = vec![
            demand(HOME.to_owned(), 1, 0.001),
            demand("frontend".to_owned(), busy, 0.002),
        ];
        demands.extend((0..9).map(|index| demand(format!("other-{index}"), others, 0.0005)));
        demands
    }

    #[test]
    fn replicas_of_the_busy_handler_need_fewer_cores() {
        let one_of_each = DedicatedCores::split(&application(1, 1)).unwrap();
        // A core runs the busy handler 500 times per second. Home then uses half a core.
        assert!((one_of_each.throughput_per_s - 500.0).abs() < 1e-6);
        assert!((one_of_each.cores - 10.5).abs() < 1e-6, "{one_of_each:?}");
        let busy = DedicatedCores::split(&application(3, 1)).unwrap();
        let everything = DedicatedCores::split(&application(3, 3)).unwrap();
        assert!((busy.throughput_per_s - everything.throughput_per_s).abs() < 1e-6);
        assert!((busy.cores - 13.5).abs() < 1e-6 && (everything.cores - 31.5).abs() < 1e-6);
        assert!((everything.throughput_per_core - one_of_each.throughput_per_core).abs() < 1e-6);
    }

    #[test]
    fn another_handler_can_become_the_bottleneck() {
        let busy = DedicatedCores::split(&application(8, 1)).unwrap();
        assert!((busy.throughput_per_s - 2000.0).abs() < 1e-6, "{busy:?}");
        assert!(busy.bottleneck.unwrap().starts_with("other-"));
        assert_eq!(DedicatedCores::split(&[]), None);
    }

    #[test]
    fn one_process_uses_all_its_cores() {
        let unsplit = DedicatedCores::unsplit(&application(1, 1)[..1], 3000.0);
        assert!((unsplit.cores - 3.0).abs() < 1e-6, "{unsplit:?}");
        assert!((unsplit.throughput_per_core - 1000.0).abs() < 1e-6);
    }
}
