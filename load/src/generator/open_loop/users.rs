//! The virtual users of one thread. Each performs an operation, records it and is idle again.
//!
//! Every user has one task for the whole run. It records its operations itself, so the schedule continues undisturbed. A
//! new task for each operation would cost more CPU time.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use crate::generator::progress::Window;
use crate::generator::recorder::{Recorder, Sample};
use crate::generator::session::Session;
use crate::generator::workload::Workload;
use crate::model::schedule::Arrival;

/// An operation of the schedule.
#[derive(Debug)]
pub struct Operation {
    pub arrival: Arrival,
    pub due: Instant,
    /// False during the warm-up.
    pub is_recorded: bool,
}

/// An idle user, which performs the operation that it is sent.
pub type IdleUser = oneshot::Sender<Operation>;

/// All users of a thread.
#[derive(Debug)]
pub struct Users {
    /// Idle users, longest idle first. So cookies and connections spread as with real visitors.
    idle: mpsc::Receiver<IdleUser>,
    tasks: JoinSet<()>,
}

/// Records of all users of a thread.
#[derive(Debug, Clone)]
pub struct Records {
    pub recorder: Arc<Mutex<Recorder>>,
    pub progress: Window,
    /// The recorded time.
    pub window: Range<Instant>,
}

impl Users {
    /// Starts idle users with these sessions, at least one.
    pub fn start(sessions: Vec<Session>, work: &Arc<Workload>, records: &Records) -> Self {
        let (now_idle, idle) = mpsc::channel(sessions.len());
        let mut tasks = JoinSet::new();
        for session in sessions {
            let user = User {
                work: Arc::clone(work),
                session,
                records: records.clone(),
                now_idle: now_idle.clone(),
            };
            if let Some(next) = user.become_idle() {
                tasks.spawn(user.run(next));
            }
        }
        Self { idle, tasks }
    }

    /// Returns the user that has been idle longest, if any.
    pub fn take_idle(&mut self) -> Option<IdleUser> {
        self.idle.try_recv().ok()
    }

    /// Waits for an idle user.
    pub async fn next_idle(&mut self) -> anyhow::Result<IdleUser> {
        self.idle
            .recv()
            .await
            .context("find a user that has not panicked")
    }

    /// Waits until all users have completed their operations. Each request has its own timeout.
    pub async fn finish(&mut self) -> anyhow::Result<()> {
        self.idle.close();
        while self.idle.try_recv().is_ok() {}
        while let Some(ended) = self.tasks.join_next().await {
            ended.context("perform an operation")?;
        }
        Ok(())
    }
}

/// One user.
struct User {
    work: Arc<Workload>,
    session: Session,
    records: Records,
    now_idle: mpsc::Sender<IdleUser>,
}

impl User {
    /// Returns the receiver of the next operation, or `None` if there is none.
    fn become_idle(&self) -> Option<oneshot::Receiver<Operation>> {
        let (user, next) = oneshot::channel();
        // The channel has room for every user.
        self.now_idle.try_send(user).is_ok().then_some(next)
    }

    async fn run(mut self, mut next: oneshot::Receiver<Operation>) {
        let mut samples = Vec::new();
        while let Ok(operation) = next.await {
            samples.clear();
            let performing =
                self.work
                    .perform(&mut self.session, &operation.arrival, operation.due, &mut samples);
            performing.await;
            self.records.add(&samples, operation.is_recorded);
            match self.become_idle() {
                Some(receiver) => next = receiver,
                None => return,
            }
        }
    }
}

impl Records {
    /// Adds one completed operation.
    fn add(&self, samples: &[Sample], is_recorded: bool) {
        let mut recorder = self.recorder.lock();
        recorder.window.add(samples, &self.window);
        for sample in samples {
            self.progress.record(sample);
        }
        if is_recorded {
            recorder.record_operation(samples);
        }
    }
}
