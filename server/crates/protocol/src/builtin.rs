//! Requests and replies of the built-in interfaces, encoded like calls between guests. Pure.
//!
//! The home node serves these calls behind the router, like those of any handler. The runtime translates
//! `wasi:keyvalue` and `wasi:messaging` to them, and loads the settings of a handler in this way. Fields and cases have
//! the order of `handlers/wit/state.wit` and `queue.wit`. `settings` has no WIT, because no guest calls it.
//!
//! The bytes are the component model's value encoding (`crate::value`).

pub mod messaging;
pub mod program;
pub mod queue;
pub mod settings;
pub mod state;
pub mod websocket;

use std::sync::LazyLock;

use crate::error::{CallError, ErrorCode};
use crate::name::HandlerName;
use crate::value::{Reader, Value, ValueError, put_leb, put_str};

/// Returns the reserved handler that serves a built-in interface on home. Every service except the queue and the
/// WebSocket connections has its interface in the package `cleave:state`, so routes and permissions need no list of them.
pub fn provider(interface: &str) -> Option<&'static HandlerName> {
    static STATE: LazyLock<HandlerName> = LazyLock::new(HandlerName::state);
    static QUEUE: LazyLock<HandlerName> = LazyLock::new(HandlerName::queue);
    if interface.starts_with("cleave:state/") || interface.starts_with("cleave:websocket/connections@") {
        Some(&STATE)
    } else {
        interface.starts_with("cleave:queue/queue@").then_some(&QUEUE)
    }
}

/// The record `call-error` of WIT.
impl Value<'_> for CallError {
    fn write(&self, out: &mut Vec<u8>) {
        put_leb(out, self.code as u64);
        put_str(out, &self.message);
        self.is_retryable().write(out);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, ValueError> {
        let code = reader.unsigned()?;
        let message = reader.string()?;
        reader.bool()?;
        Ok(Self::new(ErrorCode::from_number(code), message))
    }
}

/// Defines the functions of a built-in interface: an enum with the arguments of each, and `Function`, which has the
/// same variants without arguments.
///
/// A call names its function, so only the arguments are encoded, in the order of their fields. `Value`, `Reader` and
/// `ValueError` must be in scope.
#[macro_export]
macro_rules! builtin_functions {
    (
        $(#[$attribute:meta])*
        pub enum $type:ident {
            $($(#[$doc:meta])* $name:literal => $variant:ident $({
                $($(#[$field_doc:meta])* $field:ident: $field_type:ty),* $(,)?
            })?,)*
        }
    ) => {
        /// A function of the interface.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Function {
            $($(#[$doc])* $variant,)*
        }

        $crate::enum_names!(Function { $($variant => $name,)* });

        $(#[$attribute])*
        pub enum $type {
            $($(#[$doc])* $variant $({ $($(#[$field_doc])* $field: $field_type),* })?,)*
        }

        impl $type {
            pub fn function(&self) -> Function {
                match self {
                    $(Self::$variant { .. } => Function::$variant,)*
                }
            }

            fn write(&self, out: &mut Vec<u8>) {
                match self {
                    $(Self::$variant $({ $($field),* })? => { $($($field.write(out);)*)? })*
                }
            }

            fn read(function: Function, reader: &mut Reader<'_>) -> Result<Self, ValueError> {
                Ok(match function {
                    $(Function::$variant => Self::$variant $({ $($field: reader.value()?),* })?,)*
                })
            }
        }
    };
}
