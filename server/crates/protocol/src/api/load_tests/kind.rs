//! `LoadKind`: what an experiment measures, for running tests and stored runs alike.

use serde::{Deserialize, Serialize};

/// What an experiment measures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum LoadKind {
    /// A steady load on the current placement.
    #[default]
    LoadTest,
    /// The costs of several placements. Faults can follow.
    Comparison,
    Ranking,
    /// Faults without a comparison of costs.
    Faults,
    Peak,
    Replicas,
    /// The highest rate at which each placement holds a latency.
    Knee,
    Verification,
    Prediction,
}

impl LoadKind {
    /// Returns the name for people.
    pub fn label(self) -> &'static str {
        match self {
            Self::LoadTest => "load test",
            Self::Comparison => "comparison",
            Self::Ranking => "ranking of the cuts",
            Self::Faults => "fault injection",
            Self::Peak => "load peak",
            Self::Replicas => "test of replicas",
            Self::Knee => "search for the knee",
            Self::Verification => "verification",
            Self::Prediction => "prediction",
        }
    }
}
