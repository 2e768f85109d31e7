//! The canary of each handler on home: its component, its share, and the calls that the nodes report.
//!
//! A canary belongs to one stable version, and ends when that is replaced, stopped or removed. It is kept only in
//! memory. `home/api_backend/canaries.rs` has the order of the steps by which no call fails.

mod admission;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use cleave_api::{ApiError, Precondition};
use cleave_call::rejection::Rejection;
use cleave_protocol::api::canaries::{Canary, CanaryState, RollbackRule, VersionStats, percent};
use cleave_protocol::api::event_log::EventKind;
use cleave_protocol::canary::{ALL_PPM, CanaryMetrics, CanaryRoute, STALLED_AFTER, VersionCounts};
use cleave_protocol::format::plural;
use cleave_protocol::{FunctionPath, HandlerName, NodeName};
use cleave_runtime::grants;

use super::{Entry, HandlerTable, Handlers, Version};

/// The running or the last canary of a handler.
pub(super) struct Release {
    route: CanaryRoute,
    /// `None` when it has ended.
    candidate: Option<Candidate>,
    state: CanaryState,
    reason: Option<String>,
    sticky: String,
    rule: RollbackRule,
    started_unix_ms: u64,
    stable_version: String,
    canary_version: String,
    notes: Vec<String>,
    /// The last report of each node that runs the canary.
    reports: BTreeMap<NodeName, CanaryMetrics>,
    /// The calls of the stable version and of the canary in counters that no longer exist.
    earlier: [VersionCounts; 2],
}

/// The new version.
struct Candidate {
    version: Version,
    /// The file, for the promotion.
    file: Bytes,
    /// True while the file is being deployed.
    is_promoting: bool,
}

impl Release {
    /// Returns the new version, while it runs.
    pub(super) fn version(&self) -> Option<&Version> {
        self.candidate.as_ref().map(|candidate| &candidate.version)
    }

    fn stats(&self) -> (VersionStats, VersionStats) {
        let [mut stable, mut canary] = self.earlier.clone();
        for report in self.reports.values() {
            stable.add(&report.stable);
            canary.add(&report.canary);
        }
        (
            stable.to_stats(&self.stable_version),
            canary.to_stats(&self.canary_version),
        )
    }

    fn record(&mut self, node: &NodeName, report: Option<&CanaryMetrics>) {
        let before = match report {
            Some(report) => self.reports.insert(node.clone(), report.clone()),
            None => self.reports.remove(node),
        };
        if let Some(ended) =
            before.filter(|before| report.is_none_or(|report| report.series != before.series))
        {
            self.earlier[0].add(&ended.stable);
            self.earlier[1].add(&ended.canary);
        }
    }

    fn share(&self) -> f64 {
        f64::from(self.route.share_ppm) / f64::from(ALL_PPM)
    }

    fn etag(&self) -> String {
        format!("{:x}", self.route.id)
    }

    fn is_promoting(&self) -> bool {
        self.candidate
            .as_ref()
            .is_some_and(|candidate| candidate.is_promoting)
    }

    fn to_api(&self) -> Canary {
        let (stable, canary) = self.stats();
        let stalled: u64 = self.reports.values().map(|report| report.stalled).sum();
        let stalled = (stalled > 0 && self.candidate.is_some()).then(|| {
            format!(
                "the canary has {} and has ended none for {STALLED_AFTER:?}; they count as failed at their deadline",
                plural(stalled, "running call", "running calls")
            )
        });
        Canary {
            handler: self.route.handler.clone(),
            state: self.state,
            reason: self.reason.clone(),
            share: self.share(),
            sticky: self.sticky.clone(),
            rule: self.rule,
            started_unix_ms: self.started_unix_ms,
            stable,
            canary,
            notes: self.notes.iter().cloned().chain(stalled).collect(),
            etag: self.etag(),
        }
    }
}

impl Handlers {
    /// Returns the running or the last canary of each handler.
    pub(crate) fn canaries(&self) -> Vec<Canary> {
        self.record_own_canaries();
        self.canaries.lock().values().map(Release::to_api).collect()
    }

    /// Returns the version of a handler's canary, while that runs.
    pub(crate) fn canary_version(&self, name: &HandlerName) -> Option<String> {
        let canaries = self.canaries.lock();
        Some(canaries.get(name)?.version()?.short_hash().to_owned())
    }

    /// Returns the running canaries for the nodes, each with the functions that it may call.
    pub(crate) fn canary_routes(&self) -> Vec<(CanaryRoute, Vec<FunctionPath>)> {
        let canaries = self.canaries.lock();
        let routes = canaries.values().filter_map(|release| {
            let version = &release.candidate.as_ref()?.version;
            let calls = grants::allowed_functions(version.artifact(), version.grants());
            Some((release.route.clone(), calls))
        });
        routes.collect()
    }

    /// Returns the nodes that report the calls of a handler's canary.
    pub(crate) fn canary_nodes(&self, name: &HandlerName) -> BTreeSet<NodeName> {
        self.record_own_canaries();
        let canaries = self.canaries.lock();
        let reports = canaries
            .get(name)
            .into_iter()
            .flat_map(|release| release.reports.keys());
        reports.cloned().collect()
    }

    /// Stores the counts of a child.
    pub(crate) fn record_canaries(&self, node: &NodeName, reports: &[CanaryMetrics]) {
        record(&mut self.canaries.lock(), node, reports);
    }

    fn record_own_canaries(&self) {
        // Locked first, so that an older report cannot replace a newer one.
        let mut canaries = self.canaries.lock();
        if canaries.values().any(|release| release.candidate.is_some()) {
            record(&mut canaries, &NodeName::home(), &self.runtime.canary_metrics());
        }
    }

    /// Rolls back the canaries whose rule says so.
    pub(crate) fn judge_canaries(&self) {
        self.record_own_canaries();
        let mut canaries = self.canaries.lock();
        let running = canaries
            .values_mut()
            .filter(|release| release.candidate.is_some());
        for release in running.filter(|release| !release.is_promoting()) {
            let (stable, canary) = release.stats();
            if let Some(reason) = release.rule.verdict(&stable, &canary) {
                tracing::warn!(handler = %release.route.handler, "rolling back the canary of `{}`: {reason}", release.route.handler);
                self.end_canary(release, Some(reason));
            }
        }
    }

    /// Sets the share of a running canary.
    pub(crate) fn set_canary_share(
        &self,
        name: &HandlerName,
        share: f64,
        precondition: &Precondition,
    ) -> Result<(), ApiError> {
        self.change_canary(name, precondition, |release| {
            // No share above 0 becomes 0.
            let ppm = (share * f64::from(ALL_PPM)).round() as u32;
            release.route.share_ppm = ppm.max(u32::from(share > 0.0));
            let version = &release.canary_version;
            let share = percent(release.share());
            let text = format!(
                "version {version} runs beside {}, with a share of {share}",
                release.stable_version
            );
            self.event_log
                .record_handler(name, EventKind::CanaryStarted, text);
            self.switched.notify_one();
        })
    }

    /// Ends a running canary without a promotion.
    pub(crate) fn roll_back_canary(
        &self,
        name: &HandlerName,
        reason: String,
        precondition: &Precondition,
    ) -> Result<(), ApiError> {
        self.record_own_canaries();
        self.change_canary(name, precondition, |release| {
            self.end_canary(release, Some(reason))
        })
    }

    /// Returns the file of a running canary. Nothing rolls it back until the guard is dropped.
    pub(crate) fn begin_promotion(
        &self,
        name: &HandlerName,
        precondition: &Precondition,
    ) -> Result<(Bytes, Promotion<'_>), ApiError> {
        let file = self.change_canary(name, precondition, |release| {
            let candidate = release.candidate.as_mut().expect("the canary runs");
            candidate.is_promoting = true;
            candidate.file.clone()
        })?;
        Ok((file, Promotion(self, name.clone())))
    }

    /// Returns true if the canary of a handler is being promoted with this file.
    pub(super) fn is_promotion(&self, name: &HandlerName, file: &[u8]) -> bool {
        let canaries = self.canaries.lock();
        let candidate = canaries.get(name).and_then(|release| release.candidate.as_ref());
        candidate.is_some_and(|candidate| candidate.is_promoting && *candidate.file == *file)
    }

    fn change_canary<T>(
        &self,
        name: &HandlerName,
        precondition: &Precondition,
        change: impl FnOnce(&mut Release) -> T,
    ) -> Result<T, ApiError> {
        let mut canaries = self.canaries.lock();
        precondition.check(format_args!("the canary of `{name}`"), || {
            canaries.get(name).map(Release::etag)
        })?;

        let reason = match canaries.get_mut(name) {
            Some(release) if release.is_promoting() => {
                let reason = format!("the canary of `{name}` is being promoted");
                return Err(Rejection::new(reason, "wait until that has ended").into());
            }
            Some(release) if release.candidate.is_some() => return Ok(change(release)),
            Some(Release {
                reason: Some(reason), ..
            }) => format!("the canary of `{name}` was rolled back: {reason}"),
            Some(_) => format!("the canary of `{name}` was promoted"),
            None => format!("`{name}` has no canary"),
        };
        Err(Rejection::new(reason, "start one with `cleave canary start`").into())
    }

    /// Ends the canaries that no longer fit the handlers, and forgets those of removed handlers.
    pub(super) fn end_outdated_canaries(&self, table: &HandlerTable) {
        self.record_own_canaries();
        let mut canaries = self.canaries.lock();
        for (name, release) in canaries.iter_mut() {
            let Some(candidate) = &release.candidate else {
                continue;
            };
            let reason = match table.entries.get(name).and_then(Entry::serving) {
                None => Some("the handler was stopped or removed".to_owned()),
                Some(active) if active.short_hash() == release.stable_version => {
                    match self.check_imports(table, name, candidate.version.artifact()) {
                        Ok(()) if active.section.terms == candidate.version.section.terms => continue,
                        // The canary was checked against the former ones.
                        Ok(()) => Some("a deployment changed the handler's grants or limits".to_owned()),
                        Err(rejection) => Some(rejection.reason),
                    }
                }
                // The hash of a promoted file differs if its read-only folders have changed since the start.
                Some(active) if candidate.is_promoting || active.short_hash() == release.canary_version => {
                    None
                }
                Some(active) => Some(format!("version {} was deployed meanwhile", active.short_hash())),
            };
            self.end_canary(release, reason);
        }
        canaries.retain(|name, _| table.entries.contains_key(name));
    }

    /// Ends a canary. It was promoted if there is no reason for a rollback.
    fn end_canary(&self, release: &mut Release, reason: Option<String>) {
        let (stable, canary) = release.stats();
        let name = &release.route.handler;
        let (state, kind, text) = match &reason {
            Some(reason) => (
                CanaryState::RolledBack,
                EventKind::CanaryRolledBack,
                format!("version {} was rolled back: {reason}", canary.version),
            ),
            None => (
                CanaryState::Promoted,
                EventKind::CanaryPromoted,
                format!(
                    "version {} was promoted; it had errors in {}, the stable version in {}",
                    canary.version,
                    canary.errors_text(),
                    stable.errors_text()
                ),
            ),
        };
        self.event_log.record_handler(name, kind, text);
        release.state = state;
        release.reason = reason;
        release.candidate = None;
        self.switched.notify_one();
        self.notify_changed();
    }
}

/// Stores the counts of a node. Those of a canary that has ended stay as they were when that was decided.
fn record(canaries: &mut BTreeMap<HandlerName, Release>, node: &NodeName, reports: &[CanaryMetrics]) {
    for release in canaries
        .values_mut()
        .filter(|release| release.candidate.is_some())
    {
        let id = release.route.id;
        release.record(node, reports.iter().find(|report| report.id == id));
    }
}

/// A promotion in progress. If the canary still runs when this is dropped, it can be rolled back again.
pub(crate) struct Promotion<'h>(&'h Handlers, HandlerName);

impl Drop for Promotion<'_> {
    fn drop(&mut self) {
        let mut canaries = self.0.canaries.lock();
        if let Some(candidate) = canaries
            .get_mut(&self.1)
            .and_then(|release| release.candidate.as_mut())
        {
            candidate.is_promoting = false;
        }
    }
}
