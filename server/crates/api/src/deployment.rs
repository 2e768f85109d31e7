//! `Deployment`: components that replace their handlers all together, or not at all.

use bytes::Bytes;
use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;

/// At least one file, each for another handler.
#[derive(Debug)]
pub struct Deployment {
    pub files: Vec<HandlerFile>,
    /// True if known components apply their pending migrations too.
    pub migrates: bool,
}

/// A component, and the handler that it becomes.
#[derive(Debug)]
pub struct HandlerFile {
    pub name: HandlerName,
    pub bytes: Bytes,
    pub as_parts: bool,
}

/// Why a deployment has failed.
#[derive(Debug)]
pub struct DeployError {
    /// The handler because of whose file nothing was deployed. `None` if no single file is the cause.
    pub handler: Option<HandlerName>,
    pub rejection: Rejection,
}

impl DeployError {
    /// Returns the conversion for a rejection of this handler's file.
    pub fn of(handler: &HandlerName) -> impl Fn(Rejection) -> Self + Copy {
        move |rejection| Self {
            handler: Some(handler.clone()),
            rejection,
        }
    }
}

impl From<Rejection> for DeployError {
    fn from(rejection: Rejection) -> Self {
        Self {
            handler: None,
            rejection,
        }
    }
}
