//! Tests of the protocol in certain situations, and of handlers that call each other directly. `tests/model.rs` explores
//! all situations of a small system.

use lab::fake::FakeHost;
use lab::{Action, Cluster};
use sdk::fake::Named;

use super::*;

/// Three handlers in one process.
struct Network {
    hosts: [FakeHost; 3],
    names: Named,
}

impl Network {
    fn launch() -> Self {
        let names = ["raft-1", "raft-2", "raft-3"];
        let network = Self {
            hosts: names.map(FakeHost::new),
            names: Named::default(),
        };
        for name in names {
            let started = network.to(name).start(names.map(str::to_owned).into());
            assert_eq!(started, Ok(()));
        }
        network
    }

    fn host(&self, name: &str) -> &FakeHost {
        self.hosts.iter().find(|host| host.own_name() == name).unwrap()
    }

    fn callee(&self) -> RaftHandler<'_, FakeHost, Self> {
        let name = self.names.take_callee().unwrap();
        RaftHandler(self.host(&name), self)
    }

    /// Ends the timer of a handler.
    fn time_out(&self, name: &str) {
        let message = self.host(name).timer();
        assert_eq!(self.to(name).callee().on_message(message), Ok(()));
    }

    fn state(&self, name: &str) -> String {
        self.to(name).status().unwrap().state
    }
}

impl Names for Network {
    fn own_name(&self) -> String {
        self.names.own_name()
    }

    fn to(&self, handler: &str) -> &Self {
        self.names.to(handler);
        self
    }
}

impl Raft for Network {
    fn start(&self, participants: Vec<String>) -> Result<(), Fault> {
        self.callee().start(participants)
    }

    fn stop(&self) -> Result<(), Fault> {
        self.callee().stop()
    }

    fn status(&self) -> Result<ParticipantStatus, Fault> {
        self.callee().status()
    }

    fn propose(&self, value: String) -> Result<u32, Fault> {
        self.callee().propose(value)
    }

    fn violate(&self, rule: String) -> Result<Vec<String>, Fault> {
        self.callee().violate(rule)
    }

    fn request_vote(
        &self,
        candidate: String,
        term: u32,
        last_index: u32,
        last_term: u32,
    ) -> Result<Vote, Fault> {
        self.callee().request_vote(candidate, term, last_index, last_term)
    }

    fn append_entries(
        &self,
        leader: String,
        term: u32,
        previous_index: u32,
        previous_term: u32,
        entries: Vec<Entry>,
        committed: u32,
    ) -> Result<Appended, Fault> {
        self.callee()
            .append_entries(leader, term, previous_index, previous_term, entries, committed)
    }
}

#[test]
fn handlers_elect_a_leader_and_store_a_value() {
    let network = Network::launch();
    network.time_out("raft-1");
    let states = ["raft-1", "raft-2", "raft-3"].map(|name| network.state(name));
    assert_eq!(states, ["leader", "follower", "follower"]);
    assert_eq!(network.to("raft-1").propose("tea".into()), Ok(2));
    let refused = network.to("raft-2").propose("milk".into());
    let reason = "only the leader accepts values: call `raft-1`".to_owned();
    assert_eq!(refused, Err(Fault::Invalid(reason)));

    // Followers learn with the next message of the leader that the value is committed.
    network.time_out("raft-1");
    let status = network.to("raft-3").status().unwrap();
    let changes: Vec<_> = status.events.into_iter().map(|event| event.text).collect();
    assert_eq!(
        changes,
        [
            "votes for raft-1 in term 1",
            "stores no-op (1)",
            "stores tea (1)",
            "knows that no-op (1) is committed",
            "knows that tea (1) is committed"
        ]
    );
    assert_eq!(
        network
            .host("raft-3")
            .journal
            .all()
            .pop()
            .unwrap()
            .split(" | timer")
            .next(),
        Some(
            "debug raft step | from: raft-1 | message: AppendEntries(heartbeat, term 1) | state: follower | term: 1 \
             | committed entries: 2 | vote: raft-1 | entry 1: no-op (1) | entry 2: tea (1)"
        )
    );
    assert_eq!(network.to("raft-3").stop(), Ok(()));
    assert_eq!(network.to("raft-3").status().unwrap_err(), Fault::Stopped);
}

#[test]
fn new_leader_commits_older_entries_with_one_no_op() {
    let network = Network::launch();
    network.time_out("raft-1");
    assert_eq!(network.to("raft-1").propose("tea".into()), Ok(2));
    // The timer of a follower is extended first, and the leader's later ones are heartbeats.
    for _ in 0..5 {
        network.time_out("raft-2");
    }
    let facts = network.to("raft-3").status().unwrap().facts;
    let values: Vec<_> = facts.iter().map(|fact| fact.value.as_str()).collect();
    assert_eq!(values[2..], ["raft-2", "no-op (1), tea (1), no-op (2)", "3"]);
}

#[test]
fn conflicts_of_the_state_send_no_further_timers() {
    let sent_with = |conflicts| {
        let network = Network::launch();
        network.host("raft-1").conflicts.set(conflicts);
        network.time_out("raft-1");
        assert_eq!(network.state("raft-1"), "leader");
        network.host("raft-1").messages.all().len()
    };
    assert_eq!(sent_with(3), sent_with(0));
}

#[test]
fn isolated_leader_steps_down_and_drops_its_entry() {
    let mut cluster: Cluster<RaftMachine> = exercises::start(None, None);
    cluster.apply(&Action::TimeOut(0));
    cluster.deliver_all(0, 1);
    cluster.deliver_all(1, 0);
    assert_eq!(cluster.participants[0].role, Role::Leader);

    // The leader accepts a value, but reaches nobody. The others elect a new leader, which stores another value.
    cluster.apply(&Action::Command(0, "lost".into()));
    cluster.apply(&Action::TimeOut(1));
    cluster.deliver_all(1, 2);
    cluster.deliver_all(2, 1);
    cluster.apply(&Action::Command(1, "kept".into()));
    cluster.deliver_all(1, 2);
    cluster.deliver_all(2, 1);
    assert_eq!(cluster.participants[0].role, Role::Leader, "of term 1");
    assert_eq!(
        (
            cluster.participants[0].committed,
            cluster.participants[1].committed
        ),
        (0, 1)
    );

    cluster.deliver_all(1, 0);
    let [old, new] = [0, 1].map(|id| &cluster.participants[id]);
    assert_eq!((old.role, old.term), (Role::Follower, new.term));
    assert_eq!(old.log, new.log);
    assert_eq!(cluster.violation(), None);
}

#[test]
fn random_runs_keep_all_promises() {
    let mut search = exercises::search(None);
    search.runs = 2_000;
    search.steps = 200;
    assert_eq!(search.explain_violation(&names(3)), [""; 0]);
}

#[test]
fn exercises_find_what_a_rule_prevents() {
    for rule in Rule::ALL {
        let lines = exercises::search(Some(rule)).explain_violation(&names(4));
        let last = lines
            .last()
            .unwrap_or_else(|| panic!("{rule:?}: nothing was found"));
        assert!(last.starts_with("Broken: "), "{rule:?}: {lines:#?}");
        assert!(lines.len() <= 20, "{rule:?} has unnecessary steps: {lines:#?}");
    }
}

fn names(count: usize) -> Vec<String> {
    (1..=count).map(|id| format!("raft-{id}")).collect()
}
