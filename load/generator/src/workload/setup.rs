//! Prepares users before a measurement: sends the setup of the scenario, and opens connections with TLS.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use load_model::scenario::users::UserState;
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
        self.set_up_session(&mut session).await?;
        Ok(std::mem::take(&mut session.state))
    }

    /// Sends the setup of one user.
    pub async fn set_up_session(&self, session: &mut Session) -> anyhow::Result<()> {
        let number = session.id;
        for step in &self.scenario.setup {
            let reason = match self.request(session, step, Draw::Setup).await {
                Ok(_) => continue,
                Err(Failure::Step(text)) => text.to_string(),
                Err(failure) => format!("{failure} in {}", step.label),
            };
            let remedy = match number {
                0 => "check that step and --target",
                _ => "check the values of that user, or lower --users",
            };
            bail!(
                "the setup of user {number} at `{}` failed: {reason}; {remedy}",
                self.target.url()
            );
        }
        Ok(())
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
