//! A call inside a node: how it is dispatched, the types of its values, its spans, its policies and injected faults.
//!
//! Invariants:
//! - [`dispatch`]: dropping the future cancels a call. A streamed body is read only once, so its call is sent again only
//!   if nobody has read it.
//! - [`telemetry`]: an open span is recorded when it is dropped, so no code path can forget it. On home, no span and no
//!   log line leaves the recorder with a secret of a handler.
//! - [`faults`]: every injected fault ends by itself, also if a message of home is lost. Without a fault, a call reads
//!   one flag. With a seed, the decisions do not depend on the placement.
//! - [`policy`]: no call runs twice unless it is idempotent, and every breaker closes when its callee works again.
//!
//! Not here: tools that know nothing about calls (`cleave-common`), and their bytes on the wire (`cleave-protocol`).

pub mod dispatch;
pub mod faults;
pub mod json;
pub mod policy;
pub mod rejection;
pub mod telemetry;
pub mod wit_interface;
pub mod wit_type;
