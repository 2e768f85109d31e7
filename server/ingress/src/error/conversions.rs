//! The failures that the errors of other modules become.

use cleave_core::rejection::Rejection;
use cleave_placement as placement;
use cleave_placement::cluster::{self, access};
use cleave_storage::queue;
use cleave_traces as traces;
use cleave_traces::logs;
use http::StatusCode;

use super::Failure;

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        let status = StatusCode::UNPROCESSABLE_ENTITY;
        Self::new(
            status,
            "handler-rejected",
            "Handler rejected",
            rejection.to_string(),
        )
    }
}

impl From<cluster::Error> for Failure {
    fn from(error: cluster::Error) -> Self {
        use cluster::Error;
        let (status, code) = match &error {
            Error::Storage { .. } | Error::Damaged { .. } | Error::Busy => {
                (StatusCode::SERVICE_UNAVAILABLE, "cluster-unavailable")
            }
            Error::Token(_) | Error::Refused(_) => (StatusCode::UNPROCESSABLE_ENTITY, "cluster-refused"),
        };
        Self::new(status, code, "The cluster was not changed", error.to_string())
    }
}

impl From<access::Denied> for Failure {
    fn from(denied: access::Denied) -> Self {
        match denied {
            access::Denied::Wait(_) => Self::too_many_requests(denied.to_string()),
            _ => Self::login_required(denied.to_string()),
        }
    }
}

impl From<placement::Error> for Failure {
    fn from(error: placement::Error) -> Self {
        if let placement::Error::UnknownNode { .. } = error {
            return Self::not_found(error.to_string());
        }
        let status = StatusCode::UNPROCESSABLE_ENTITY;
        Self::new(
            status,
            "placement-refused",
            "Placement rejected",
            error.to_string(),
        )
    }
}

impl From<messaging::Error> for Failure {
    fn from(error: messaging::Error) -> Self {
        use messaging::{EngineKind, Error, RejectReason};
        let (status, code, title) = match &error {
            Error::Invalid { .. } => return Self::invalid(error.to_string()),
            Error::Refused {
                reason: RejectReason::NoSuchTopic,
                ..
            } => return Self::not_found(error.to_string()),
            Error::Closed => return Self::shutting_down(),
            // Errors of the local database can contain SQL.
            Error::TooWeak { .. }
            | Error::Failed {
                engine: EngineKind::Sqlite,
                ..
            } => return Self::internal(&error),
            Error::TooLarge { .. } => (
                StatusCode::PAYLOAD_TOO_LARGE,
                "too-large",
                "The message is too large",
            ),
            Error::Refused {
                reason: RejectReason::Full(_),
                ..
            } => (StatusCode::TOO_MANY_REQUESTS, "queue-full", "Queue full"),
            Error::Refused { .. } => (
                StatusCode::UNPROCESSABLE_ENTITY,
                "message-refused",
                "Message rejected",
            ),
            Error::Failed { .. } => (
                StatusCode::SERVICE_UNAVAILABLE,
                "engine-unavailable",
                "Queue engine unavailable",
            ),
        };
        Self::new(status, code, title, error.to_string())
    }
}

impl From<queue::MoveError> for Failure {
    fn from(error: queue::MoveError) -> Self {
        match error {
            queue::MoveError::Refused(detail) => Self::new(
                StatusCode::CONFLICT,
                "move-refused",
                "The queue cannot move",
                detail,
            ),
            queue::MoveError::Engine(error) => error.into(),
        }
    }
}

impl From<logs::Error> for Failure {
    fn from(error: logs::Error) -> Self {
        match error {
            logs::Error::Invalid(message) => Self::invalid(message),
            logs::Error::Db(error) => Self::internal(&error),
        }
    }
}

impl From<traces::Error> for Failure {
    fn from(error: traces::Error) -> Self {
        match error {
            traces::Error::Query { .. } | traces::Error::QuerySyntax(_) => Self::invalid(error.to_string()),
            traces::Error::Deleted(_) => Self::not_found(error.to_string()),
            traces::Error::TooLarge { .. } => Self::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "trace-too-large",
                "Trace too large",
                error.to_string(),
            ),
            error => Self::internal(&error),
        }
    }
}
