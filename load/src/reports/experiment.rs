//! `Experiment`: what a user wants to have measured.
//!
//! The command line, the API and a stored run each build this value, and `experiments::measure` runs it. What it leaves
//! open has a default there. It names no target, so it can run anywhere. A `RunPlan` has what one run has made of it.

mod check;
mod stored;
pub mod values;

use std::path::PathBuf;

use cleave_load_model::schedule::Arrivals;
use cleave_protocol::api::load_tests::LoadKind;
use cleave_protocol::transport::Delay;
use cleave_protocol::{Cut, HandlerName};
use serde::{Deserialize, Serialize};

pub use self::check::check_sides;
use crate::node::side::Side;
use crate::reports::faults::FaultKind;
use crate::reports::threshold::Threshold;
use crate::statistics::knee::Slo;

/// Default number of visits of a verification. It is enough to find state in instances.
pub const VISITS: u32 = 20;

/// An experiment. It is part of a stored run, so a field that is added later needs a default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Experiment {
    /// These can have secrets, so a report leaves them out. Its plan has the scenario without the secrets.
    #[serde(skip_serializing_if = "RequestChoice::is_empty")]
    pub requests: RequestChoice,
    pub load: LoadChoice,
    pub sides: SideChoice,
    pub kind: Kind,
    /// With named sides, the faults follow the comparison. Otherwise they are the whole experiment.
    pub faults: Option<FaultChoice>,
    /// The rate for which the services of a comparison are sized.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size_for_per_s: Option<f64>,
    pub checks: Checks,
}

/// What names the requests. Without any of it, those of the application are sent.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestChoice {
    /// A scenario file of the user.
    pub file: Option<PathBuf>,
    /// A path to get, or a request such as `POST /orders {}`.
    pub path: Option<String>,
    /// A call such as `billing total [3]`.
    pub call: Option<String>,
    /// A scenario in TOML. It is from another person, so it may read no files and no environment.
    pub entered: Option<String>,
    /// The project's scenario, if the node itself names it. Then it may belong to another user.
    pub project_file: Option<PathBuf>,
    /// Paths of GET requests that no user has chosen. They are repeated only if they have no effect.
    pub unconfirmed: Vec<String>,
}

/// How much load is sent, and for how long.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LoadChoice {
    /// Only a comparison can have several.
    pub rates_per_s: Vec<f64>,
    /// Measured time, length of a peak or a fault, or time limit of a comparison.
    pub duration_ns: Option<u64>,
    pub warmup_ns: Option<u64>,
    pub arrivals: Option<Arrivals>,
    /// Without it, users are added when all are busy.
    pub users: Option<u32>,
    pub seed: Option<u32>,
}

/// The sides. Those that run also depend on the node's placement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SideChoice {
    /// Placements, the base first.
    pub named: Vec<Side>,
    /// Cuts that get processes of their own on one more side. In a ranking, each is a candidate with a side of its own.
    pub split: Vec<Cut>,
    /// True if traces choose cuts, each of which is compared with the monolith.
    pub rank: bool,
    /// True if the time is spent on the operations that use a moved handler, also without `split`.
    pub focus: bool,
    /// Delay of each packet between handlers, on all sides.
    pub delay: Option<Delay>,
    /// Replicas of a handler on all sides. Without any other choice, the experiment measures what they bring.
    pub replicas: Option<(HandlerName, u32)>,
    /// True if each side runs without policies, and with them.
    pub compares_policies: bool,
}

/// What an experiment finds out.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// The results of a steady load.
    #[default]
    Steady,
    /// The highest rate at which each side meets a latency limit.
    Knee(Slo),
    /// The results of `factor` times the usual load, for each of `operations` or else for their mix.
    Peak { factor: f64, operations: Vec<String> },
    /// Whether the sides behave the same.
    Verification { visits: u32 },
    /// The response to each step, without a measurement.
    Once,
    /// Nothing. It keeps the application busy for the map, without a lease.
    Traffic,
}

/// The faults to inject. An empty list stands for the default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FaultChoice {
    pub kinds: Vec<FaultKind>,
    pub handlers: Vec<HandlerName>,
}

/// The conditions that decide the exit code.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Checks {
    pub thresholds: Vec<Threshold>,
    /// Number or name of a stored run, or the file of a report. A report keeps only a number or a name.
    pub baseline: Option<String>,
    /// Largest slowdown against the baseline that is no regression, as a share.
    pub tolerance: Option<f64>,
}

impl RequestChoice {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl SideChoice {
    /// Returns the handlers of the cuts that the user has named.
    pub fn split_handlers(&self) -> Vec<HandlerName> {
        Cut::handlers_of(&self.split)
    }

    /// Returns true if the user has chosen placements.
    pub fn are_named(&self) -> bool {
        !self.named.is_empty() || !self.split.is_empty() || self.rank
    }

    /// Returns true if a comparison spends its time on the operations that use a moved handler.
    pub fn has_focus(&self) -> bool {
        self.focus || !self.split.is_empty() || self.rank
    }
}

impl Experiment {
    /// Returns true if the experiment measures the cost of a split, and the user has chosen no load.
    pub fn is_unloaded(&self) -> bool {
        self.sides.has_focus() && self.kind == Kind::Steady && self.load.rates_per_s.is_empty()
    }

    /// Returns the arrivals of a comparison. Unless the user chooses a load, the cost of a split is that of an operation
    /// which waits for no other. Random overlaps would only make it less precise.
    pub fn arrivals_of_comparison(&self) -> Arrivals {
        let usual = if self.is_unloaded() { Arrivals::Constant } else { Arrivals::default() };
        self.load.arrivals.unwrap_or(usual)
    }

    /// Returns true if the experiment measures the costs of its sides.
    pub fn is_comparison(&self) -> bool {
        self.sides.are_named() && matches!(self.kind, Kind::Steady | Kind::Knee(_))
    }

    /// Returns the kind under which it is listed.
    pub fn listed_kind(&self) -> LoadKind {
        match self.kind {
            Kind::Knee(_) => LoadKind::Knee,
            Kind::Peak { .. } => LoadKind::Peak,
            Kind::Verification { .. } => LoadKind::Verification,
            _ if self.sides.rank => LoadKind::Ranking,
            _ if self.is_comparison() => LoadKind::Comparison,
            _ if self.faults.is_some() => LoadKind::Faults,
            _ if self.replicas_alone().is_some() => LoadKind::Replicas,
            _ => LoadKind::LoadTest,
        }
    }

    pub fn is_peak(&self) -> bool {
        matches!(self.kind, Kind::Peak { .. })
    }

    /// Returns true if the experiment has sides. Unless they are named, they are `together` and `apart`.
    pub fn has_sides(&self) -> bool {
        self.sides.are_named() || self.faults.is_some() || (self.is_peak() && self.sides.replicas.is_some())
    }

    /// Returns the faults if no comparison precedes them.
    pub fn faults_alone(&self) -> Option<&FaultChoice> {
        self.faults.as_ref().filter(|_| !self.is_comparison())
    }

    /// Returns the replicas if the experiment only measures what they bring.
    pub fn replicas_alone(&self) -> Option<&(HandlerName, u32)> {
        self.sides.replicas.as_ref().filter(|_| !self.has_sides())
    }

    /// Returns true if the load is sent in parts that are too short for the pauses of a scenario.
    pub fn has_short_blocks(&self) -> bool {
        !self.is_peak() && (self.has_sides() || self.sides.replicas.is_some())
    }
}

#[cfg(test)]
mod tests;
