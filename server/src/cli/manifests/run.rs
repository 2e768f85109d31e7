//! `Run`: the placement that a stored run has chosen, and what its services need. Pure.
//!
//! A run measures the ingress as a part of the home node, and cannot tell the two apart. So both get the cores of that node.

use cleave_kubernetes::groups::Group;
use cleave_kubernetes::manifests::Measured;
use cleave_kubernetes::names::INGRESS_GROUP;
use cleave_load::node::side::Side;
use cleave_load::reports::report::Report;
use cleave_load::reports::sizes::{ServiceSize, ServiceUsage};
use cleave_protocol::api::placement::Placement;
use cleave_protocol::format::significant;
use cleave_protocol::{HandlerName, TransportOptions};

use super::obstacles::Obstacles;
use crate::cli::error::{Error, failed};

const HOW_TO_SIZE: &str = "measure with `cleave compare --rank --size-for RATE`, and add `--run last`";

/// Without a run, it has no side and no service.
#[derive(Debug, Default)]
pub(super) struct Run {
    side: Option<Side>,
    services: Vec<ServiceSize>,
}

impl Run {
    pub(super) fn none(obstacles: &mut Obstacles) -> Self {
        obstacles.note(format!(
            "the requests of CPU and memory are not measured; {HOW_TO_SIZE}"
        ));
        Self::default()
    }

    pub(super) fn new(selector: &str, report: &Report, obstacles: &mut Obstacles) -> Result<Self, Error> {
        let mut side = chosen_side(selector, report, obstacles)?.clone();
        if side.policies.is_some() || !side.via.is_empty() {
            obstacles.note(format!(
                "the run has set policies or queued edges for `{}`, which are no part of a placement; write them into \
                 cleave.toml",
                side.name
            ));
        }
        // The real network takes the place of the emulated one.
        let options = TransportOptions {
            transport: side.placement.transport,
            ..TransportOptions::default()
        };
        side.placement = side.placement.with_transport_options(options);

        let sizes = report.sizes.as_deref();
        let sized = sizes.filter(|sizes| sizes.side == side.name);
        let (services, rate_per_s, remedy) = match sized.and_then(|sizes| Some((sizes, sizes.rate_per_s?))) {
            Some((sizes, rate_per_s)) => (sizes.services.clone(), rate_per_s, String::new()),
            None => {
                let remedy = format!("; for your own rate, {HOW_TO_SIZE}");
                (at_rate_of_run(report, &side), report.rate_per_s, remedy)
            }
        };
        obstacles.note(format!(
            "the pods are sized for {} requests/s, on cores as fast as those that measured `{}`{remedy}",
            significant(rate_per_s),
            side.name
        ));

        Ok(Self {
            side: Some(side),
            services,
        })
    }

    /// Returns the placement of the run with the replicas that its groups need, or else the configured one.
    pub(super) fn placement(&self, configured: &Placement) -> Placement {
        let Some(side) = &self.side else {
            return configured.clone();
        };

        let mut placement = side.requested_placement(configured);
        for service in &self.services {
            let Some(needed) = service.replicas.filter(|replicas| *replicas > 1) else {
                continue;
            };
            let handlers = service.measured.handlers.iter();
            for handler in handlers.filter(|handler| !side.process_of(handler).is_empty()) {
                let replicas = placement.replicas.entry(handler.clone()).or_default();
                *replicas = needed.max(*replicas);
            }
        }
        placement
    }

    pub(super) fn ingress_replicas(&self, ingress: &Group) -> u32 {
        let needed = self
            .services_of(&ingress.handlers, false)
            .filter_map(|service| service.replicas);
        needed.fold(ingress.replicas, u32::max)
    }

    /// Returns what one of the pods of a group needs.
    pub(super) fn pod(&self, group: &Group, replicas: u32) -> Measured {
        let cores = self.cores(&group.handlers, group.name == INGRESS_GROUP);
        let sizes = self.services_of(&group.handlers, false);
        Measured {
            cores: cores.map(|cores| cores / f64::from(replicas)),
            resident_bytes: sizes.filter_map(|service| service.measured.resident_bytes).max(),
        }
    }

    /// Returns what home needs with these handlers in its pod.
    pub(super) fn home(&self, handlers: &[HandlerName]) -> Measured {
        let sizes = self.services_of(handlers, true);
        let memory = sizes.filter_map(|service| service.measured.resident_bytes);
        Measured {
            cores: self.cores(handlers, true),
            resident_bytes: memory.reduce(u64::saturating_add),
        }
    }

    fn cores(&self, handlers: &[HandlerName], with_home: bool) -> Option<f64> {
        let cores = self
            .services_of(handlers, with_home)
            .filter_map(|service| service.cores);
        cores.reduce(|sum, cores| sum + cores)
    }

    /// Returns the services that ran one of these handlers. Only the home node has none.
    fn services_of(&self, handlers: &[HandlerName], with_home: bool) -> impl Iterator<Item = &ServiceSize> {
        self.services.iter().filter(move |service| {
            let own = &service.measured.handlers;
            (with_home && own.is_empty()) || own.iter().any(|handler| handlers.contains(handler))
        })
    }
}

/// Returns the side that the run itself would size: the chosen one of a ranking, and the last one of a comparison.
fn chosen_side<'r>(selector: &str, report: &'r Report, obstacles: &mut Obstacles) -> Result<&'r Side, Error> {
    let sides = report.sides();
    let side = match report.ranking.as_deref() {
        None => sides.last(),
        Some(ranking) if ranking.verdict.is_none() => {
            return Err(failed!(
                "the run `{selector}` has ended without a verdict; rank the cuts again"
            ));
        }
        Some(ranking) => {
            if ranking.chosen().is_none() {
                obstacles.note("the ranking has chosen no cut, so the handlers stay together");
            }
            let name = ranking.chosen().map_or(&ranking.base, |cut| &cut.side);
            sides.iter().find(|side| side.name == *name)
        }
    };
    side.ok_or_else(|| {
        failed!("the run `{selector}` has no placement; name one of `cleave compare`, which `cleave load ls` lists")
    })
}

/// Sizes the services of a side from the figures of the comparison itself. These are too rough to choose replicas.
fn at_rate_of_run(report: &Report, side: &Side) -> Vec<ServiceSize> {
    let results = report.placements.iter().filter(|result| result.name == side.name);
    let size = |usage: &ServiceUsage| ServiceSize {
        replicas: None,
        ..ServiceSize::new(usage.clone(), &[], Some(report.rate_per_s))
    };
    results.flat_map(|result| &result.services).map(size).collect()
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::placement::Mode;

    use super::*;

    fn names(names: &[&str]) -> Vec<HandlerName> {
        Vec::from_iter(names.iter().map(|name| HandlerName::parse(name).unwrap()))
    }

    fn service(handlers: &[&str], cores: f64, resident_bytes: u64) -> ServiceSize {
        ServiceSize {
            measured: ServiceUsage {
                handlers: names(handlers),
                resident_bytes: Some(resident_bytes),
                ..ServiceUsage::default()
            },
            cores: Some(cores),
            replicas: Some(cores.ceil() as u32),
            ..ServiceSize::default()
        }
    }

    fn run() -> Run {
        let placement = Placement {
            mode: Mode::Groups,
            groups: vec![names(&["cart"])],
            ..Placement::default()
        };
        Run {
            side: Some(Side::new("cart", placement)),
            services: vec![
                service(&[], 0.5, 300),
                service(&["web"], 2.5, 200),
                service(&["cart"], 1.5, 100),
            ],
        }
    }

    fn group(name: &str, handlers: &[&str]) -> Group {
        Group {
            name: name.to_owned(),
            handlers: names(handlers),
            replicas: 2,
        }
    }

    fn measured(cores: f64, resident_bytes: u64) -> Measured {
        Measured {
            cores: Some(cores),
            resident_bytes: Some(resident_bytes),
        }
    }

    #[test]
    fn group_gets_its_replicas_and_each_pod_a_share_of_its_cores() {
        let replicas = run().placement(&Placement::default()).replicas;
        assert_eq!(
            Vec::from_iter(replicas),
            [(HandlerName::parse("cart").unwrap(), 2)]
        );
        assert_eq!(run().pod(&group("cart", &["cart"]), 2), measured(0.75, 100));
        assert_eq!(run().pod(&group("new", &["new"]), 1), Measured::default());
    }

    #[test]
    fn ingress_and_home_both_get_the_cores_of_the_home_node() {
        let ingress = group(INGRESS_GROUP, &["web"]);
        assert_eq!(run().ingress_replicas(&ingress), 3);
        assert_eq!(run().pod(&ingress, 3), measured(1.0, 200));
        assert_eq!(run().home(&[]), measured(0.5, 300));
        assert_eq!(run().home(&names(&["cart"])), measured(2.0, 400));
    }

    #[test]
    fn run_without_a_choice_is_refused() {
        let stopped = Report {
            ranking: Some(Box::default()),
            ..Report::default()
        };
        for (report, reason) in [
            (stopped, "without a verdict"),
            (Report::default(), "has no placement"),
        ] {
            let error = Run::new("7", &report, &mut Obstacles::default()).unwrap_err();
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
