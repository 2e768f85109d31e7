//! `Lease`: tells a node that an experiment runs, and learns what else happens to the node meanwhile.
//!
//! An experiment changes only the sides of its lease. The node ends them when the lease ends or expires, so nothing here
//! restores anything.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use cleave_client::{Client, Error};
use cleave_load_generator::progress::{Event, Sink};
use cleave_load_generator::stop::{self, Stop, StopHandle};
use cleave_load_model::scenario::{Scenario, Step};
use cleave_protocol::api::endpoints;
use cleave_protocol::api::experiments::{
    Experiment, ExperimentKind, ExperimentProgress, LEASE_MS, NewExperiment, OutsideChange, Overlay, Side,
};
use cleave_protocol::api::load_tests::LoadWarningKind;
use cleave_protocol::api::placement::{Mode, Placement};
use http::HeaderValue;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::node::api::Api;

/// The reasons for a lost lease. Stored runs have only these words, so they must stay.
const ENDED_BY_CLIENT: &str = "another client ended the experiment";
const UNREACHABLE: &str = "the node could no longer be reached";
const RESTARTED: &str = "the node was restarted";
const NOT_RENEWED: &str = "the node did not renew the lease";

/// Time between two renewals. Each also updates the progress that the node shows.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Time limit for the start of a side.
const START_MAX: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(20);
/// Name of the side that prepares a scenario.
const PREPARATION: &str = "preparation of the scenario";

/// A running experiment.
pub struct Lease {
    /// Requested by the user, or by the end of the lease of a comparison.
    pub stop: Stop,
    /// Passes progress on to the user and to the node.
    pub sink: Sink,
    shared: Arc<Shared>,
}

struct Shared {
    api: Api,
    kind: ExperimentKind,
    began: Instant,
    /// As the node has last described it. A load test without a lease has one that has ended.
    experiment: Mutex<Experiment>,
    progress: Mutex<String>,
    stop: StopHandle,
}

impl Lease {
    /// Runs an experiment with a lease of the node that serves `target`. Fails if another experiment excludes it. A load
    /// test also runs without a lease: against another server, or for a user who may only view.
    pub async fn hold<T>(
        server: &Client,
        target: &str,
        new: &NewExperiment,
        stop: &Stop,
        sink: &Sink,
        run: impl AsyncFnOnce(&Self) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let api = Api::new(server);
        let experiment = begin(&api, target, new).await?;
        let lease = Self::new(api, new.kind, experiment, sink);

        // A task of its own, so that a long calculation of the experiment does not delay a renewal.
        let mut tasks = JoinSet::new();
        tasks.spawn(Arc::clone(&lease.shared).keep_renewing());
        let mut stop = stop.clone();
        let outcome = tokio::select! {
            biased;
            never = lease.follow(&mut stop) => match never {},
            outcome = Box::pin(run(&lease)) => outcome,
        };

        let is_disturbed = outcome.is_err() && !lease.is_undisturbed().await;
        let cause = lease
            .shared
            .experiment
            .lock()
            .changes
            .pop()
            .filter(|_| is_disturbed);
        drop(tasks);
        lease.end().await;
        match cause {
            Some(cause) => bail!(
                "the experiment has no result, because {}; start it again",
                cause.text
            ),
            None => outcome,
        }
    }

    fn new(api: Api, kind: ExperimentKind, experiment: Experiment, sink: &Sink) -> Self {
        let (handle, stop) = stop::channel();
        let shared = Arc::new(Shared {
            api,
            kind,
            began: Instant::now(),
            experiment: Mutex::new(experiment),
            progress: Mutex::default(),
            stop: handle,
        });

        let of_user = Arc::clone(sink);
        let own = Arc::clone(&shared);
        let sink: Sink = Arc::new(move |event| {
            match event {
                Event::Phase(text) => text.trim().clone_into(&mut own.progress.lock()),
                Event::Second(second) => {
                    *own.progress.lock() = match kind {
                        ExperimentKind::Comparison => second.label.clone(),
                        ExperimentKind::LoadTest => format!("{} s so far", second.elapsed.as_secs()),
                    };
                }
                Event::Notice(_) | Event::Estimate(_) | Event::Remaining(_) => {}
            }
            of_user(event);
        });
        Self { stop, sink, shared }
    }

    /// Passes on the user's request to stop.
    async fn follow(&self, stop: &mut Stop) -> std::convert::Infallible {
        stop.stopped().await;
        self.shared.stop.stop();
        std::future::pending().await
    }

    /// Asks the node whether everything that a comparison has measured so far is valid. That of a load test always is.
    pub async fn is_undisturbed(&self) -> bool {
        self.shared.renew().await;
        self.shared.kind == ExperimentKind::LoadTest || !self.shared.experiment.lock().has_ended
    }

    /// Asks the node what has happened to it since the start.
    pub async fn changes(&self) -> Vec<OutsideChange> {
        self.shared.renew().await;
        self.shared.experiment.lock().changes.clone()
    }

    /// Returns the name by which the node knows the experiment.
    pub(super) fn id(&self) -> String {
        self.shared.id()
    }

    /// Starts or changes a side, without waiting for its processes. Returns `None` if the lease has ended.
    pub async fn set_overlay(&self, overlay: &Overlay) -> anyhow::Result<Option<Side>> {
        let endpoint = endpoints::SET_OVERLAY.at(self.id());
        match self.shared.api.client.send(&endpoint, overlay).await {
            Ok(side) => Ok(Some(side)),
            Err(error) if self.is_undisturbed().await => Err(error.into()),
            Err(_) => Ok(None),
        }
    }

    /// Returns the token of the side that gets the setup of the users, and the requests that find methods and values. It
    /// starts at the first use, and stays for the messages of these requests. A plain load test has no sides.
    pub(crate) async fn preparation_side(&self, scenario: &Scenario) -> anyhow::Result<Option<HeaderValue>> {
        let is_unbound = |step: &Step| step.grpc.as_ref().is_some_and(|call| call.method.get().is_none());
        let has_requests = !scenario.setup.is_empty()
            || !scenario.discoveries.is_empty()
            || scenario.steps().any(is_unbound);
        if self.shared.kind == ExperimentKind::LoadTest || !has_requests {
            return Ok(None);
        }

        let overlay = Overlay {
            side: PREPARATION.to_owned(),
            placement: Some(Placement {
                mode: Mode::Together,
                ..Placement::default()
            }),
            prepares: true,
            ..Overlay::default()
        };
        let accepted = self.set_overlay(&overlay).await;
        let ready = match accepted.context("start a side that prepares the scenario")? {
            Some(_) => self.wait_for_side(PREPARATION).await?,
            None => None,
        };
        header_value(ready.context("stopped before the first measurement")?.token).map(Some)
    }

    /// Returns the token of the measured side that has started first. A plain load test has no sides.
    pub(crate) async fn base_side(&self) -> anyhow::Result<Option<HeaderValue>> {
        if self.shared.kind == ExperimentKind::LoadTest {
            return Ok(None);
        }

        let sides = self.shared.api.fetch(&endpoints::SIDES.at(self.id())).await?;
        let base = sides
            .items
            .into_iter()
            .find(|side| side.name != PREPARATION)
            .context("find the base side")?;
        header_value(base.token).map(Some)
    }

    /// Waits until every handler of a side serves. Returns `None` if the stop came first.
    pub(super) async fn wait_for_side(&self, name: &str) -> anyhow::Result<Option<Side>> {
        let deadline = Instant::now() + START_MAX;
        while !self.stop.is_stopped() {
            let listed = self.shared.api.fetch(&endpoints::SIDES.at(self.id())).await;
            let found = listed.and_then(|sides| {
                let side = sides.items.into_iter().find(|side| side.name == name);
                side.with_context(|| format!("find the side `{name}` on the node"))
            });
            let side = match found {
                Ok(side) => side,
                Err(error) if self.is_undisturbed().await => return Err(error),
                Err(_) => break,
            };

            if side.placement.settled {
                return Ok(Some(side));
            }
            if let Some(reason) = side.placement.error {
                bail!("`{name}` cannot start: {reason}");
            }
            if Instant::now() >= deadline {
                bail!(
                    "`{name}` has not started after {}; see `cleave handler ls` and `cleave logs`",
                    humantime::format_duration(START_MAX)
                );
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(None)
    }

    async fn end(&self) {
        let id = self.shared.id();
        if !id.is_empty() {
            // If this fails, the lease expires.
            let _ = self.shared.api.fetch(&endpoints::END_EXPERIMENT.at(id)).await;
        }
    }
}

/// Tells a lost lease from a change that the node has reported.
pub(crate) fn cause_of(change: &OutsideChange) -> LoadWarningKind {
    match change.text.as_str() {
        ENDED_BY_CLIENT => LoadWarningKind::EndedByClient,
        RESTARTED => LoadWarningKind::NodeRestarted,
        text if text == UNREACHABLE || text.starts_with(NOT_RENEWED) => LoadWarningKind::NodeUnreachable,
        _ => LoadWarningKind::Changed,
    }
}

/// Returns the token of a side as the value of its header.
pub(super) fn header_value(token: String) -> anyhow::Result<HeaderValue> {
    let mut value = HeaderValue::try_from(token).context("read the token of a side")?;
    value.set_sensitive(true);
    Ok(value)
}

async fn begin(api: &Api, target: &str, new: &NewExperiment) -> anyhow::Result<Experiment> {
    let refusal = match api.check_target(target).await {
        Err(error) => Err(error),
        Ok(()) => match api.client.send(&endpoints::BEGIN_EXPERIMENT, new).await {
            Ok(experiment) => return Ok(experiment),
            Err(Error::Refused(problem)) if problem.status == 409 => bail!(problem.detail),
            Err(error) => Err(error).context("begin the experiment"),
        },
    };

    match new.kind {
        ExperimentKind::Comparison => refusal,
        ExperimentKind::LoadTest => Ok(Experiment {
            has_ended: true,
            ..Experiment::default()
        }),
    }
}

impl Shared {
    fn id(&self) -> String {
        self.experiment.lock().id.clone()
    }

    async fn keep_renewing(self: Arc<Self>) {
        loop {
            tokio::time::sleep(RENEWAL_INTERVAL).await;
            self.renew().await;
        }
    }

    /// Renews the lease unless it has ended, and stops a comparison that has lost it.
    async fn renew(&self) {
        if self.experiment.lock().has_ended {
            return;
        }
        let renewed = self.ask_node().await;

        let mut known = self.experiment.lock();
        match renewed {
            // Two renewals can overtake each other.
            _ if known.has_ended => {}
            Ok(experiment) if experiment.changes.len() < known.changes.len() => {}
            Ok(experiment) => *known = experiment,
            Err(text) => {
                let after_ms = self.began.elapsed().as_millis() as u64;
                known.changes.push(OutsideChange { after_ms, text });
                known.has_ended = true;
            }
        }
        if known.has_ended && self.kind == ExperimentKind::Comparison {
            self.stop.stop();
        }
    }

    /// Returns the experiment, or why its lease is lost.
    async fn ask_node(&self) -> Result<Experiment, String> {
        let deadline = Instant::now() + Duration::from_millis(LEASE_MS);
        let endpoint = endpoints::RENEW_EXPERIMENT.at(self.id());
        let progress = self.progress.lock().clone();
        let body = ExperimentProgress { progress };
        loop {
            match self.api.client.send(&endpoint, &body).await {
                Ok(experiment) if experiment.has_ended && experiment.changes.is_empty() => {
                    return Err(ENDED_BY_CLIENT.to_owned());
                }
                Ok(experiment) => return Ok(experiment),
                Err(Error::NotRunning { .. }) => return Err(UNREACHABLE.to_owned()),
                Err(Error::Refused(problem)) if problem.status == 404 => {
                    return Err(RESTARTED.to_owned());
                }
                Err(error) if Instant::now() >= deadline => {
                    return Err(format!("{NOT_RENEWED} ({error})"));
                }
                Err(_) => tokio::time::sleep(RENEWAL_INTERVAL).await,
            }
        }
    }
}
