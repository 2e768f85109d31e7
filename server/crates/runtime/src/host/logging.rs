//! `wasi:logging/logging@0.1.0-draft`: adds a guest's log lines to the span of its call.

use cleave_protocol::api::logs::Severity;
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentType, Lift, Linker};

use super::{Capability, host_call_hook};
use crate::engine::EngineKind;
use crate::span_details;
use crate::store_state::StoreState;

#[derive(ComponentType, Lift, Clone, Copy)]
#[component(enum)]
#[repr(u8)]
#[expect(dead_code, reason = "guests create these through `Lift`")]
enum Level {
    #[component(name = "trace")]
    Trace,
    #[component(name = "debug")]
    Debug,
    #[component(name = "info")]
    Info,
    #[component(name = "warn")]
    Warn,
    #[component(name = "error")]
    Error,
    #[component(name = "critical")]
    Critical,
}

impl From<Level> for Severity {
    fn from(level: Level) -> Self {
        match level {
            Level::Trace => Self::Trace,
            Level::Debug => Self::Debug,
            Level::Info => Self::Info,
            Level::Warn => Self::Warn,
            Level::Error => Self::Error,
            Level::Critical => Self::Critical,
        }
    }
}

pub(super) struct Logging;

impl Capability for Logging {
    fn serves(&self, interface: &str) -> bool {
        interface.starts_with("wasi:logging/")
    }

    fn link(&self, linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
        let enter = host_call_hook(engine);
        // The package had no version at first, with the same function.
        for name in ["wasi:logging/logging@0.1.0-draft", "wasi:logging/logging"] {
            linker.instance(name)?.func_wrap(
                "log",
                move |mut store: StoreContextMut<'_, StoreState>,
                      (level, context, message): (Level, String, String)| {
                    let line = if context.is_empty() { message } else { format!("{context}: {message}") };
                    enter(&mut store)?;
                    store.data_mut().log(Severity::from(level).as_str(), &line);
                    span_details::sample_host_call(&mut store);
                    Ok(())
                },
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::host::interface::tests::assert_both_engines_define;

    #[test]
    fn version_is_optional() {
        for version in ["", "@0.1.0-draft"] {
            assert_both_engines_define(&format!(
                r#"(component (import "wasi:logging/logging{version}" (instance
                    (type $levels (enum "trace" "debug" "info" "warn" "error" "critical"))
                    (export "level" (type $level (eq $levels)))
                    (export "log" (func (param "level" $level) (param "context" string) (param "message" string))))))"#
            ));
        }
    }
}
