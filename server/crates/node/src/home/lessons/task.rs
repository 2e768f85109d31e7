//! The task of a lesson: makes its changes one after the other, and ends all of them when the lease ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cleave_api::ApiError;
use cleave_api::experiments::Experiments;
use cleave_protocol::api::handlers::Lab;
use cleave_protocol::api::lessons::{Lesson, LessonChange, LessonNumber};
use cleave_protocol::api::placement::PlacementStatus;
use cleave_protocol::{HandlerName, QueueName};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::messages::OwnedMessages;
use crate::home::Home;

/// Longest time for which the end of a lesson waits for the operator's placement. It is applied afterwards, too.
const PLACEMENT_WAIT_MAX: Duration = Duration::from_secs(10);

pub(super) struct Request {
    pub(super) work: Work,
    pub(super) reply: oneshot::Sender<Result<Lesson, ApiError>>,
}

pub(super) enum Work {
    Change(LessonChange),
    StartLab(Lab),
}

pub(super) struct LessonTask {
    home: Arc<Home>,
    experiments: Arc<Experiments>,
    number: LessonNumber,
    messages: OwnedMessages,
    /// The end of each pause.
    pauses: BTreeMap<QueueName, Instant>,
}

impl LessonTask {
    pub(super) fn new(
        home: &Arc<Home>,
        experiments: &Arc<Experiments>,
        number: LessonNumber,
        messages: OwnedMessages,
    ) -> Self {
        Self {
            home: Arc::clone(home),
            experiments: Arc::clone(experiments),
            number,
            messages,
            pauses: BTreeMap::new(),
        }
    }

    /// Closes `requests` when the lease has ended, and `expiry` when its changes have.
    pub(super) async fn run(
        mut self,
        mut expiry: watch::Receiver<Instant>,
        mut requests: mpsc::Receiver<Request>,
    ) {
        loop {
            let expires_at = *expiry.borrow_and_update();
            let now = Instant::now();
            if expires_at <= now {
                break;
            }

            self.end_pauses(|ends_at| ends_at <= now);
            let wake_at = self.pauses.values().copied().fold(expires_at, Instant::min);
            tokio::select! {
                biased;
                Ok(()) = expiry.changed() => {}
                () = sleep_until(wake_at) => {}
                Some(Request { work, reply }) = requests.recv() => {
                    let outcome = self.perform(work).await;
                    // Fails only if the client is gone.
                    let _ = reply.send(outcome.map(|()| self.home.lesson(self.number, &self.messages)));
                }
            }
        }

        drop(requests);
        self.end().await;
    }

    async fn perform(&mut self, work: Work) -> Result<(), ApiError> {
        match work {
            Work::Change(change) => self.change(change).await,
            Work::StartLab(lab) => self.home.lease_lab(self.number, lab).await,
        }
    }

    async fn change(&mut self, change: LessonChange) -> Result<(), ApiError> {
        let (home, number) = (&self.home, self.number);
        match change {
            LessonChange::Place(placement) => _ = home.placement.lease(number, placement)?,
            LessonChange::Kill(handler) => self.kill(&handler)?,
            LessonChange::Queue(edge) => home.handlers.lease_edge(number, &edge)?,
            LessonChange::Pause { queue, expires_in_ms } => {
                self.pause(queue, Duration::from_millis(expires_in_ms))?;
            }
            LessonChange::Inject(faults) => home.nodes.lease_faults(number, faults).await?,
            LessonChange::EndFaults(handlers) => {
                let ending = home
                    .nodes
                    .end_leased_faults(number, |fault| handlers.contains(&fault.handler));
                ending.await;
            }
            LessonChange::OwnMessage { queue, trace_id } => self.messages.add(home, queue, trace_id).await?,
        }
        Ok(())
    }

    fn kill(&self, handler: &HandlerName) -> Result<(), ApiError> {
        let node = self.home.placement.node_started_by(self.number, handler);
        if node.is_some_and(|node| self.home.nodes.kill(&node)) {
            return Ok(());
        }
        Err(ApiError::invalid(format!(
            "`{handler}` runs in no process that the tour has started, so nothing was killed; repeat the step"
        )))
    }

    fn pause(&mut self, queue: QueueName, length: Duration) -> Result<(), ApiError> {
        let queues = &self.home.stores.queues;
        if !queues.contains(&queue) {
            return Err(ApiError::not_found(format!(
                "there is no queue `{queue}`; see `cleave queue ls`"
            )));
        }

        queues.set_leased_pause(self.number, &queue, !length.is_zero());
        self.home.consumers.routes_changed();
        self.pauses.insert(queue, Instant::now() + length);
        Ok(())
    }

    fn end_pauses(&mut self, is_over: impl Fn(Instant) -> bool) {
        for (queue, _) in self.pauses.extract_if(.., |_, ends_at| is_over(*ends_at)) {
            self.home
                .stores
                .queues
                .set_leased_pause(self.number, &queue, false);
            self.home.consumers.routes_changed();
        }
    }

    async fn end(mut self) {
        if self.home.lesson(self.number, &self.messages).has_changes {
            self.experiments
                .note_change("the changes of the tour or a lab ended");
        }
        self.end_pauses(|_| true);

        let Self {
            home,
            number,
            messages,
            ..
        } = self;
        home.handlers.end_leased_edges(number);
        let requested = home.placement.end_lease(number);
        home.nodes.end_leased_faults(number, |_| true).await;
        home.remove_participants(Some(number)).await;
        messages.delete(&home).await;

        if let Some(requested) = requested {
            let mut changes = home.placement.changes();
            let is_applied = |status: &PlacementStatus| status.actual_generation >= requested.generation;
            let _ = tokio::time::timeout(PLACEMENT_WAIT_MAX, changes.wait_for(is_applied)).await;
        }
    }
}
