//! `LocalDispatch`: calls handlers in this process and, on home, the built-in services.

use std::sync::Arc;

use cleave_core::dispatch::{Call, Dispatch, Dispatcher, ReplyFuture};
use cleave_runtime::Runtime;
use cleave_storage::blobs::BlobDispatch;
use cleave_storage::queue::QueueDispatch;
use cleave_storage::queue::QueueEdge;
use cleave_storage::settings::SettingsDispatch;
use cleave_storage::state::StateDispatch;
use protocol::{CallError, ErrorCode, FunctionPath, HandlerName, InterfaceName, builtin};

/// Services that only home provides.
pub(super) struct BuiltIns {
    pub(super) state: StateDispatch,
    pub(super) blobs: BlobDispatch,
    pub(super) settings: SettingsDispatch,
    pub(super) queue: QueueDispatch,
    pub(super) edge: Arc<QueueEdge>,
}

impl BuiltIns {
    /// Returns the service behind an interface of `cleave:state`.
    fn state_service(&self, interface: &InterfaceName) -> &dyn Dispatch {
        match interface.as_str() {
            builtin::blobs::INTERFACE => &self.blobs,
            builtin::settings::INTERFACE => &self.settings,
            _ => &self.state,
        }
    }
}

/// Dispatcher for callees in this process.
pub(super) struct LocalDispatch {
    runtime: Arc<Runtime>,
    built_ins: Option<BuiltIns>,
    state_name: HandlerName,
    queue_name: HandlerName,
}

impl LocalDispatch {
    pub(super) fn dispatcher(runtime: Arc<Runtime>, built_ins: Option<BuiltIns>) -> Dispatcher {
        let (state_name, queue_name) = (HandlerName::state(), HandlerName::queue());
        Arc::new(Self {
            runtime,
            built_ins,
            state_name,
            queue_name,
        })
    }
}

impl Dispatch for LocalDispatch {
    fn dispatch(&self, call: Call) -> ReplyFuture<'_> {
        let is = |name: &HandlerName| call.handler.as_ref() == Some(name);
        match &self.built_ins {
            Some(built_ins) if is(&self.state_name) => {
                let service = built_ins.state_service(&call.function.interface);
                service.dispatch(call)
            }
            Some(built_ins) if is(&self.queue_name) => {
                if call
                    .function
                    .interface
                    .as_str()
                    .starts_with("cleave:queue/queue@")
                {
                    built_ins.queue.dispatch(call)
                } else {
                    built_ins.edge.dispatch(call)
                }
            }
            None if is(&self.state_name) || is(&self.queue_name) => Box::pin(async move {
                let message = format!("`{}` is served only by the home node", call.function);
                Err(CallError::new(ErrorCode::NotFound, message))
            }),
            _ => self.runtime.dispatch(call),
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
