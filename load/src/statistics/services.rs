//! `ServiceTotals`: what each service of a side has used in any number of blocks. Pure.

use std::collections::BTreeMap;

use cleave_protocol::{HandlerName, NodeName};

use crate::node::server_stats::{ReportedUsage, ServerStats};
use crate::reports::sizes::ServiceUsage;

/// The services by their handlers, which replicas have in common.
#[derive(Debug, Clone, Default)]
pub struct ServiceTotals(BTreeMap<Vec<HandlerName>, Service>);

#[derive(Debug, Clone, Default)]
struct Service {
    /// True if it has the handlers that the placement leaves on the home node.
    is_rest: bool,
    /// `None` if it is unknown for any block.
    cpu_seconds: Option<f64>,
    processes: usize,
    memory_bytes: Option<u64>,
    resident_bytes: Option<u64>,
}

impl ServiceTotals {
    /// Adds the CPU time between two readings of a side.
    pub fn add_cpu_time(&mut self, before: &ServerStats, after: &ServerStats) {
        for (node, usage) in after.nodes_of_side() {
            let seconds = after.node_cpu_seconds_since(before, node);
            let sum = &mut self.service(&node.0, usage).cpu_seconds;
            *sum = sum.zip(seconds).map(|(sum, seconds)| sum + seconds);
        }
    }

    /// Adds the memory in a reading of a side. The largest one counts.
    pub fn add_memory(&mut self, reading: &ServerStats) {
        for (node, usage) in reading.nodes_of_side() {
            let all = reading.nodes_of_side().map(|(_, other)| other);
            let replicas: Vec<&ReportedUsage> =
                all.filter(|other| other.handlers == usage.handlers).collect();
            let memory_bytes: Option<u64> = replicas.iter().map(|replica| replica.memory_bytes).sum();

            let service = self.service(&node.0, usage);
            service.processes = service.processes.max(replicas.len());
            service.memory_bytes = service.memory_bytes.max(memory_bytes);
            service.resident_bytes = service.resident_bytes.max(usage.resident_bytes);
        }
    }

    fn service(&mut self, node: &NodeName, usage: &ReportedUsage) -> &mut Service {
        self.0.entry(usage.handlers.clone()).or_insert_with(|| Service {
            is_rest: node.without_side() == NodeName::home(),
            cpu_seconds: Some(0.0),
            ..Service::default()
        })
    }

    /// Returns the services with handlers, the rest first. They have served so many `requests`.
    pub fn per_request(&self, requests: u64) -> Vec<ServiceUsage> {
        let mut services = Vec::from_iter(self.0.iter().filter(|(handlers, _)| !handlers.is_empty()));
        services.sort_by_key(|(_, service)| !service.is_rest);

        let is_monolith = services.len() == 1;
        let usages = services.into_iter().map(|(handlers, service)| ServiceUsage {
            name: match (service.is_rest, is_monolith) {
                (true, true) => "all".to_owned(),
                (true, false) => "rest".to_owned(),
                (false, _) => Vec::from_iter(handlers.iter().map(HandlerName::as_str)).join("+"),
            },
            handlers: handlers.clone(),
            processes: service.processes,
            cpu_seconds_per_request: service
                .cpu_seconds
                .filter(|_| requests > 0)
                .map(|seconds| seconds / requests as f64),
            memory_bytes: service.memory_bytes,
            resident_bytes: service.resident_bytes,
        });
        usages.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each node has its name, its handlers and its CPU time, and 10 of its 30 bytes are its share.
    fn reading(nodes: &[(&str, &[&str], f64)]) -> ServerStats {
        let node = |(name, handlers, cpu_seconds): &(&str, &[&str], f64)| {
            let usage = ReportedUsage {
                handlers: handlers.iter().map(|name| name.parse().unwrap()).collect(),
                cpu_seconds: Some(*cpu_seconds),
                memory_bytes: Some(10),
                resident_bytes: Some(30),
            };
            ((NodeName::parse(name).unwrap(), 1), usage)
        };
        ServerStats {
            is_of_side: true,
            reported_nodes: Some(nodes.iter().map(node).collect()),
            ..ServerStats::default()
        }
    }

    #[test]
    fn replicas_are_one_service() {
        let at = |seconds: f64| {
            reading(&[
                ("side-1.ad-cart", &["ad", "cart"], 2.0 * seconds),
                ("side-1.ad-cart-2", &["ad", "cart"], 3.0 * seconds),
                ("side-1.home", &["web"], seconds),
            ])
        };
        let mut totals = ServiceTotals::default();
        totals.add_cpu_time(&at(1.0), &at(2.0));
        totals.add_cpu_time(&at(5.0), &at(6.0));
        totals.add_memory(&at(6.0));

        let [rest, group] = totals.per_request(4).try_into().unwrap();
        assert_eq!((&*rest.name, rest.cpu_seconds_per_request), ("rest", Some(0.5)));
        assert_eq!(
            (&*group.name, group.cpu_seconds_per_request),
            ("ad+cart", Some(2.5))
        );
        assert_eq!(
            (group.processes, group.memory_bytes, group.resident_bytes),
            (2, Some(20), Some(30))
        );
    }

    #[test]
    fn cpu_time_after_a_missing_reading_is_unknown() {
        let monolith = reading(&[("side-1.home", &["web"], 1.0)]);
        let mut totals = ServiceTotals::default();
        totals.add_cpu_time(&ServerStats::default(), &monolith);
        totals.add_cpu_time(&monolith, &monolith);

        let [all] = totals.per_request(4).try_into().unwrap();
        assert_eq!((&*all.name, all.cpu_seconds_per_request), ("all", None));
    }
}
