//! `UsageHistory`: CPU usage and memory of every node over the last minutes, for charts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cleave_common::api_cpu;
use cleave_protocol::NodeName;
use cleave_protocol::api::nodes::{Node, NodeUsage, UsageHistory as History};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior};

use super::NodeRegistry;

/// Time between two samples.
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of samples that are kept for each node.
const SAMPLES_MAX: usize = 120;

/// Samples of one node.
#[derive(Debug, Default)]
struct Samples {
    incarnation: u64,
    cpu_seconds: Option<f64>,
    /// Oldest first.
    values: VecDeque<Sample>,
}

#[derive(Debug)]
struct Sample {
    /// CPU usage as a share of one core.
    cpu: Option<f64>,
    memory_bytes: Option<u64>,
    resident_bytes: Option<u64>,
}

/// Samples of all nodes.
#[derive(Debug, Default)]
pub(super) struct UsageHistory(Mutex<BTreeMap<NodeName, Samples>>);

impl UsageHistory {
    /// Adds a sample of each node. `elapsed` is the time since the previous one. Nodes that no longer exist are
    /// forgotten.
    fn add(&self, nodes: &[Node], elapsed: Duration) {
        let mut history = self.0.lock();
        history.retain(|name, _| nodes.iter().any(|node| node.name == *name));
        for node in nodes {
            let is_new = !history.contains_key(&node.name);
            let samples = history.entry(node.name.clone()).or_default();
            // A new process starts at zero.
            let is_same = !is_new && samples.incarnation == node.incarnation;
            let before = if is_same { samples.cpu_seconds } else { Some(0.0) };
            let used = node.cpu_seconds.zip(before).map(|(now, before)| now - before);
            samples.incarnation = node.incarnation;
            samples.cpu_seconds = node.cpu_seconds;
            // The CPU time before the first sample belongs to an unknown period.
            let share = used.map(|used| if is_new { 0.0 } else { (used / elapsed.as_secs_f64()).max(0.0) });
            if samples.values.len() == SAMPLES_MAX {
                samples.values.pop_front();
            }
            samples.values.push_back(Sample {
                cpu: share,
                memory_bytes: node.memory_bytes,
                resident_bytes: node.resident_bytes,
            });
        }
    }

    fn snapshot(&self) -> History {
        let history = self.0.lock();
        let node = |(name, samples): (&NodeName, &Samples)| NodeUsage {
            name: name.clone(),
            cpu: samples.values.iter().map(|sample| sample.cpu).collect(),
            memory_bytes: samples.values.iter().map(|sample| sample.memory_bytes).collect(),
            resident_bytes: samples
                .values
                .iter()
                .map(|sample| sample.resident_bytes)
                .collect(),
        };
        History {
            interval_ms: INTERVAL.as_millis() as u64,
            nodes: history.iter().map(node).collect(),
        }
    }
}

impl NodeRegistry {
    /// Returns the usage of the last two minutes.
    pub(crate) fn usage(&self) -> History {
        self.usage.snapshot()
    }

    /// Updates the memory of the nodes on this machine.
    pub(crate) async fn measure_memory(&self) {
        let mut pids = BTreeSet::from([std::process::id()]);
        for (name, entry) in self.child_states.lock().iter() {
            let local = entry.child.as_ref().filter(|_| name.machine().is_none());
            pids.extend(local.and_then(|child| child.status().pid));
        }

        let monitor = Arc::clone(&self.monitor);
        // After a failure, the last readings stay.
        let _ = api_cpu::spawn_blocking(move || monitor.measure(&pids)).await;
    }

    /// Samples the usage of all nodes until the task is cancelled.
    pub(crate) async fn sample_usage(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut before = ticks.tick().await;
        loop {
            self.measure_memory().await;
            self.usage.add(
                &self.list(Vec::new()),
                before.elapsed().max(Duration::from_millis(1)),
            );
            before = Instant::now();
            ticks.tick().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::nodes::NodeState;

    use super::*;

    fn node(name: &str, incarnation: u64, cpu_seconds: f64) -> Node {
        Node {
            name: NodeName::parse(name).unwrap(),
            state: NodeState::Ready,
            pid: 1,
            address: None,
            incarnation,
            handlers: Vec::new(),
            started_unix_ms: 0,
            cpu_seconds: Some(cpu_seconds),
            api_cpu_seconds: None,
            load_tests_cpu_seconds: None,
            memory_bytes: Some(16),
            resident_bytes: Some(64),
            network_bytes_sent: 0,
            network_bytes_received: 0,
            certificate: None,
            last_error: None,
        }
    }

    #[test]
    fn usage_is_measured_between_samples_of_one_process() {
        let history = UsageHistory::default();
        let second = Duration::from_secs(1);
        history.add(&[node("cart", 1, 40.0), node("ad", 1, 1.0)], second);
        history.add(&[node("cart", 1, 40.5)], second);
        history.add(&[node("cart", 2, 0.25)], second);
        let found = history.snapshot();
        assert_eq!(found.nodes.len(), 1, "`ad` is gone");
        assert_eq!(found.nodes[0].cpu, [0.0, 0.5, 0.25].map(Some));
        assert_eq!(found.nodes[0].memory_bytes, [Some(16); 3]);
        assert_eq!(found.nodes[0].resident_bytes, [Some(64); 3]);
        for _ in 0..SAMPLES_MAX {
            history.add(&[node("cart", 2, 0.25)], second);
        }
        assert_eq!(history.snapshot().nodes[0].cpu, [Some(0.0); SAMPLES_MAX]);
    }
}
