//! `WaitQueue`: a semaphore that sheds calls during an overload. Its [`WaitingLine`] decides which.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cleave_call::policy::{Shedding, Ticket, WaitingLine};
use cleave_protocol::{CallError, HandlerName, format};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::grants::{ConfigSection, HandlerPolicy};

/// A number of places, and the calls that wait for one.
#[derive(Debug)]
pub(super) struct WaitQueue {
    handler: HandlerName,
    section: ConfigSection,
    shedding: Arc<Shedding>,
    own_wait_max: Option<Duration>,
    waiting_max: usize,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    free: usize,
    /// A message passes a place on. The sender of a call that is shed is dropped.
    line: WaitingLine<oneshot::Sender<()>>,
}

/// The reason why a call gets no place.
#[derive(Debug)]
pub(super) enum NoPlace {
    TooManyWait,
    Deadline,
    Shed(CallError),
}

impl WaitQueue {
    pub(super) fn new(
        handler: &HandlerName,
        policy: &HandlerPolicy,
        shedding: &Arc<Shedding>,
        places: usize,
        waiting_max: usize,
    ) -> Self {
        Self {
            handler: handler.clone(),
            section: policy.section(handler),
            shedding: Arc::clone(shedding),
            own_wait_max: policy.limits.wait_ms_max.map(Duration::from_millis),
            waiting_max,
            state: Mutex::new(State {
                free: places,
                line: WaitingLine::new(places),
            }),
        }
    }

    /// Returns the waiting time above which a call is late, or `None` if nothing is shed.
    pub(super) fn wait_max(&self) -> Option<Duration> {
        let wait_max = self.shedding.wait_max()?;
        Some(self.own_wait_max.unwrap_or(wait_max))
    }

    pub(super) fn free(&self) -> usize {
        self.state.lock().free
    }

    /// Takes a place if one is free. The caller must [give it back](Self::give_back).
    pub(super) fn try_take(&self) -> bool {
        self.state.lock().try_take()
    }

    /// Waits for a place. The caller must [give it back](Self::give_back).
    pub(super) async fn take(&self, deadline: Instant) -> Result<(), NoPlace> {
        let (sender, place) = oneshot::channel();
        let arrived = Instant::now();
        let ticket = {
            let mut state = self.state.lock();
            if state.try_take() {
                return Ok(());
            }
            if state.line.len() >= self.waiting_max {
                return Err(NoPlace::TooManyWait);
            }
            state.line.push(arrived, deadline, sender)
        };
        let mut waiter = Waiter {
            queue: self,
            ticket,
            place,
        };
        match tokio::time::timeout_at(deadline.into(), &mut waiter.place).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(NoPlace::Shed(self.shed_error(arrived.elapsed()))),
            Err(_) => Err(NoPlace::Deadline),
        }
    }

    /// Waits for a place that is given back when the result is dropped.
    pub(super) async fn take_owned(self: &Arc<Self>, deadline: Instant) -> Result<Place, NoPlace> {
        self.take(deadline).await?;
        Ok(Place(Arc::clone(self)))
    }

    pub(super) fn give_back(&self) {
        let mut state = self.state.lock();
        while !state.line.is_empty() {
            let next = state.line.next(self.wait_max(), Instant::now());
            // Sent with the lock, so that a waiter that is not in the line finds its place.
            if next.is_some_and(|next| next.send(()).is_ok()) {
                return;
            }
        }
        state.free += 1;
    }

    fn shed_error(&self, waited: Duration) -> CallError {
        let Self { handler, section, .. } = self;
        let waited = format::duration(waited.as_nanos() as u64);
        CallError::shed(format!(
            "`{handler}` gets more calls than it can serve, so this one was shed after waiting {waited}; send less, \
             add replicas, or raise `max_wait` in {section}"
        ))
    }
}

impl State {
    fn try_take(&mut self) -> bool {
        let is_free = self.free > 0;
        self.free -= usize::from(is_free);
        is_free
    }
}

/// A place, until it is dropped.
#[derive(Debug)]
pub(super) struct Place(Arc<WaitQueue>);

impl Drop for Place {
    fn drop(&mut self) {
        self.0.give_back();
    }
}

struct Waiter<'q> {
    queue: &'q WaitQueue,
    ticket: Ticket,
    place: oneshot::Receiver<()>,
}

impl Drop for Waiter<'_> {
    /// Leaves the line, and passes on a place that came too late.
    fn drop(&mut self) {
        self.queue.state.lock().line.remove(self.ticket);
        if self.place.try_recv().is_ok() {
            self.queue.give_back();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn no_place_is_lost_when_calls_leave() {
        let queue = WaitQueue::new(
            &HandlerName::cli(),
            &HandlerPolicy::default(),
            &Arc::default(),
            1,
            3,
        );
        let deadline = Instant::now() + Duration::from_secs(600);
        assert!(queue.try_take() && !queue.try_take());
        let [mut first, mut second, mut third] = [(); 3].map(|()| Box::pin(queue.take(deadline)));
        for waiting in [&mut first, &mut second, &mut third] {
            assert!(waiting.now_or_never().is_none());
        }
        assert!(matches!(queue.take(deadline).await, Err(NoPlace::TooManyWait)));
        drop(second);
        queue.give_back();
        drop(first);
        third.await.unwrap();
        assert!(matches!(queue.take(Instant::now()).await, Err(NoPlace::Deadline)));
        assert_eq!(queue.free(), 0);
        queue.give_back();
        assert_eq!(queue.free(), 1);
    }
}
