//! One virtual user with its number, cookies, values and connection. A user performs one operation at a time.
//!
//! A session lasts for one block of a run. If the scenario has a setup, the next block continues with its state.

mod request_timeout;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_load_model::scenario::users::{SetUpUsers, UserState};
use http::Request;
use parking_lot::Mutex;

use crate::client::{Connection, GrpcConnection, Response};

pub use request_timeout::RequestTimeout;

/// One virtual user.
#[derive(Default)]
pub struct Session {
    /// Number of the user, unique within a run.
    pub id: u64,
    /// Open connection, if any.
    pub connection: Option<Connection>,
    pub grpc_connection: Option<GrpcConnection>,
    pub timeout: RequestTimeout,
    /// The last request, if the target has a transcript.
    pub(crate) request: Option<Request<Bytes>>,
    /// Response to the last request.
    pub(crate) response: Option<Response>,
    /// True if that response had a cookie for another target.
    pub(crate) has_ignored_cookie: bool,
    /// When a new login last did not help an operation, by its index.
    pub(crate) futile_logins: BTreeMap<usize, Instant>,
    /// Body of the last response, kept to reuse its memory.
    pub body: Vec<u8>,
    pub state: UserState,
    /// True from the first request on.
    pub has_begun: bool,
    /// Where the state is kept when the session ends.
    kept: Option<Arc<Mutex<UserState>>>,
}

impl Session {
    /// Creates a user that has not sent anything.
    pub fn new(id: u64) -> Self {
        let mut session = Self::default();
        session.id = id;
        session
    }

    /// Continues with the state of its user, if there are any.
    pub fn resume(&mut self, users: &SetUpUsers) {
        if let Some(kept) = users.get(self.id) {
            self.state = kept.lock().clone();
            self.kept = Some(kept);
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // A server may have replaced the token or the cookies of the login.
        if let Some(kept) = &self.kept {
            *kept.lock() = std::mem::take(&mut self.state);
        }
    }
}
