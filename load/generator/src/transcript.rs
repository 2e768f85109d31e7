//! `Transcript`: the steps that were sent to a target, with their responses. It has all their secrets.

use std::sync::Arc;

use bytes::Bytes;
use cleave_load_model::scenario::{Step, Value};
use http::Request;
use parking_lot::Mutex;

use crate::client::{Failure, Response};

/// The steps in the order of their ends.
pub type Transcript = Arc<Mutex<Vec<SentStep>>>;

/// One attempt of a step.
#[derive(Debug)]
pub struct SentStep {
    pub step: Step,
    /// `None` if a value did not fit its place.
    pub request: Option<Request<Bytes>>,
    pub response: Option<Response>,
    pub has_ignored_cookie: bool,
    /// Start of the body of the response.
    pub body: Vec<u8>,
    /// Values of the user's variables afterwards.
    pub values: Vec<Value>,
    pub failure: Option<Failure>,
}
