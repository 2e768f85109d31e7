//! Starts the application of a web handler, so that an error of its start appears before the first request.
//!
//! The node only creates an instance of a new version, and Python imports the application at its first request. So the
//! code of `cleave new` answers [`PATH`] by itself, after the start and without the application. A component without
//! that text gets no request, because its own code would handle it.

use bytes::Bytes;
use cleave_load_generator::client::{Connection, Target};
use cleave_project::Build;
use cleave_project::dev::build;
use cleave_protocol::ErrorCode;
use cleave_protocol::api::problem::Problem;
use http::Request;
use regex::bytes::Regex;

use crate::cli::load::default_target;

const PATH: &str = "/.cleave-start";

/// Returns the reason if the start has failed. A start that is slow or cannot be requested has not.
pub(super) async fn failure(server: &str, build: &Build) -> Option<String> {
    let marker = Regex::new(&regex::escape(PATH)).ok()?;
    build::component(build)
        .ok()
        .filter(|bytes| marker.is_match(bytes))?;
    let target = Target::resolve(&default_target(server).await.ok()?).await.ok()?;
    let request = Request::options(format!("/~{}{PATH}", build.handler));
    let request = request
        .header("accept", "application/json")
        .body(Bytes::new())
        .ok()?;
    let mut body = Vec::new();
    // The ingress answers at the latest after its timeout.
    Connection::send(&mut None, &target, &request, &mut body, true)
        .await
        .ok()?;
    let problem: Problem = serde_json::from_slice(&body).ok()?;
    (problem.code == ErrorCode::Trapped.as_str()).then_some(problem.detail)
}
