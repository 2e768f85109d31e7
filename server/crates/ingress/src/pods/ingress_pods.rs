//! `IngressPods`: home's end. It makes the settings of the pods from its own context, and adds their requests to its own.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_call::telemetry::redact_json;
use cleave_grpc::public::SentApi;
use cleave_protocol::{FunctionPath, NodeName, Outcome};
use parking_lot::Mutex;

use super::{Report, Settings, Wanted};
use crate::{Context, IpNetwork};

/// Number of versions of the settings that can be fetched. The orders of a pod can lag behind the last one.
const VERSIONS_MAX: usize = 16;
/// Silence after which the totals of a pod are forgotten.
const SILENCE_MAX: Duration = Duration::from_secs(60 * 60);
/// Maximum number of requests that one report adds, which limits the time for it.
const ADDED_MAX: u64 = 1_000_000;

/// What home keeps for the pods of the ingress.
#[derive(Default)]
pub struct IngressPods {
    /// Weak, because the context has home, which has this.
    context: OnceLock<(Weak<Context>, String)>,
    /// The settings as JSON, each with its number. The newest is the last.
    versions: Mutex<VecDeque<(u64, Bytes)>>,
    /// The last report of each incarnation of a pod.
    reports: Mutex<HashMap<(NodeName, u64), (Report, Instant)>>,
}

impl IngressPods {
    /// Sets the context that the pods copy.
    pub fn attach(&self, context: &Arc<Context>) {
        self.context
            .get_or_init(|| (Arc::downgrade(context), context.home.ui().start_id));
    }

    fn context(&self) -> Option<(Arc<Context>, &str)> {
        let (context, start_id) = self.context.get()?;
        Some((context.upgrade()?, start_id.as_str()))
    }

    /// Stores the current settings. Returns their name, and the functions that they let a pod call. `handlers` has true
    /// for those that serve.
    pub fn publish(
        &self,
        handlers: BTreeMap<String, bool>,
        proxies: &[IpNetwork],
    ) -> Option<(String, Vec<FunctionPath>)> {
        let (context, start_id) = self.context()?;
        let api = context.home.public_api();
        let settings = Settings {
            routes: context.ingress_routes.clone(),
            limits: context.admission.route_limits().table(),
            timeout: context.ingress_timeout,
            body_bytes_max: context.ingress_body_bytes_max,
            origins: context.origins.0.clone(),
            proxies: proxies.iter().map(IpNetwork::to_string).collect(),
            sampling: context.sampler.mode().to_string(),
            handlers,
            has_public_interfaces: context.has_public_interfaces,
            public: SentApi::new(&api),
            has_secrets: !context.recorder.secrets().is_empty(),
            ui: context.home.ui(),
        };
        let encoded = serde_json::to_vec(&settings)
            .inspect_err(|error| tracing::error!("the pods of the ingress get no settings: {error}"))
            .ok()?;
        let wanted = Wanted::Settings {
            start_id: start_id.to_owned(),
            number: self.store(encoded.into()),
        };

        let functions = api.interfaces.iter().flat_map(|interface| &interface.functions);
        let guards = api
            .listed
            .iter()
            .filter_map(|listed| listed.guard.as_ref()?.as_ref().ok());
        let paths = functions
            .map(|function| &function.path)
            .chain(guards.map(|guard| &guard.path));
        Some((
            wanted.name(),
            paths.map(|path| FunctionPath::clone(path)).collect(),
        ))
    }

    /// Returns the number of these settings, which is a new one only if they have changed.
    pub(super) fn store(&self, settings: Bytes) -> u64 {
        let mut versions = self.versions.lock();
        let number = match versions.back() {
            Some((number, last)) if *last == settings => return *number,
            Some((number, _)) => number + 1,
            None => 1,
        };
        if versions.len() == VERSIONS_MAX {
            versions.pop_front();
        }
        versions.push_back((number, settings));
        number
    }

    /// Returns the item with this name.
    pub fn item(&self, name: &str) -> io::Result<Bytes> {
        let (context, own_id) = self.context().ok_or(io::ErrorKind::NotFound)?;
        match serde_json::from_str::<Wanted>(name)? {
            Wanted::Settings { start_id, number } => {
                let versions = self.versions.lock();
                let found = versions
                    .iter()
                    .find(|(known, _)| *known == number && start_id == own_id);
                found
                    .map(|(_, settings)| settings.clone())
                    .ok_or_else(|| io::Error::other("newer settings have replaced it"))
            }
            Wanted::Redacted(mut error) => {
                redact_json(context.recorder.secrets(), &mut error);
                Ok(error.to_string().into())
            }
        }
    }

    /// Counts the requests that a pod has answered since its last report.
    pub fn add_report(&self, node: &NodeName, incarnation: u64, report: &str) {
        let (Some((context, start_id)), Ok(report)) =
            (self.context(), serde_json::from_str::<Report>(report))
        else {
            return;
        };
        if report.start_id != start_id {
            return;
        }

        let mut reports = self.reports.lock();
        let key = (node.clone(), incarnation);
        if !reports.contains_key(&key) {
            reports.retain(|_, (_, at)| at.elapsed() < SILENCE_MAX);
        }
        let (last, at) = reports
            .entry(key)
            .or_insert_with(|| (Report::default(), Instant::now()));
        if report.number <= last.number {
            return;
        }

        let edges = context.router.edges();
        for (outcome, latency) in added_requests(last, &report) {
            edges.count_request(latency, outcome);
        }
        for _ in 0..report.refusals.saturating_sub(last.refusals).min(ADDED_MAX) {
            edges.count_refusal();
        }
        for (path, trace_id) in &report.pages {
            context
                .served_pages
                .note(path, false, *trace_id, context.recorder.secrets());
        }
        (*last, *at) = (report, Instant::now());
    }
}

/// Returns each request that only the later report has.
pub(super) fn added_requests(before: &Report, now: &Report) -> impl Iterator<Item = (Outcome, Duration)> {
    let added = now.requests.iter().flat_map(move |&((outcome, ns), count)| {
        let counted = before
            .position((outcome, ns))
            .map_or(0, |at| before.requests[at].1);
        (counted..count).map(move |_| (outcome, Duration::from_nanos(ns)))
    });
    added.take(ADDED_MAX as usize)
}
