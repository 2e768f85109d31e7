//! The call with which a node gets the settings and secrets of a handler or a gRPC service from home.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cleave_protocol::builtin::settings::{HandlerSettings, load_function};
use cleave_protocol::{CallError, ErrorCode, HandlerName};

use super::{Call, Dispatcher};
use crate::telemetry::{Propagated, unsampled_context};

/// Pause before home is asked again. It can be unreachable while a node joins.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Asks home in the name of the owner of the settings, until the deadline.
pub async fn load_settings(
    router: &Dispatcher,
    owner: &HandlerName,
    deadline: Instant,
) -> Result<HandlerSettings, CallError> {
    let function = Arc::new(load_function());
    loop {
        let call = Call {
            caller: owner.clone(),
            handler: None,
            function: Arc::clone(&function),
            type_hash: None,
            args: Bytes::new(),
            deadline,
            // Never sampled, because the reply has secrets.
            trace: unsampled_context(),
            propagated: Propagated::default(),
            hop: 0,
            lift_ns: 0,
            part: None,
            body: None,
        };
        match router.dispatch(call).await {
            Ok(reply) => {
                let decoded = HandlerSettings::decode(&reply.value);
                return decoded.map_err(|error| CallError::new(ErrorCode::Internal, error.to_string()));
            }
            Err(error) if error.is_retryable() && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_PAUSE).await
            }
            Err(error) => return Err(error),
        }
    }
}
