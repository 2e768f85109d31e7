//! `Lessons`: the leases under which the tour and the labs change this node.
//!
//! Each lesson has a task (`task`), which alone makes its changes and ends them. So none outlives the lease, whatever
//! happens to the page.
//!
//! Nothing is saved and restored. The placement, the edges, the queues and the faults each keep the settings of lessons
//! apart from the operator's, and only in memory. The participants of labs are files, see `labs`.

mod labs;
mod messages;
mod task;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cleave_api::experiments::Experiments;
use cleave_api::{ApiError, LessonApi};
use cleave_protocol::HandlerName;
use cleave_protocol::api::handlers::Lab;
use cleave_protocol::api::lessons::{Lesson, LessonChange, LessonNumber};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

pub(super) use self::labs::LeasedLabs;
pub(crate) use self::labs::{LEASED_LABS, record_leased_labs};
use self::messages::OwnedMessages;
use self::task::{LessonTask, Request, Work};
use super::Home;

/// Most lessons at a time. A tab of a browser has up to three.
const LESSONS_MAX: usize = 64;

pub(super) struct Lessons {
    home: Arc<Home>,
    experiments: Arc<Experiments>,
    /// By their ids. It can have leases that have expired.
    leases: Mutex<BTreeMap<String, Lease>>,
    begun: AtomicU64,
}

/// The handle to the task of a lesson.
struct Lease {
    number: LessonNumber,
    messages: OwnedMessages,
    /// It is closed when the changes of the lesson have ended.
    expiry: watch::Sender<Instant>,
    /// It is closed when the lease has ended.
    requests: mpsc::Sender<Request>,
}

impl Lessons {
    pub(super) fn new(home: &Arc<Home>, experiments: &Arc<Experiments>) -> Self {
        Self {
            home: Arc::clone(home),
            experiments: Arc::clone(experiments),
            leases: Mutex::default(),
            begun: AtomicU64::new(0),
        }
    }

    fn begin(&self, expiry: Instant) -> Lease {
        let number = LessonNumber(self.begun.fetch_add(1, Ordering::Relaxed));
        let (expiry, expires) = watch::channel(expiry);
        let (requests, received) = mpsc::channel(1);
        let messages = OwnedMessages::default();
        let task = LessonTask::new(&self.home, &self.experiments, number, messages.clone());

        let tasks = self.home.listener_tasks.for_api();
        tasks.spawn(
            "lesson",
            tasks
                .token()
                .run_until_cancelled_owned(task.run(expires, received)),
        );
        Lease {
            number,
            messages,
            expiry,
            requests,
        }
    }

    /// Has the task of a lesson make a change. That goes on if the client disconnects.
    async fn submit(&self, id: &str, work: Work) -> Result<Lesson, ApiError> {
        let has_ended =
            || ApiError::not_found("the lesson has ended, and so have its changes; begin it again");
        let requests = self.leases.lock().get(id).map(|lease| lease.requests.clone());

        let (reply, replied) = oneshot::channel();
        // If the task has ended, the reply is dropped.
        let _ = requests
            .ok_or_else(has_ended)?
            .send(Request { work, reply })
            .await;
        replied.await.map_err(|_| has_ended())?
    }
}

impl LessonApi for Lessons {
    fn renew(&self, id: String, length: Duration) -> Result<Lesson, ApiError> {
        let expiry = Instant::now() + length;
        let mut leases = self.leases.lock();
        leases.retain(|_, lease| !lease.requests.is_closed());
        if leases.len() == LESSONS_MAX && !leases.contains_key(&id) {
            return Err(ApiError::too_many_requests(format!(
                "{LESSONS_MAX} tours and labs are open, which is the maximum; close some tabs"
            )));
        }

        let lease = leases.entry(id).or_insert_with(|| self.begin(expiry));
        lease.expiry.send_replace(expiry);
        Ok(self.home.lesson(lease.number, &lease.messages))
    }

    fn change(&self, id: String, change: LessonChange) -> BoxFuture<'_, Result<Lesson, ApiError>> {
        async move { self.submit(&id, Work::Change(change)).await }.boxed()
    }

    fn start_lab(&self, id: String, lab: Lab) -> BoxFuture<'_, Result<(), ApiError>> {
        async move { self.submit(&id, Work::StartLab(lab)).await.map(drop) }.boxed()
    }

    fn release(&self, handlers: Vec<HandlerName>) -> BoxFuture<'_, ()> {
        async move { self.home.release_participants(&handlers).await }.boxed()
    }

    fn end(&self, id: String) -> BoxFuture<'_, bool> {
        let lease = self.leases.lock().remove(&id);
        Box::pin(async move {
            let Some(lease) = lease else { return false };
            lease.expiry.send_replace(Instant::now());
            lease.expiry.closed().await;
            true
        })
    }
}

impl Home {
    /// Returns what a lesson holds. That excludes what the operator has replaced.
    fn lesson(&self, number: LessonNumber, messages: &OwnedMessages) -> Lesson {
        Lesson {
            has_changes: self.placement.is_leased(number)
                || self.handlers.has_leased_edge(number)
                || self.stores.queues.has_leased_pause(number)
                || self.nodes.faults().has_leased(number)
                || !self.leased_labs.of(number).is_empty()
                || !messages.is_empty(),
        }
    }
}
