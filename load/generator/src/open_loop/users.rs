//! The virtual users of one thread. Each performs an operation, records it and is idle again.
//!
//! Every user has one task for the whole run. It records its operations itself, so the schedule continues undisturbed. A
//! new task for each operation would cost more CPU time.
//!
//! A user that is added during a block sends the setup of the scenario first, which is not recorded.

use std::iter::StepBy;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use cleave_load_model::schedule::Arrival;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;

use super::USERS_MAX;
use crate::journal::Journal;
use crate::progress::Window;
use crate::recorder::{Recorder, Sample, nanos};
use crate::session::Session;
use crate::workload::{CONCURRENT_USERS, Workload};

/// An operation of the schedule.
#[derive(Debug)]
pub struct Operation {
    pub arrival: Arrival,
    pub due: Instant,
    /// False during the warm-up.
    pub is_recorded: bool,
    /// True if most users were idle when it began.
    pub is_unloaded: bool,
}

/// An idle user, which performs the operation that it is sent.
pub type IdleUser = oneshot::Sender<Operation>;

/// All users of a thread.
#[derive(Debug)]
pub struct Users {
    /// Idle users, longest idle first. So cookies and connections spread as with real visitors.
    idle: mpsc::Receiver<IdleUser>,
    /// Weak, so that the channel closes if all users have ended.
    now_idle: mpsc::WeakSender<IdleUser>,
    tasks: JoinSet<()>,
    /// Number of users at the start.
    initial: usize,
    /// Numbers of the users that may be added.
    unused_numbers: StepBy<Range<u64>>,
    /// Counts the added users that send their setup. It closes if a setup fails.
    setups: Arc<Semaphore>,
    work: Arc<Workload>,
    records: Records,
}

/// Records of all users of a thread.
#[derive(Debug, Clone)]
pub struct Records {
    pub recorder: Arc<Mutex<Recorder>>,
    pub progress: Window,
    pub journal: Option<Journal>,
    /// The time in which responses count for the throughput.
    pub counted: Range<Instant>,
}

impl Users {
    /// Starts idle users with these sessions, at least one.
    pub fn start(
        sessions: Vec<Session>,
        unused_numbers: StepBy<Range<u64>>,
        work: &Arc<Workload>,
        records: &Records,
    ) -> Self {
        let initial = sessions.len();
        let (now_idle, idle) = mpsc::channel(initial + unused_numbers.size_hint().0);
        records.recorder.lock().users = initial;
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
        Self {
            idle,
            now_idle: now_idle.downgrade(),
            tasks,
            initial,
            unused_numbers,
            setups: Arc::new(Semaphore::new(USERS_MAX)),
            work: Arc::clone(work),
            records: records.clone(),
        }
    }

    /// Returns true if less than a quarter of the first users is busy.
    pub fn are_mostly_idle(&self) -> bool {
        4 * self.tasks.len().saturating_sub(self.idle.len()) < self.initial
    }

    /// Adds users if that is allowed: one that is idle at once, or one with a setup for each `waiting` operation.
    pub fn add(&mut self, waiting: usize) {
        if self.work.scenario.setup.is_empty() {
            if let Some(user) = self.next_user()
                && let Some(next) = user.join()
            {
                self.tasks.spawn(user.run(next));
            }
            return;
        }
        while USERS_MAX - self.setups.available_permits() < waiting.max(CONCURRENT_USERS)
            && let Ok(permit) = Arc::clone(&self.setups).try_acquire_owned()
            && let Some(mut user) = self.next_user()
        {
            self.tasks.spawn(async move {
                // A target that sheds needs no more users.
                if user
                    .work
                    .set_up_session(&mut user.session, Duration::ZERO)
                    .await
                    .is_err()
                {
                    // The report names the users that were missing.
                    return permit.semaphore().close();
                }
                drop(permit);
                if let Some(next) = user.join() {
                    user.run(next).await;
                }
            });
        }
    }

    fn next_user(&mut self) -> Option<User> {
        Some(User {
            work: Arc::clone(&self.work),
            session: Session::new(self.unused_numbers.next()?),
            records: self.records.clone(),
            now_idle: self.now_idle.upgrade()?,
        })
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
    /// Counts an added user, and returns the receiver of its first operation.
    fn join(&self) -> Option<oneshot::Receiver<Operation>> {
        self.records.recorder.lock().users += 1;
        self.become_idle()
    }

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
            self.records.add(&samples, &operation);
            match self.become_idle() {
                Some(receiver) => next = receiver,
                None => return,
            }
        }
    }
}

impl Records {
    /// Adds one completed operation.
    fn add(&self, samples: &[Sample], operation: &Operation) {
        let mut recorder = self.recorder.lock();
        recorder.window.add(samples, &self.counted);
        for sample in samples {
            self.progress.record(sample);
            if operation.is_unloaded && sample.outcome.is_ok() {
                recorder
                    .unloaded_service
                    .saturating_record(nanos(sample.service_time()));
            }
        }
        if operation.is_recorded {
            recorder.record_operation(samples);
            if let Some(journal) = &self.journal {
                journal.record(operation.arrival.index as usize, samples);
            }
        }
    }
}
