//! Prepares users before a measurement: sends the setup of the scenario, and opens connections with TLS.
//!
//! During a measurement, a user whose login has expired sends the setup again.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use cleave_common::backoff::Backoff;
use cleave_load_model::scenario::Step;
use cleave_load_model::scenario::users::UserState;
use cleave_load_model::schedule::Arrival;
use http::header::RETRY_AFTER;
use tokio::task::JoinSet;

use super::Workload;
use crate::client::{Connection, Failure, GrpcConnection};
use crate::progress::{Event, Sink};
use crate::session::Session;
use crate::stop::Stop;
use crate::variables::Draw;
use crate::worker_thread::users_per_thread;

/// Users that are prepared at the same time. A login is often slow on purpose, so more would only wait and time out.
pub const CONCURRENT_USERS: usize = 8;
/// Time between two messages about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Time in which a user repeats the shed steps of its setup before a measurement.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pauses after shed steps, in addition to their `Retry-After`.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));
/// Time without logins for an operation after one that did not help it.
const LOGIN_PAUSE: Duration = Duration::from_secs(10);

impl Workload {
    /// Sends the setup of the first user alone. So a wrong password is tried only once.
    pub async fn set_up_first_user(&self) -> anyhow::Result<()> {
        if !self.scenario.setup.is_empty() && self.scenario.users.count() == 0 {
            self.scenario.users.push(self.set_up_user(0).await?);
        }
        Ok(())
    }

    /// Sends the setup of the users with numbers below `count` that have not sent it yet. `stop` ends this early.
    pub async fn set_up(&self, count: usize, stop: &Stop, sink: &Sink) -> anyhow::Result<()> {
        self.set_up_first_user().await?;
        let users = &self.scenario.users;
        if self.scenario.setup.is_empty() {
            return Ok(());
        }
        let mut numbers = users.count()..count;
        let mut running = JoinSet::new();
        let mut done = BTreeMap::new();
        let mut stop = stop.clone();
        let mut next_message = Instant::now();
        while users.count() < count {
            if Instant::now() >= next_message {
                sink(&Event::Phase(format!(
                    "setup: {} of {count} users",
                    users.count()
                )));
                next_message = Instant::now() + PROGRESS_INTERVAL;
            }
            for number in numbers.by_ref().take(CONCURRENT_USERS - running.len()) {
                let work = self.clone();
                running.spawn(async move { (number, work.set_up_user(number).await) });
            }
            let (number, state) = tokio::select! {
                Some(ended) = running.join_next() => ended.context("send the setup")?,
                () = stop.stopped() => break,
            };
            done.insert(number, state?);
            while let Some(state) = done.remove(&users.count()) {
                users.push(state);
            }
        }
        Ok(())
    }

    /// Sends the setup of all users of a run with several threads.
    pub async fn set_up_threads(
        &self,
        users: usize,
        threads: usize,
        stop: &Stop,
        sink: &Sink,
    ) -> anyhow::Result<()> {
        self.set_up(users_per_thread(users, threads) * threads, stop, sink)
            .await
    }

    async fn set_up_user(&self, number: usize) -> anyhow::Result<UserState> {
        let mut session = Session::new(number as u64);
        self.set_up_session(&mut session, PATIENCE).await?;
        Ok(std::mem::take(&mut session.state))
    }

    /// Sends the setup of one user. A step that is shed is repeated, unless its pause would end after `patience`.
    pub async fn set_up_session(&self, session: &mut Session, patience: Duration) -> anyhow::Result<()> {
        let number = session.id;
        let began = Instant::now();
        for step in &self.scenario.setup {
            let mut backoff = BACKOFF;
            while let Err(failure) = self.request(session, step, Draw::Setup).await {
                let pause = retry_after(session).unwrap_or_default() + backoff.next_pause();
                if failure.is_shed() && began.elapsed() + pause < patience {
                    tokio::time::sleep(pause).await;
                    continue;
                }
                let remedy = match number {
                    _ if failure.is_shed() => {
                        &format!("a setup waits at most {patience:?} for a busy target, so try again later")
                    }
                    0 => "check that step and --target",
                    _ => "check the values of that user, or lower --users",
                };
                let reason = match failure {
                    Failure::Step(text) => text.to_string(),
                    failure => format!("{failure} in {}", step.label),
                };
                bail!(
                    "the setup of user {number} at `{}` failed: {reason}; {remedy}. `cleave load --once` shows the \
                     requests and responses of user 0",
                    self.target.url()
                );
            }
        }
        Ok(())
    }

    /// Returns true if a request was refused for its credentials, and a new login may help. A transcript has each step
    /// once.
    pub(super) fn needs_login(
        &self,
        session: &Session,
        arrival: &Arrival,
        outcome: &Result<(), Failure>,
    ) -> bool {
        is_unauthenticated(outcome)
            && !self.scenario.setup.is_empty()
            && self.target.transcript.is_none()
            && (session.futile_logins.get(&arrival.operation)).is_none_or(|at| at.elapsed() > LOGIN_PAUSE)
    }

    /// Sends the setup again, without cookies as at first, and then the refused step. If the setup fails, the user stays
    /// as it was.
    pub(super) async fn log_in_and_repeat(
        &self,
        session: &mut Session,
        arrival: &Arrival,
        step: &Step,
    ) -> Result<(), Failure> {
        let before = session.state.clone();
        session.state.cookies = Default::default();
        let outcome = if self.set_up_session(session, self.scenario.timeout).await.is_ok() {
            self.request(session, step, Draw::Repeat).await
        } else {
            session.state = before;
            Err(Failure::Status(if step.grpc.is_some() { 16 } else { 401 }))
        };
        if is_unauthenticated(&outcome) {
            session.futile_logins.insert(arrival.operation, Instant::now());
        }
        outcome
    }

    /// Returns the sessions of users. With HTTPS they are connected, because a short warm-up does not reach every user,
    /// and its handshake would be measured. Requests count the failures.
    pub async fn connect(&self, numbers: impl Iterator<Item = u64>, stop: &Stop) -> Vec<Session> {
        let mut sessions: Vec<Session> = numbers.map(Session::new).collect();
        for group in sessions.chunks_mut(CONCURRENT_USERS) {
            if !self.target.is_https() || stop.is_stopped() {
                break;
            }
            let mut opening = JoinSet::new();
            for _ in 0..group.len() {
                let work = self.clone();
                let limit = self.scenario.timeout;
                opening.spawn(async move { tokio::time::timeout(limit, work.open()).await.ok()?.ok() });
            }
            let opened = opening.join_all().await;
            let has_failed = opened.iter().any(Option::is_none);
            for (session, connections) in group.iter_mut().zip(opened) {
                (session.connection, session.grpc_connection) = connections.unwrap_or_default();
            }
            if has_failed {
                break;
            }
        }
        sessions
    }

    /// Opens a connection for each protocol that the operations use.
    async fn open(&self) -> Result<(Option<Connection>, Option<GrpcConnection>), Failure> {
        let mut connections = (None, None);
        if self.scenario.steps().any(|step| step.grpc.is_none()) {
            connections.0 = Some(Connection::open(&self.target).await?);
        }
        if self.scenario.steps().any(|step| step.grpc.is_some()) {
            let grpc = connections.1.insert(GrpcConnection::new(&self.target)?);
            grpc.0.open().await.or(Err(Failure::Connect))?;
        }
        Ok(connections)
    }
}

/// Returns true for status 401, and for `UNAUTHENTICATED` of gRPC.
fn is_unauthenticated(outcome: &Result<(), Failure>) -> bool {
    matches!(outcome, Err(Failure::Status(401 | 16)))
}

/// Returns the seconds in `Retry-After` of the last response.
fn retry_after(session: &Session) -> Option<Duration> {
    let header = session.response.as_ref()?.headers.get(RETRY_AFTER)?;
    Some(Duration::from_secs(
        header.to_str().ok()?.parse::<u32>().ok()?.into(),
    ))
}
