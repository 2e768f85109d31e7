//! The labs: which component is deployed under which names, and the configuration of the participants.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use cleave_embedded as embedded;
use cleave_protocol::api::handlers::Lab;
use cleave_protocol::{HandlerName, QueueName};

use super::content::Component;
use super::install;

/// Maximum number of processes for the participants of a role. If there are more participants, several share one.
const PROCESSES_MAX: usize = 10;

/// The bucket of `wasi:keyvalue` in which each participant has its state.
pub(crate) const STATE_BUCKET: &str = "lab";

/// A role of a protocol.
struct Role {
    /// Name of its lab. The roles of a lab follow each other.
    lab: &'static str,
    /// Name of the component.
    component: &'static str,
    /// Names of the participants without their numbers, and how many there are.
    participants: &'static [(&'static str, usize)],
    /// Interfaces of the participants that it calls.
    callees: &'static [&'static str],
    queues: Queues,
}

/// The queues of each participant.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Queues {
    Timer,
    /// It also gets messages from the other participants.
    TimerAndInbox,
    /// It only subscribes to this topic.
    Subscription(&'static str),
}

static ROLES: [Role; 7] = [
    Role {
        lab: "two-phase-commit",
        component: "lab-coordinator",
        participants: &[("checkout", 2)],
        callees: &["cleave:labs/resource-manager"],
        queues: Queues::TimerAndInbox,
    },
    Role {
        lab: "two-phase-commit",
        component: "lab-manager",
        participants: &[("payment", 1), ("shipping", 1)],
        callees: &["cleave:labs/coordinator"],
        queues: Queues::TimerAndInbox,
    },
    Role {
        lab: "paxos",
        component: "lab-proposer",
        participants: &[("proposer", 2)],
        callees: &["cleave:labs/acceptor"],
        queues: Queues::Timer,
    },
    Role {
        lab: "paxos",
        component: "lab-acceptor",
        participants: &[("acceptor", 5)],
        callees: &[],
        queues: Queues::Timer,
    },
    Role {
        lab: "raft",
        component: "lab-raft",
        participants: &[("raft", 5)],
        callees: &["cleave:labs/raft"],
        queues: Queues::Timer,
    },
    Role {
        lab: "gossip",
        component: "lab-gossip",
        participants: &[("gossip", 50)],
        callees: &["cleave:labs/gossip"],
        queues: Queues::Timer,
    },
    Role {
        lab: "pubsub",
        component: "lab-subscriber",
        participants: &[("newsletter", 1), ("search", 1)],
        callees: &[],
        queues: Queues::Subscription("news"),
    },
];

impl Role {
    /// Returns the handlers that run the component: `raft-1`, or `gossip-01` if there are ten or more.
    fn handlers(&self) -> Vec<String> {
        let mut handlers = Vec::new();
        for (name, count) in self.participants {
            let digits = count.to_string().len();
            handlers.extend((1..=*count).map(|number| format!("{name}-{number:0digits$}")));
        }
        handlers
    }

    fn names(&self) -> Vec<HandlerName> {
        let names = self.handlers().into_iter().map(|name| HandlerName::parse(&name));
        names
            .map(|name| name.expect("the table has valid names"))
            .collect()
    }
}

/// Returns all labs with their participants.
pub(crate) fn list() -> Vec<Lab> {
    let labs = ROLES.chunk_by(|one, next| one.lab == next.lab).map(|roles| Lab {
        name: roles[0].lab.to_owned(),
        handlers: roles.iter().flat_map(Role::names).collect(),
    });
    labs.collect()
}

/// Returns the handlers of a lab.
pub(crate) fn participants(lab: &str) -> BTreeSet<HandlerName> {
    let roles = ROLES.iter().filter(|role| role.lab == lab);
    roles.flat_map(Role::names).collect()
}

/// Returns true if [`config`] gives a participant this queue.
pub(crate) fn is_queue_of(participant: &HandlerName, queue: &QueueName) -> bool {
    matches!(
        queue.as_str().strip_prefix(participant.as_str()),
        Some("" | "-inbox")
    )
}

/// Installs the participants of a lab into a data directory.
pub(crate) fn deploy(data: &Path, name: &str) -> anyhow::Result<()> {
    install(data, &components(|lab, _| lab == name)).map(drop)
}

/// Returns the current components of the participants that an earlier demo left in a data directory.
pub(super) fn deployed(data: &Path) -> Vec<Component> {
    components(|_, file| data.join("handlers").join(file).exists())
}

/// Returns which of these participants share a process in the mode `apart`. A role has at most [`PROCESSES_MAX`].
pub(crate) fn processes(participants: &BTreeSet<HandlerName>) -> Vec<Vec<HandlerName>> {
    let groups = ROLES.iter().flat_map(|role| {
        let mut names = role.names();
        let size = names.len().div_ceil(PROCESSES_MAX);
        names.retain(|name| participants.contains(name));
        names.chunks(size).map(<[_]>::to_vec).collect::<Vec<_>>()
    });
    groups.collect()
}

/// Returns the participants that are wanted, by their lab and file name. Components that are not embedded are left out.
pub(super) fn components(is_wanted: impl Fn(&str, &str) -> bool) -> Vec<Component> {
    let mut components = Vec::new();
    for role in &ROLES {
        let files: Vec<_> = role
            .handlers()
            .into_iter()
            .map(|name| format!("{name}.wasm"))
            .filter(|file| is_wanted(role.lab, file))
            .collect();
        let path = format!("{}.wasm", role.component);
        let embedded = embedded::labs().iter().find(|file| file.path == path);
        if let Some(bytes) = embedded.filter(|_| !files.is_empty()).map(embedded::File::bytes) {
            components.extend(files.into_iter().map(|file| (file, bytes.clone())));
        }
    }
    components
}

/// Returns the configuration of the participants.
pub(super) fn config() -> String {
    let mut config = String::from(
        "\
# Configuration of the labs. The timer of a participant is a delayed message to the queue with its name. What it writes
# then must be on disk before it calls others, so there are no transactions. Calls between participants have a short
# timeout, so that one that does not respond cannot stop the others. Orders with an outbox need no calls: their
# messages go to inboxes, which have transactions.
",
    );
    let receivers = ROLES.iter().filter(|role| role.queues == Queues::TimerAndInbox);
    let inboxes: Vec<_> = receivers
        .flat_map(Role::handlers)
        .map(|name| format!("{name}-inbox"))
        .collect();
    for role in &ROLES {
        for name in role.handlers() {
            if let Queues::Subscription(topic) = role.queues {
                let _ = write!(
                    config,
                    "\n[handler.{name}]\n\n[queue.{name}]\ntopic = \"{topic}\"\nhandler = \"{name}\"\n"
                );
                continue;
            }

            let mut queues = vec![name.clone()];
            if role.queues == Queues::TimerAndInbox {
                queues.extend_from_slice(&inboxes);
            }
            let _ = write!(
                config,
                "
[handler.{name}]
queues = {queues:?}

[queue.{name}]
handler = \"{name}\"
tries = 1000
backoff = \"1s\"
backoff_growth = \"fixed\"
keep_done = \"1min\"
transaction = false
"
            );
            if role.queues == Queues::TimerAndInbox {
                let _ = write!(
                    config,
                    "
[queue.{name}-inbox]
handler = \"{name}\"
tries = 100
backoff = \"1s\"
backoff_growth = \"fixed\"
"
                );
            }
            for interface in role.callees {
                let _ = write!(config, "\n[edge.\"{name} -> {interface}\"]\ntimeout = \"1s\"\n");
            }
        }
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;
    use cleave_config::Config;

    #[test]
    fn every_participant_has_a_component_and_a_timer() {
        let handlers = components(|_, _| true);
        let config = Config::parse(&config()).unwrap();
        let names: Vec<_> = ROLES.iter().flat_map(Role::handlers).collect();
        assert_eq!(names.len(), handlers.len(), "run `cargo xtask build --guests`");

        let has_grant = |name: String| config.grants.keys().any(|handler| handler.as_str() == name);
        let protocols = ROLES
            .iter()
            .filter(|role| !matches!(role.queues, Queues::Subscription(_)));
        assert!(protocols.flat_map(Role::handlers).all(has_grant));
    }

    #[test]
    fn every_configured_queue_belongs_to_its_participant() {
        let config = Config::parse(&config()).unwrap();
        for (queue, consumer) in &config.queue.consumers {
            assert!(is_queue_of(consumer.handler.as_ref().unwrap(), queue), "{queue}");
        }
    }

    #[test]
    fn fifty_participants_share_ten_processes() {
        let groups = processes(&list().into_iter().flat_map(|lab| lab.handlers).collect());
        let of = |name: &str| {
            let mut sizes = groups.iter().filter(|group| group[0].as_str().starts_with(name));
            (sizes.clone().count(), sizes.all(|group| group.len() == 5))
        };
        assert_eq!(of("gossip"), (10, true));
        assert_eq!(of("raft"), (5, false));
        assert!(processes(&BTreeSet::new()).is_empty());
    }
}
