//! The ingress in the pods of Kubernetes: the same code as on home, with a copy of home's [`Context`](crate::Context).
//!
//! Invariants:
//! - A pod gets no secret for its ingress. Home removes them from the errors of public functions, as it does from spans.
//! - No client of a pod is local or the owner: a proxy beside it would make every visitor one.
//! - Home trusts the forwarding headers of a pod, which has always set them.

mod home_link;
mod ingress_pods;
mod pod_ingress;
#[cfg(test)]
mod relay_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use cleave_grpc::public::SentApi;
use cleave_protocol::{Outcome, TraceId};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::IngressRoutes;
use crate::application::Ui;
use crate::ingress::LimitTable;

pub use home_link::{Fetch, HomeLink};
pub use ingress_pods::IngressPods;
pub use pod_ingress::PodIngress;

/// What a pod fetches. As JSON, it is the name of an item.
#[derive(Debug, Serialize, Deserialize)]
enum Wanted {
    Settings {
        start_id: String,
        number: u64,
    },
    /// This error without secrets.
    Redacted(Value),
}

/// The part of home's context that a pod needs.
#[derive(Debug, Serialize, Deserialize)]
struct Settings {
    routes: IngressRoutes,
    limits: LimitTable,
    timeout: Duration,
    body_bytes_max: u64,
    origins: Vec<String>,
    proxies: Vec<String>,
    sampling: String,
    /// All handlers, each with true if it serves.
    handlers: BTreeMap<String, bool>,
    has_public_interfaces: bool,
    public: SentApi,
    has_secrets: bool,
    ui: Ui,
}

/// The requests of a pod since it follows one home process. They are totals, because a report can be lost.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Report {
    start_id: String,
    /// Grows with each report.
    number: u64,
    /// The number of requests for each outcome and rounded latency in nanoseconds, sorted by these.
    requests: Vec<((Outcome, u64), u64)>,
    refusals: u64,
    /// Pages that were served since the last report.
    pages: Vec<(String, TraceId)>,
}

impl Wanted {
    fn name(&self) -> String {
        serde_json::to_string(self).expect("it has only text and JSON")
    }
}

impl Report {
    fn position(&self, key: (Outcome, u64)) -> Result<usize, usize> {
        self.requests.binary_search_by_key(&key, |(key, _)| *key)
    }
}
