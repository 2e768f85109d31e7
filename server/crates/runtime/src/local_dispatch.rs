//! `LocalDispatch`: calls handlers in this process and, on home, the built-in services.

use std::sync::Arc;

use cleave_call::dispatch::{Call, Dispatch, Dispatcher, ReplyFuture};
use cleave_protocol::{CallError, ErrorCode, FunctionPath, HandlerName};

use crate::Runtime;

/// Dispatcher for callees in this process.
pub struct LocalDispatch {
    runtime: Arc<Runtime>,
    /// Only home has them.
    services: Option<Dispatcher>,
    service_names: [HandlerName; 2],
}

impl LocalDispatch {
    pub fn dispatcher(runtime: Arc<Runtime>, services: Option<Dispatcher>) -> Dispatcher {
        Arc::new(Self {
            runtime,
            services,
            service_names: [HandlerName::state(), HandlerName::queue()],
        })
    }
}

impl Dispatch for LocalDispatch {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        if !call
            .handler
            .as_ref()
            .is_some_and(|callee| self.service_names.contains(callee))
        {
            return self.runtime.dispatch(call);
        }
        match &self.services {
            Some(services) => services.dispatch(call),
            None => Box::pin(async move {
                let message = format!("`{}` is served only by the home node", call.function);
                Err(CallError::new(ErrorCode::NotFound, message))
            }),
        }
    }

    fn bind(
        self: Arc<Self>,
        caller: &HandlerName,
        callee: Option<&HandlerName>,
        function: &Arc<FunctionPath>,
    ) -> Option<Dispatcher> {
        if callee.is_some_and(HandlerName::is_reserved) {
            return None;
        }
        Arc::clone(&self.runtime).bind(caller, callee, function)
    }
}
