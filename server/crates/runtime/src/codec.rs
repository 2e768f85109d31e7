//! The direct codec: converts between the canonical ABI and the value encoding, without `Val`.
//!
//! [`Lowered`] writes wire bytes into a guest's memory, [`Lifted`] reads them from it. Both follow the component's own
//! types. They use hidden API of wasmtime 52 (`ComponentType`, `Lower`, `Lift`), so the version is pinned.
//! `codec/differential.rs` compares them with the `Val` path on generated types and values. Only serializable types are
//! routed, and only components with UTF-8 strings are accepted.
//!
//! Steps 1, 4, 7 and 9 of a call happen inside these two types, so they also measure the time. For unsampled calls the
//! clock is not read.

#[cfg(any(feature = "fuzzing", test))]
mod differential;
mod layout;
mod lift;
mod lower;
mod scratch;
#[cfg(test)]
mod tests;
pub(super) mod timing;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cleave_call::telemetry::OpenSpan;
use cleave_protocol::value::ValueError;
use parking_lot::Mutex;
use wasmtime::component::__internal::{CanonicalAbiInfo, InstanceType, InterfaceType};
use wasmtime::component::{ComponentNamedList, ComponentType};
use wasmtime::{Result, ValRaw, format_err};

#[cfg(feature = "fuzzing")]
pub use differential::check_input;

/// The number of slots that is sufficient for the parameters of every export.
pub(super) const EXPORT_PARAMS: usize = 16;
/// The number of slots that is sufficient for the result of every sync-lifted export.
pub(super) const EXPORT_RESULTS: usize = 1;

/// Arguments that do not match the function's type. This is the caller's error, not the guest's.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the arguments do not match the function's type: {0}")]
pub(super) struct TypeMismatch(pub ValueError);

/// The purpose of bytes that are lowered into a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The arguments of a call to the guest.
    Arguments,
    /// The result of a call that the guest made.
    Reply,
}

/// The time at which the arguments were in the callee's memory. The codec records it for the code that measures the
/// call.
#[derive(Debug, Default)]
pub(super) struct Stopwatch(Mutex<Option<Instant>>);

impl Stopwatch {
    /// Returns the time at which lowering ended.
    pub(super) fn lowered_at(&self) -> Option<Instant> {
        *self.0.lock()
    }

    fn record(&self) {
        *self.0.lock() = Some(Instant::now());
    }
}

/// The action at the end of a lowering.
#[derive(Debug)]
enum OnLowered {
    /// For arguments: records the time in the callee's stopwatch.
    Arguments(Arc<Stopwatch>),
    /// For a reply: ends the caller's span.
    Reply(OpenSpan),
}

/// Wire bytes to lower into a guest, in `N` flat slots or through its memory.
pub(super) struct Lowered<const N: usize> {
    bytes: Bytes,
    role: Role,
    /// True if `on_lowered` is set. Unsampled calls check only this flag and take no lock.
    has_on_lowered: bool,
    on_lowered: Mutex<Option<OnLowered>>,
}

impl<const N: usize> Lowered<N> {
    /// Creates the arguments of a call. The stopwatch, if any, records the end of lowering.
    pub(super) fn arguments(bytes: Bytes, stopwatch: Option<Arc<Stopwatch>>) -> Self {
        Self {
            bytes,
            role: Role::Arguments,
            has_on_lowered: stopwatch.is_some(),
            on_lowered: Mutex::new(stopwatch.map(OnLowered::Arguments)),
        }
    }

    /// Creates a reply. The caller's span, if any, ends after lowering.
    pub(super) fn reply(bytes: Bytes, span: Option<OpenSpan>) -> Self {
        Self {
            bytes,
            role: Role::Reply,
            has_on_lowered: span.is_some(),
            on_lowered: Mutex::new(span.map(OnLowered::Reply)),
        }
    }

    /// Handles the end of a lowering. A reply that does not match its type must not look like invalid arguments of this
    /// guest's own call.
    fn finish(&self, outcome: Result<()>) -> Result<()> {
        match outcome {
            Ok(()) => self.notify_lowered(),
            Err(error) if self.role == Role::Reply => {
                return Err(match error.downcast_ref::<TypeMismatch>() {
                    Some(TypeMismatch(reason)) => {
                        format_err!("a reply does not match the function's type: {reason}")
                    }
                    None => error,
                });
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn notify_lowered(&self) {
        if !self.has_on_lowered {
            return;
        }
        match self.on_lowered.lock().take() {
            Some(OnLowered::Arguments(stopwatch)) => stopwatch.record(),
            Some(OnLowered::Reply(mut span)) => span.finish_lower(),
            None => {}
        }
    }
}

/// Wire bytes lifted from a guest, out of `N` flat slots or its memory.
pub(super) struct Lifted<const N: usize> {
    pub(super) bytes: Bytes,
    /// The time at which lifting began, if the call is timed.
    pub(super) started_at: Option<Instant>,
}

macro_rules! component_type {
    ($type:ident) => {
        #[expect(
            unsafe_code,
            reason = "the codec's contract with wasmtime: N slots of `ValRaw`, types checked at link time"
        )]
        // SAFETY: `Lower` is exactly `N` `ValRaw`. wasmtime's type check is replaced by our own: `imports` and
        // `instance` create these types only for functions whose flat counts they computed from the component's types.
        unsafe impl<const N: usize> ComponentType for $type<N> {
            type Lower = [ValRaw; N];

            // With size 0 wasmtime passes an empty slice, whose address is the offset of the parameters in memory.
            const ABI: CanonicalAbiInfo = CanonicalAbiInfo {
                size32: 0,
                align32: 1,
                size64: 0,
                align64: 1,
                flat_count: None,
            };

            fn typecheck(_: &InterfaceType, _: &InstanceType<'_>) -> Result<()> {
                Ok(())
            }
        }

        #[expect(
            unsafe_code,
            reason = "parameters and results are lists of named values"
        )]
        // SAFETY: as above; the codec follows the component's own tuple type.
        unsafe impl<const N: usize> ComponentNamedList for $type<N> {}
    };
}

component_type!(Lowered);
component_type!(Lifted);
