//! `Arguments`: what a call passes to its guest: encoded values, or a message as a resource.
//!
//! Both engines use it, so that a message is delivered like any other call.

use std::sync::Arc;

use bytes::Bytes;
use wasmtime::StoreContextMut;
use wasmtime::component::{ComponentNamedList, Func, Lower, Resource, TypedFunc};

use super::codec::{EXPORT_PARAMS, Lifted, Lowered, Stopwatch};
use super::host::{self, Message};
use super::store_state::StoreState;

/// A function whose result has `R` slots, and its parameters.
pub(super) type PreparedCall<P, const R: usize> = (TypedFunc<P, Lifted<R>>, P);

/// The arguments of a call.
pub(super) trait Arguments: Send + 'static {
    /// The parameters that wasmtime lowers.
    type Params: ComponentNamedList + Lower + 'static;

    /// Prepares the call of an exported function. The stopwatch, if any, records the end of lowering.
    fn prepare<const R: usize>(
        self,
        store: StoreContextMut<'_, StoreState>,
        export: &Func,
        stopwatch: Option<Arc<Stopwatch>>,
    ) -> wasmtime::Result<PreparedCall<Self::Params, R>>;
}

/// Encoded values of the parameters.
impl Arguments for Bytes {
    type Params = Lowered<EXPORT_PARAMS>;

    fn prepare<const R: usize>(
        self,
        _: StoreContextMut<'_, StoreState>,
        export: &Func,
        stopwatch: Option<Arc<Stopwatch>>,
    ) -> wasmtime::Result<PreparedCall<Self::Params, R>> {
        #[expect(
            unsafe_code,
            reason = "the codec checks values against the function's own type"
        )]
        // SAFETY: `Lowered` and `Lifted` follow the component's own types. `EXPORT_PARAMS` slots are enough for every
        // export, and the caller chose `R` for its result.
        let export = unsafe { TypedFunc::new_unchecked(*export) };
        Ok((export, Lowered::arguments(self, stopwatch)))
    }
}

/// The parameter of `wasi:messaging/incoming-handler.handle`. The guest reads the content with host calls, so there is
/// no lowering to measure.
impl Arguments for Message {
    type Params = (Resource<Self>,);

    fn prepare<const R: usize>(
        self,
        mut store: StoreContextMut<'_, StoreState>,
        export: &Func,
        _: Option<Arc<Stopwatch>>,
    ) -> wasmtime::Result<PreparedCall<Self::Params, R>> {
        // This checks the parameter. `Lifted` accepts every result.
        let export = export.typed(&store)?;
        Ok((export, (host::add_message(store.data_mut(), self)?,)))
    }
}
