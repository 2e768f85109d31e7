//! SDK for handlers. It keeps platform code out of the business code.
//!
//! `handler!` connects a type to a WIT world. Each interface that the world imports is a trait. Inside a component,
//! `World` implements it; tests and native programs use their own implementations. `Outcome` handles failed calls,
//! `panic` logs the reason of a trap, and `http` renders pages. Each capability has one file, named after its WIT. Not
//! here: the contracts of an application (see `contract!`), and the host.

#[doc(hidden)]
pub mod bindings {
    wit_bindgen::generate!({
        path: "../wit",
        world: "sdk",
        generate_all,
        generate_unused_types: true,
        additional_derives: [PartialEq],
        additional_derives_ignore: ["cas-error", "stream-error"],
    });
}

mod allocator;
mod call;
mod consumer;
#[cfg(not(target_arch = "wasm32"))]
pub mod fake;
pub mod grant;
pub mod http;
mod keyvalue;
mod log;
mod names;
#[cfg(target_arch = "wasm32")]
pub mod panic;
mod queue;
mod random;
mod settings;
mod time;
pub mod websocket;

pub use allocator::Allocator;
pub use call::{CallError, Fault, Outcome};
pub use consumer::{Consumer, Message};
pub use keyvalue::{KeyPage, KeyValue, StoreError, SwapError, UpdateError};
pub use log::{Level, Log};
pub use names::Names;
pub use queue::{MessageOptions, Queue, QueueError};
pub use random::Random;
pub use sdk_macros::{contract, handler};
pub use settings::{Settings, SettingsError};
pub use time::Clock;

#[doc(hidden)]
pub use wit_bindgen;
