//! `WithBuild`: adds the kind of build to a result whose own type has no place for it.

use cleave_protocol::api::Build;
use serde::Serialize;

/// A result, and the kind of build of the server that it is about. In JSON, they are one object.
#[derive(Debug, Serialize)]
pub struct WithBuild<T> {
    #[serde(flatten)]
    pub result: T,
    /// Absent if it is not known, or if the result is not about a Cleave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
}
