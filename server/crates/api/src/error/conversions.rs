//! The responses that the errors of other crates become.

use cleave_broker::queue;
use cleave_call::rejection::Rejection;
use cleave_placement as placement;
use cleave_protocol::InvalidInput;
use cleave_protocol::api::problem::SyntaxError;
use cleave_traces as traces;
use cleave_traces::logs;

use super::ApiError;
use crate::DeployError;
use crate::access;

impl From<InvalidInput> for ApiError {
    fn from(error: InvalidInput) -> Self {
        Self::invalid(error)
    }
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        Self::handler_rejected(rejection)
    }
}

impl From<DeployError> for ApiError {
    fn from(error: DeployError) -> Self {
        let rejected = Self::from(error.rejection);
        match error.handler {
            Some(name) => rejected.with_pointer(format!("/{name}")),
            None => rejected,
        }
    }
}

impl From<cleave_cluster_store::Error> for ApiError {
    fn from(error: cleave_cluster_store::Error) -> Self {
        use cleave_cluster_store::Error;
        match error {
            Error::Storage { .. } | Error::Damaged { .. } | Error::Busy => Self::cluster_unavailable(error),
            Error::Token(_) | Error::Refused(_) => Self::cluster_refused(error),
        }
    }
}

impl From<access::Denied> for ApiError {
    fn from(denied: access::Denied) -> Self {
        match denied {
            access::Denied::Wait(_) => Self::too_many_requests(denied),
            _ => Self::login_required(denied),
        }
    }
}

impl From<placement::Error> for ApiError {
    fn from(error: placement::Error) -> Self {
        match error {
            placement::Error::UnknownNode { .. } => Self::not_found(error),
            _ => Self::placement_refused(error),
        }
    }
}

impl From<cleave_queue_engines::Error> for ApiError {
    fn from(error: cleave_queue_engines::Error) -> Self {
        use cleave_queue_engines::{EngineKind, Error, RejectReason};
        match &error {
            Error::Invalid { .. } => Self::invalid(error),
            Error::TooLarge { .. } => Self::message_too_large(error),
            Error::Refused { reason, .. } => match reason {
                RejectReason::NoSuchTopic => Self::not_found(error),
                RejectReason::Full(_) => Self::queue_full(error),
                _ => Self::message_refused(error),
            },
            Error::Closed => Self::shutting_down(),
            // Errors of the local database can contain SQL.
            Error::TooWeak { .. }
            | Error::Failed {
                engine: EngineKind::Sqlite,
                ..
            } => Self::internal(&error),
            Error::Failed { .. } => Self::engine_unavailable(error),
        }
    }
}

impl From<queue::MoveError> for ApiError {
    fn from(error: queue::MoveError) -> Self {
        match error {
            queue::MoveError::Refused(detail) => Self::move_refused(detail),
            queue::MoveError::Engine(error) => error.into(),
        }
    }
}

impl From<logs::Error> for ApiError {
    fn from(error: logs::Error) -> Self {
        match error {
            logs::Error::Invalid(message) => Self::invalid(message),
            logs::Error::Db(error) => Self::internal(&error),
        }
    }
}

impl From<traces::Error> for ApiError {
    fn from(error: traces::Error) -> Self {
        match error {
            traces::Error::QueryAt(ref fault) => {
                let (at, message) = (fault.at, fault.message());
                Self(
                    Self::invalid(error)
                        .0
                        .with_syntax_error(SyntaxError { at, message }),
                )
            }
            traces::Error::Query { .. } | traces::Error::QuerySyntax(_) => Self::invalid(error),
            traces::Error::Deleted(_) => Self::not_found(error),
            traces::Error::TooLarge { .. } => Self::trace_too_large(error),
            error => Self::internal(&error),
        }
    }
}
