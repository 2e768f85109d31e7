//! `ConnectionPool`: the idle connections of one version of a handler.
//!
//! A version has fixed grants and trusted authorities, so each connection has passed the checks that a new one would.
//! A connection carries one request at a time, also with HTTP/2. So closing it ends only that request.
//!
//! The client of hyper-util does not fit: it has no limit over all hosts and no connect timeout for each request, and its
//! timer also runs without idle connections.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cleave_common::shutdown::Tasks;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::connect::{Connection, Destination};

/// The maximum number of idle connections, to all hosts together.
pub(super) const IDLE_MAX: usize = 64;
/// The time after which an idle connection is closed. Many servers close it after 5 s, and would lose a request that
/// is on its way then.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Clone, Default)]
pub(crate) struct ConnectionPool(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The connections and the ends of their timeouts, oldest first.
    idle: VecDeque<(Connection, Instant)>,
    /// True while a task closes expired connections.
    has_timer: bool,
}

impl ConnectionPool {
    /// Removes and returns the open connection to a destination that was used last.
    pub(super) async fn take(&self, destination: &Destination) -> Option<Connection> {
        loop {
            let (mut connection, _) = {
                let idle = &mut self.0.lock().idle;
                let index = idle
                    .iter()
                    .rposition(|(connection, _)| connection.destination == *destination)?;
                idle.remove(index)?
            };
            if connection.is_usable().await {
                return Some(connection);
            }
        }
    }

    /// Keeps a connection whose request has ended. At the limit, the oldest one is closed.
    pub(super) fn put(&self, connection: Connection, tasks: &Tasks) {
        let mut state = self.0.lock();
        if state.idle.len() == IDLE_MAX {
            state.idle.pop_front();
        }
        state.idle.push_back((connection, Instant::now() + IDLE_TIMEOUT));
        let had_timer = std::mem::replace(&mut state.has_timer, true);
        drop(state);
        if !had_timer {
            let closing = close_expired(Arc::downgrade(&self.0));
            tasks.spawn(
                "idle-connections",
                tasks.token().run_until_cancelled_owned(closing),
            );
        }
    }
}

/// Closes connections at their timeouts. Ends when there are none, so an idle node has no timer.
async fn close_expired(state: Weak<Mutex<State>>) {
    let next_timeout = || {
        let state = state.upgrade()?;
        let mut state = state.lock();
        let now = Instant::now();
        state.idle.retain(|(_, timeout)| *timeout > now);
        state.has_timer = !state.idle.is_empty();
        state.idle.front().map(|(_, timeout)| *timeout)
    };
    while let Some(timeout) = next_timeout() {
        tokio::time::sleep_until(timeout).await;
    }
}
