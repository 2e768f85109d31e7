//! `Search`: random runs of a system, until one breaks a promise.
//!
//! A run is determined by its seed. A run that breaks a promise is shortened to the steps that are necessary for it, and
//! told in words. A model checker is complete, but its effort grows quickly with the size of the system; random runs
//! also reach long histories.

use std::sync::Arc;

use crate::Fault;
use crate::cluster::{Action, Checked, Cluster, Envelope};
use crate::machine::Describe;
use crate::split_mix::SplitMix64;

/// Probability of each kind of action, in percent. The rest are messages that arrive.
const TIME_OUTS: u64 = 12;
const COMMANDS: u64 = 8;
const RESTARTS: u64 = 4;
/// Number of the newest messages that usually arrive next.
const RECENT: u64 = 8;
/// Limits of the search for a shorter violation after the first one: all runs, and those that break a promise.
const FURTHER_RUNS: u64 = 1_000;
const COMPARED_RUNS: usize = 40;

/// A search for broken promises.
#[derive(Clone, Debug)]
pub struct Search<M: Checked> {
    /// State in which every run begins.
    pub start: Cluster<M>,
    /// Requests that users send at random moments to random participants.
    pub commands: Vec<M::Command>,
    /// Number of runs. The first one has the seed 0.
    pub runs: u64,
    /// Number of actions of a run.
    pub steps: usize,
}

impl<M: Checked> Search<M> {
    /// Returns the necessary actions of a run that breaks a promise: the shortest of the first few.
    pub fn find_violation(&self) -> Option<Vec<Action<M>>> {
        let first = (0..self.runs).find(|seed| self.run(*seed).is_some())?;
        let runs = (first..first + FURTHER_RUNS).filter_map(|seed| self.run(seed));
        runs.take(COMPARED_RUNS)
            .map(|run| self.shorten(run))
            .min_by_key(Vec::len)
    }

    /// Returns the steps of [`Self::find_violation`] as texts, with the broken promise at the end. Empty if no run
    /// breaks one.
    pub fn explain_violation(&self, names: &[String]) -> Vec<String>
    where
        M: Describe,
    {
        let Some(actions) = self.find_violation() else {
            return Vec::new();
        };
        let mut cluster = self.start.clone();
        let mut lines: Vec<String> = actions
            .iter()
            .map(|action| describe_step(&mut cluster, action, names))
            .collect();
        lines.extend(cluster.violation().map(|promise| format!("Broken: {promise}.")));
        lines
    }

    /// Returns the actions of a run until it breaks a promise.
    fn run(&self, seed: u64) -> Option<Vec<Action<M>>> {
        let mut random = SplitMix64::new(seed);
        let mut cluster = self.start.clone();
        let mut sent: Vec<Arc<Envelope<M::Message>>> = cluster.messages.iter().cloned().collect();
        let mut actions = Vec::new();
        for _ in 0..self.steps {
            let action = self.choose(&sent, &mut random);
            sent.extend(cluster.apply(&action));
            actions.push(action);
            if cluster.violation().is_some() {
                return Some(actions);
            }
        }
        None
    }

    fn choose(&self, sent: &[Arc<Envelope<M::Message>>], random: &mut SplitMix64) -> Action<M> {
        let id = random.below(self.start.participants.len() as u64) as usize;
        let kind = random.below(100);
        if kind < RESTARTS {
            return Action::Restart(id);
        }
        if kind < RESTARTS + COMMANDS && !self.commands.is_empty() {
            let command = random.below(self.commands.len() as u64) as usize;
            return Action::Command(id, self.commands[command].clone());
        }
        if kind < RESTARTS + COMMANDS + TIME_OUTS || sent.is_empty() {
            return Action::TimeOut(id);
        }
        let count = sent.len() as u64;
        let age = match random.below(8) {
            0 => random.below(count),
            _ => random.below(RECENT.min(count)),
        };
        Action::Deliver(Arc::clone(&sent[(count - 1 - age) as usize]))
    }

    /// Removes every action without which the promise is still broken.
    fn shorten(&self, mut actions: Vec<Action<M>>) -> Vec<Action<M>> {
        loop {
            let before = actions.len();
            for at in (0..before).rev() {
                let removed = actions.remove(at);
                if !self.is_violated_by(&actions) {
                    actions.insert(at, removed);
                }
            }
            if actions.len() == before {
                return actions;
            }
        }
    }

    fn is_violated_by(&self, actions: &[Action<M>]) -> bool {
        let mut cluster = self.start.clone();
        actions.iter().any(|action| {
            cluster.apply(action);
            cluster.violation().is_some()
        })
    }
}

/// Returns the rule with this name, without which a search can begin. The error lists the names of all rules.
pub fn find_rule<R: Copy>(name: &str, rules: &[R], name_of: fn(R) -> &'static str) -> Result<R, Fault> {
    let mut known = rules.iter().copied();
    known.find(|rule| name_of(*rule) == name).ok_or_else(|| {
        let names: Vec<_> = rules.iter().map(|rule| name_of(*rule)).collect();
        let names = names.join(", ");
        Fault::Invalid(format!("there is no rule `{name}`; choose one of {names}"))
    })
}

/// Performs an action and describes it with its effects.
fn describe_step<M: Checked + Describe>(
    cluster: &mut Cluster<M>,
    action: &Action<M>,
    names: &[String],
) -> String {
    let (id, what) = match action {
        Action::Deliver(envelope) => {
            let what = M::describe(&envelope.message);
            (envelope.to, format!("hears that {} {what}", names[envelope.from]))
        }
        Action::TimeOut(id) => (*id, "reaches the end of its timer".to_owned()),
        Action::Restart(id) => (*id, "crashes and restarts".to_owned()),
        Action::Command(id, _) => (*id, "gets a request".to_owned()),
    };
    let before = cluster.participants[id].clone();
    cluster.apply(action);
    let mut line = format!("{} {what}", names[id]);
    for change in cluster.participants[id].changes(&before, names) {
        line.push_str(", ");
        line.push_str(&change);
    }
    line.push('.');
    line
}
