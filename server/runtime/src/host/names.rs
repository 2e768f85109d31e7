//! `cleave:handler/names@0.1.0`: tells a handler its own name, and lets it choose the handler of its next call by name.

use protocol::{CallError, ErrorCode, HandlerName};
use wasmtime::StoreContextMut;
use wasmtime::component::Linker;

use super::HostCallHook;
use crate::store_state::StoreState;

/// The interface, without its version.
pub(crate) const NAMES: &str = "cleave:handler/names";
/// The function that selects the handler of the next call.
pub(crate) const SELECT_CALLEE: &str = "select-callee";

pub(super) fn add_to_linker(linker: &mut Linker<StoreState>, enter: HostCallHook) -> wasmtime::Result<()> {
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
