//! Divides the cores of the home node among the processes of a side. No process of the operator is confined.

use std::io::{self, ErrorKind};

use cleave_api::ApiError;
use cleave_os::system;
use cleave_protocol::api::experiments::CoreDivision;
use cleave_protocol::api::nodes::Node;
use cleave_protocol::{HandlerName, NodeName};

use super::Side;

/// The cores of the processes of a side.
pub(super) struct Cores {
    handlers: Vec<HandlerName>,
    /// The cores of the processes of these handlers, and those of all other processes.
    own: Vec<usize>,
    rest: Vec<usize>,
}

impl Cores {
    /// Returns the cores that an overlay asks for, if it does.
    pub(super) fn resolve(division: Option<&CoreDivision>) -> Result<Option<Self>, ApiError> {
        let divide = |division: &CoreDivision| Self::divide(division, usable_cores()?);
        division.map(divide).transpose()
    }

    fn divide(division: &CoreDivision, mut usable: Vec<usize>) -> Result<Self, ApiError> {
        let count = division.count as usize;
        if division.handlers.is_empty() != (count == 0) {
            return Err(ApiError::invalid(
                "`cores` has only one of `handlers` and `count`; set both, or neither",
            ));
        }
        if count >= usable.len() {
            return Err(ApiError::invalid(format!(
                "`cores` leaves no core for the other processes of the side; its `count` must be below {}",
                usable.len()
            )));
        }

        Ok(Self {
            handlers: division.handlers.clone(),
            own: usable.split_off(usable.len() - count),
            rest: usable,
        })
    }
}

fn usable_cores() -> Result<Vec<usize>, ApiError> {
    system()
        .usable_cores()
        .ok_or_else(|| ApiError::invalid("this system cannot confine a process to cores; leave out `cores`"))
}

impl Side {
    /// Confines the running processes. Without cores, they get those of the home node back.
    pub(super) fn set_cores(&self, wanted: Option<Cores>) -> Result<(), ApiError> {
        let mut cores = self.cores.lock();
        if cores.is_none() && wanted.is_none() {
            return Ok(());
        }

        *cores = wanted;
        for node in self.local_processes() {
            self.confine(&node, cores.as_ref()).map_err(|error| {
                ApiError::unavailable(format!(
                    "cannot set the cores of the node `{}`: {error}; allow the home node to call `sched_setaffinity`",
                    node.name
                ))
            })?;
        }
        Ok(())
    }

    /// Confines a process that may have just started.
    pub(super) fn restore_cores(&self, name: &NodeName) {
        let cores = self.cores.lock();
        let Some(cores) = cores.as_ref() else { return };

        for node in self.local_processes().iter().filter(|node| node.name == *name) {
            if let Err(error) = self.confine(node, Some(cores)) {
                tracing::warn!(node.name = %name, "cannot set the cores of the node `{name}`: {error}");
            }
        }
    }

    /// The process ID of a node on another machine names another process here.
    fn local_processes(&self) -> Vec<Node> {
        let mut nodes = self.nodes.list(Vec::new());
        nodes.retain(|node| node.name.side().is_some() && node.name.machine().is_none() && node.pid != 0);
        nodes
    }

    fn confine(&self, node: &Node, cores: Option<&Cores>) -> io::Result<()> {
        let runs = |handler: &HandlerName| self.nodes_of(handler).contains(&node.name);
        let chosen =
            cores.map(
                |cores| {
                    if cores.handlers.iter().any(runs) { &cores.own[..] } else { &cores.rest[..] }
                },
            );

        match system().confine(node.pid, chosen) {
            // A process that has just ended is confined after its next start.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            outcome => outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn division_uses_each_core_of_the_node_once() {
        let divide = |handlers: &[&str], count| {
            let handlers = handlers.iter().map(|name| name.parse().unwrap()).collect();
            let cores = Cores::divide(&CoreDivision { handlers, count }, vec![2, 6, 3, 7, 9]);
            cores.ok().map(|cores| (cores.rest, cores.own))
        };
        assert_eq!(divide(&["ad"], 2), Some((vec![2, 6, 3], vec![7, 9])));
        assert_eq!(divide(&[], 0), Some((vec![2, 6, 3, 7, 9], vec![])));
        for (handlers, count) in [(&["ad"][..], 5), (&["ad"], 0), (&[], 1)] {
            assert_eq!(divide(handlers, count), None);
        }
    }
}
