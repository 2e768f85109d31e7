//! `cleave:handler/names@0.1.0`: tells a handler its own name, and lets it choose the handler of its next call by name.

pub use cleave_inspect::interfaces::NAMES;
use cleave_protocol::{CallError, ErrorCode, FunctionPath, Grants, HandlerName};
use wasmtime::StoreContextMut;
use wasmtime::component::Linker;

use super::{Capability, host_call_hook};
use crate::artifact::Artifact;
use crate::engine::EngineKind;
use crate::store_state::StoreState;

/// The function that selects the handler of the next call.
const SELECT_CALLEE: &str = "select-callee";

pub(super) struct Names;

impl Capability for Names {
    fn serves(&self, interface: &str) -> bool {
        interface.starts_with("cleave:handler/")
    }

    fn link(&self, linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
        let enter = host_call_hook(engine);
        let mut names = linker.instance("cleave:handler/names@0.1.0")?;
        names.func_wrap("own-name", |store: StoreContextMut<'_, StoreState>, (): ()| {
            Ok((store.data().handler.to_string(),))
        })?;
        names.func_wrap(
            SELECT_CALLEE,
            move |mut store: StoreContextMut<'_, StoreState>, (name,): (String,)| {
                enter(&mut store)?;
                // A name that no handler can have makes the next call fail, like any other unknown name.
                let callee = HandlerName::parse(&name)
                    .map_err(|error| CallError::new(ErrorCode::NotFound, error.to_string()));
                store.data_mut().call.callee = Some(Box::new(callee));
                Ok(())
            },
        )
    }

    /// Nodes read from the permissions that the handler selects its callees: [`selects_callees`].
    fn calls(&self, artifact: &Artifact, _: &Grants) -> Vec<FunctionPath> {
        artifact.imported(NAMES).cloned().collect()
    }
}

/// Returns true if a handler that may call these functions selects its callees by name. It can then call every provider
/// of an interface.
pub fn selects_callees(allowed: &[FunctionPath]) -> bool {
    let mut allowed = allowed.iter();
    allowed.any(|path| path.interface.unversioned() == NAMES && &*path.function == SELECT_CALLEE)
}
