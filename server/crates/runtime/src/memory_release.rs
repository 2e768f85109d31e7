//! `ReleaseRule`: decides when a process returns its free memory to the system.
//!
//! The allocator and the pools of the engines keep freed pages for the next calls. A process returns them when its CPU
//! time or its number of instances has fallen to half of the peak since the last release. After an overload, the former
//! happens at once, and the latter when the idle instances are dropped. A steady load causes no release.
//!
//! Wasmtime cannot return the stacks and tables of free slots, except by a system call at the end of each instance.
//!
//! Not here: compilations and removals of handlers. They free memory without any load, and so release it themselves.

use std::sync::Arc;
use std::time::Duration;

use cleave_os::system;

use super::Runtime;
use super::artifact::Artifact;
use super::engine::Executor;
use super::maintenance::MAINTENANCE_INTERVAL;

const INTERVAL_MS: u64 = MAINTENANCE_INTERVAL.as_millis() as u64;
/// The CPU time per interval from which a process is busy: half a core. Its calls would fault the pages in again, and
/// no instance can start in a slot while that is released.
const BUSY_CPU_MS: u64 = INTERVAL_MS / 2;
/// The smallest fall of the CPU time per interval that counts: 5 % of a core. A light load varies by less.
const CPU_FALL_MS_MIN: u64 = INTERVAL_MS / 20;
/// The smallest fall of the number of instances that counts. A light load drops single ones now and then.
const INSTANCES_FALL_MIN: u64 = 8;

/// The load of a process in one maintenance interval.
#[derive(Debug, Default, Clone, Copy)]
struct Load {
    cpu_ms: u64,
    /// Busy and idle instances at the end of the interval.
    instances: u64,
}

impl Load {
    fn max(self, other: Self) -> Self {
        Self {
            cpu_ms: self.cpu_ms.max(other.cpu_ms),
            instances: self.instances.max(other.instances),
        }
    }
}

/// The recent load of a process, and its peak since the last release.
#[derive(Debug, Default)]
pub(super) struct ReleaseRule {
    /// The CPU time of the process at the last check.
    cpu_time: Duration,
    last: Load,
    peak: Load,
}

impl ReleaseRule {
    /// Takes the CPU time of the process so far and its instances, once per interval. Returns true if it must release now.
    fn check(&mut self, cpu_time: Duration, instances: u64) -> bool {
        let cpu_ms = cpu_time.saturating_sub(self.cpu_time).as_millis() as u64;
        let load = Load { cpu_ms, instances };
        // Two intervals, so that a pause between the rounds of a measurement is no fall.
        let recent = load.max(self.last);
        self.cpu_time = cpu_time;
        self.last = load;
        self.peak = self.peak.max(load);

        let is_lower = has_fallen(self.peak.cpu_ms, recent.cpu_ms, CPU_FALL_MS_MIN)
            || has_fallen(self.peak.instances, recent.instances, INSTANCES_FALL_MIN);
        let is_due = is_lower && recent.cpu_ms < BUSY_CPU_MS;
        if is_due {
            self.peak = load;
        }
        is_due
    }
}

fn has_fallen(peak: u64, recent: u64, fall_min: u64) -> bool {
    recent <= peak / 2 && peak - recent >= fall_min
}

impl Runtime {
    /// Returns free memory to the system if the load has fallen. Call it once per maintenance interval.
    pub(super) async fn release_memory_if_due(self: &Arc<Self>, rule: &mut ReleaseRule) {
        let clock = system().process_clock(std::process::id());
        let cpu_time = clock.and_then(|clock| clock.read()).unwrap_or_default();
        let instances = self
            .executors()
            .filter_map(|executor| executor.engine().pooling_allocator_metrics())
            .map(|pool| pool.component_instances())
            .sum();

        if rule.check(cpu_time, instances) {
            let runtime = Arc::clone(self);
            let _ = tokio::task::spawn_blocking(move || runtime.release_memory(Vec::new())).await;
        }
    }

    /// Returns free memory to the system, with that of undeployed handlers, given their components. Blocks.
    pub fn release_memory(&self, undeployed: Vec<Arc<Artifact>>) {
        // A slot of the pool keeps up to 1 MiB for its next instance. Wasmtime no longer knows of these pages once their
        // component is dropped, so that comes second.
        for executor in self.executors() {
            executor.engine().release_idle_pool_memory();
        }

        drop(undeployed);
        system().release_memory();
    }

    fn executors(&self) -> impl Iterator<Item = &Arc<Executor>> {
        let concurrent = self.concurrent.get().map(|concurrent| &concurrent.executor);
        concurrent.into_iter().chain([&self.executor])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes phases of a number of intervals, their CPU time in ms and their instances. Returns the intervals that release.
    fn releases(phases: &[(usize, u64, u64)]) -> Vec<usize> {
        let mut rule = ReleaseRule::default();
        let mut cpu_time = Duration::ZERO;
        let intervals = phases
            .iter()
            .flat_map(|&(count, cpu_ms, instances)| std::iter::repeat_n((cpu_ms, instances), count));

        let mut released = Vec::new();
        for (interval, (cpu_ms, instances)) in intervals.enumerate() {
            cpu_time += Duration::from_millis(cpu_ms);
            if rule.check(cpu_time, instances) {
                released.push(interval);
            }
        }
        released
    }

    #[test]
    fn releases_after_an_overload_and_again_after_its_instances() {
        assert_eq!(releases(&[(2, 9_000, 300), (6, 5, 300), (100, 5, 10)]), [3, 9]);
    }

    #[test]
    fn releases_once_after_a_burst_without_new_instances() {
        assert_eq!(releases(&[(1, 600, 10), (100, 100, 10)]), [2]);
    }

    #[test]
    fn idle_light_and_steady_loads_never_release() {
        let idle = [(100, 2, 10)];
        let light = [(3, 200, 7), (3, 10, 1)].repeat(20);
        let steady = [(3, 2_000, 500), (3, 1_500, 400)].repeat(20);
        let rounds = [(1, 2_000, 10), (1, 5, 10)].repeat(20);
        for phases in [&idle[..], &light[..], &steady[..], &rounds[..]] {
            assert_eq!(releases(phases).first(), None, "{phases:?}");
        }
    }

    #[test]
    fn busy_process_releases_only_when_it_is_no_longer_busy() {
        assert_eq!(
            releases(&[(2, 40_000, 900), (20, 4_000, 20), (20, 500, 20)]),
            [23]
        );
    }
}
