//! `Check`: explores every state that a small system can reach, with the model checker stateright.
//!
//! Only the tests of the labs use it, so it is in no component.

use std::fmt::Debug;
use std::thread::available_parallelism;

use lab::{Action, Checked, Cluster, Id};
use stateright::{Checker as _, HasDiscoveries, Model, Property};

const PROMISES: &str = "no promise is broken";
const GOAL: &str = "the goal is reached";

/// A system with the limits of the exploration.
pub struct Check<M: Checked> {
    /// First state.
    pub start: Cluster<M>,
    /// Requests that users can send at any time, each to its participant.
    pub commands: Vec<(Id, M::Command)>,
    /// Whether participants can crash and restart.
    pub with_restarts: bool,
    /// Returns false for states beyond the limits, which are not explored.
    pub is_within: fn(&Cluster<M>) -> bool,
    /// A state that must be reachable. Otherwise a protocol that does nothing would pass.
    pub goal: fn(&Cluster<M>) -> bool,
}

/// The result of a complete exploration.
#[derive(Clone, Copy, Debug)]
pub struct Explored {
    /// Number of different states.
    pub states: usize,
    /// Number of states on the longest path that the search has followed. With several threads, it can differ between
    /// runs.
    pub depth: usize,
    /// True if the goal can be reached.
    pub reaches_goal: bool,
}

/// A way to break a promise.
#[derive(Clone, Debug)]
pub struct Violation<M: Checked> {
    pub promise: &'static str,
    pub actions: Vec<Action<M>>,
}

impl<M: Checked> Check<M> {
    /// Explores all states, and prints their number. Panics if a promise is broken, or if the goal cannot be reached.
    #[expect(clippy::print_stdout, reason = "the size of the state space is a result")]
    pub fn verify(self, name: &str) {
        match self.explore() {
            Ok(explored) => {
                println!("{name}: {explored:?}");
                assert!(explored.reaches_goal, "{name}: the goal cannot be reached");
            }
            Err(violation) => panic!("{name}: {violation:#?}"),
        }
    }

    /// Finds and prints the shortest way to break a promise without a rule. Panics if there is none.
    #[expect(clippy::print_stdout, reason = "the shortest way is a result")]
    pub fn verify_violation(self, rule: impl Debug) {
        let violation = self
            .find_violation()
            .unwrap_or_else(|| panic!("without {rule:?}, nothing breaks"));
        println!(
            "without {rule:?}: {} steps: {}",
            violation.actions.len(),
            violation.promise
        );
    }

    /// Explores all states. An error is a way to break a promise, not necessarily the shortest one.
    pub fn explore(self) -> Result<Explored, Violation<M>> {
        let threads = available_parallelism().map_or(1, usize::from);
        // Depth first needs less memory, because fewer states wait to be explored.
        let checker = self
            .checker()
            .threads(threads)
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_dfs()
            .join();
        match violation(&checker) {
            Some(violation) => Err(violation),
            None => Ok(Explored {
                states: checker.unique_state_count(),
                depth: checker.max_depth(),
                reaches_goal: checker.discovery(GOAL).is_some(),
            }),
        }
    }

    /// Returns the shortest way to break a promise. The goal does not matter.
    pub fn find_violation(mut self) -> Option<Violation<M>> {
        // After a violation that does not reach the goal, stateright would search on, and could return a longer one.
        self.goal = |_| true;
        let checker = self
            .checker()
            .finish_when(HasDiscoveries::AnyFailures)
            .spawn_bfs()
            .join();
        violation(&checker)
    }
}

fn violation<M: Checked>(checker: &impl stateright::Checker<Check<M>>) -> Option<Violation<M>> {
    let path = checker.discovery(PROMISES)?;
    Some(Violation {
        promise: path.last_state().violation()?,
        actions: path.into_actions(),
    })
}

impl<M: Checked> Model for Check<M> {
    type State = Cluster<M>;
    type Action = Action<M>;

    fn init_states(&self) -> Vec<Self::State> {
        vec![self.start.clone()]
    }

    fn actions(&self, state: &Self::State, actions: &mut Vec<Self::Action>) {
        actions.extend(state.actions(&self.commands, self.with_restarts));
    }

    fn next_state(&self, last: &Self::State, action: Self::Action) -> Option<Self::State> {
        let mut next = last.clone();
        next.apply(&action);
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(PROMISES, |_, cluster: &Cluster<M>| cluster.violation().is_none()),
            Property::sometimes(GOAL, |check: &Self, cluster| (check.goal)(cluster)),
        ]
    }

    fn within_boundary(&self, state: &Self::State) -> bool {
        (self.is_within)(state)
    }
}
