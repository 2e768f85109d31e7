//! Spin's variables, which are the handler's settings and secrets: version 2 is a plain function, version 3 is async.

use std::future::ready;

use futures_util::FutureExt as _;
use wasmtime::component::{ComponentType, Linker, Lower};

use crate::engine::EngineKind;
use crate::host::host_call_hook;
use crate::host::interface::Interface;
use crate::store_state::StoreState;

pub(super) const PLAIN: &str = "fermyon:spin/variables@2.0.0";
pub(super) const ASYNC: &str = "spin:variables/variables@3.0.0";

#[derive(ComponentType, Lower)]
#[component(variant)]
#[expect(
    dead_code,
    reason = "the interface has these cases; a setting can only be absent"
)]
enum VariableError {
    #[component(name = "invalid-name")]
    InvalidName(String),
    #[component(name = "undefined")]
    Undefined(String),
    #[component(name = "provider")]
    Provider(String),
    #[component(name = "other")]
    Other(String),
}

pub(super) fn add_to_linker(linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
    let enter = host_call_hook(engine);
    let mut variables = Interface::new(linker, PLAIN, enter)?;
    variables.resource_function("get", |guest, (name,): (String,)| Ok((get(guest, &name),)))?;
    if engine == EngineKind::Sync {
        return Ok(());
    }
    Interface::new(linker, ASYNC, enter)?.async_function("get", |accessor, (name,): (String,)| {
        ready(Ok(accessor.with(|mut access| get(access.data_mut(), &name)))).boxed()
    })
}

fn get(guest: &StoreState, name: &str) -> Result<String, VariableError> {
    guest.settings.get(name).map(str::to_owned).ok_or_else(|| {
        VariableError::Undefined(format!(
            "the variable `{name}` is not set; add it to `settings` or `secrets` under {} in cleave.toml and \
             deploy it again",
            guest.policy.section(&guest.handler)
        ))
    })
}
