//! `wasi:config/store`: a handler's settings and secrets. Guests also have them as environment variables.

pub mod service;
mod spin;

use cleave_protocol::builtin::settings;
use cleave_protocol::{FunctionPath, Grants};
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Linker, Lower};

use super::{Capability, functions, is_one_of};
use crate::artifact::Artifact;
use crate::engine::EngineKind;
use crate::store_state::StoreState;

/// Names of the interface in WASI, Spin and wasmCloud. All have the same functions.
const INTERFACES: [&str; 3] = [
    "wasi:config/store@0.2.0-rc.1",
    "wasi:config/store@0.2.0-draft-2024-09-27",
    "wasi:config/store@0.2.0-draft",
];

#[derive(ComponentType, Lower)]
#[component(variant)]
enum ConfigError {
    #[component(name = "upstream")]
    #[expect(
        dead_code,
        reason = "the interface has the case; an absent setting is not an error"
    )]
    Upstream(String),
    #[component(name = "io")]
    #[expect(
        dead_code,
        reason = "the interface has the case; an absent setting is not an error"
    )]
    Io(String),
}

pub(super) struct Config;

impl Capability for Config {
    fn serves(&self, interface: &str) -> bool {
        interface.starts_with("wasi:config/") || is_one_of(interface, &[spin::PLAIN, spin::ASYNC])
    }

    fn link(&self, linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
        for interface in INTERFACES {
            let mut store = linker.instance(interface)?;
            store.func_wrap(
                "get",
                |store: StoreContextMut<'_, StoreState>, (key,): (String,)| {
                    let value = store.data().settings.get(&key).map(str::to_owned);
                    Ok((Ok::<_, ConfigError>(value),))
                },
            )?;
            store.func_wrap("get-all", |store: StoreContextMut<'_, StoreState>, (): ()| {
                let settings = store.data().settings.environment().to_vec();
                Ok((Ok::<_, ConfigError>(settings),))
            })?;
        }
        spin::add_to_linker(linker, engine)
    }

    /// Instances do not call the service. The nodes that start them do.
    fn calls(&self, _: &Artifact, grants: &Grants) -> Vec<FunctionPath> {
        if grants.settings { self.service() } else { Vec::new() }
    }

    fn service(&self) -> Vec<FunctionPath> {
        functions(settings::INTERFACE, [settings::LOAD])
    }
}

#[cfg(test)]
mod tests {
    use super::INTERFACES;
    use crate::host::interface::tests::assert_both_engines_define;

    #[test]
    fn both_engines_define_every_version() {
        for interface in INTERFACES {
            assert_both_engines_define(&format!(
                r#"(component (import "{interface}" (instance
                    (type $errors (variant (case "upstream" string) (case "io" string)))
                    (export "error" (type $error (eq $errors)))
                    (export "get" (func (param "key" string) (result (result (option string) (error $error)))))
                    (export "get-all" (func (result (result (list (tuple string string)) (error $error))))))))"#
            ));
        }
    }
}
