//! The task of a lease: starts and changes its sides, watches its expiry and the deployed handlers, and cleans up at its end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cleave_placement::Inventory;
use cleave_protocol::HandlerName;
use cleave_protocol::api::experiments::{Experiment, LEASE_MS};
use cleave_protocol::format::{age, plural};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{ExperimentHost, Experiments, Lease, OverlayRequest, Stage};

const LEASE_TIME: Duration = Duration::from_millis(LEASE_MS);

struct LeaseTask {
    lease: Arc<Lease>,
    host: Arc<dyn ExperimentHost>,
    overlays: mpsc::Receiver<OverlayRequest>,
    routed: watch::Receiver<Arc<Inventory>>,
    /// The handlers when they were last compared.
    known: Arc<Inventory>,
}

impl Experiments {
    pub(super) fn start_lease(&self, experiment: Experiment) -> Arc<Lease> {
        let event = self.host.record_begin(&experiment);
        let (sender, overlays) = mpsc::channel(1);
        let lease = Arc::new(Lease {
            experiment: Mutex::new(experiment),
            began: Instant::now(),
            stage: watch::Sender::new(Stage::Held),
            renewed: Notify::new(),
            overlays: sender,
        });
        let task = LeaseTask {
            lease: Arc::clone(&lease),
            host: Arc::clone(&self.host),
            overlays,
            routed: self.routed.clone(),
            known: Arc::clone(&self.routed.borrow()),
        };

        let unfinished = self.unfinished.clone();
        unfinished.send_modify(|count| *count += 1);
        let shutdown = self.tasks.token();
        let own = Arc::clone(&lease);
        self.tasks.spawn("experiment", async move {
            task.run(event, shutdown).await;
            unfinished.send_modify(|count| *count -= 1);
            own.advance(Stage::Settled);
        });
        lease
    }
}

impl LeaseTask {
    async fn run(mut self, event: u64, shutdown: CancellationToken) {
        if shutdown.run_until_cancelled(self.serve()).await.is_none() {
            self.lease.note_change("the node was stopped");
        }
        self.lease.advance(Stage::Ended);
        drop(self.overlays);
        let text = summary(&self.lease);

        if self.lease.is_comparison() {
            self.host.end_sides().await;
        }
        self.host.record_end(event, text);
    }

    /// Returns when the lease has ended or expired.
    async fn serve(&mut self) {
        let mut expiry = Instant::now() + LEASE_TIME;
        loop {
            tokio::select! {
                biased;
                () = self.lease.reach(Stage::Ended) => return,
                // A file in the handlers folder is deployed without any request.
                Ok(()) = self.routed.changed() => {
                    let now = Arc::clone(&self.routed.borrow_and_update());
                    let before = std::mem::replace(&mut self.known, now);
                    for text in deployments(&before, &self.known) {
                        self.lease.note_change(&text);
                    }
                }
                () = self.lease.renewed.notified() => expiry = Instant::now() + LEASE_TIME,
                Some(request) = self.overlays.recv() => {
                    // Fails only if the client is gone.
                    let _ = request.reply.send(self.host.set_overlay(request.overlay).await);
                }
                () = tokio::time::sleep_until(expiry) => {
                    let text = format!("the load generator was silent for {} s", LEASE_TIME.as_secs());
                    return self.lease.note_change(&text);
                }
            }
        }
    }
}

/// Describes an experiment that has just ended.
fn summary(lease: &Lease) -> String {
    let Experiment { title, changes, .. } = lease.experiment();
    let length = age(lease.began.elapsed().as_millis() as u64);
    match changes.as_slice() {
        [] => format!("{title}, for {length}"),
        [cause] if lease.is_comparison() => format!("{title}, ended after {length} because {}", cause.text),
        changes => {
            let count = plural(changes.len() as u64, "change", "changes");
            format!("{title}, for {length}, with {count} of the node")
        }
    }
}

/// Describes how the code that gets calls has changed.
fn deployments(before: &Inventory, now: &Inventory) -> Vec<String> {
    let [mut old, new] = [before, now].map(versions);
    let mut texts = Vec::new();
    for (name, version) in new {
        texts.extend(match old.remove(name) {
            None if before.stopped.contains(name) => Some(format!("`{name}` was started")),
            None => Some(format!("`{name}` was deployed")),
            Some(old) if old.stable != version.stable => {
                Some(format!("a new version of `{name}` was deployed"))
            }
            Some(old) if old.canary == version.canary => None,
            Some(_) if version.canary.is_some() => Some(format!("a canary of `{name}` was started")),
            Some(_) => Some(format!("the canary of `{name}` was ended")),
        });
    }

    let verb = |name: &HandlerName| if now.stopped.contains(name) { "stopped" } else { "removed" };
    texts.extend(old.into_keys().map(|name| format!("`{name}` was {}", verb(name))));
    texts
}

/// The hashes of the components of a handler.
struct Version<'i> {
    stable: &'i str,
    canary: Option<&'i str>,
}

fn versions(inventory: &Inventory) -> BTreeMap<&HandlerName, Version<'_>> {
    let versions = inventory.handlers.iter().map(|handler| {
        let mut canaries = inventory.policies.canaries.iter();
        let canary = canaries.find(|canary| canary.handler == handler.name);
        let version = Version {
            stable: &handler.artifact,
            canary: canary.map(|canary| canary.artifact.as_str()),
        };
        (&handler.name, version)
    });
    versions.collect()
}
