//! `Interface`: defines the functions and resources of an interface that the host implements.
//!
//! They are defined manually, because generated bindings only get the store's data, which does not identify the call of
//! a shared instance.

use futures_util::future::BoxFuture;
use wasmtime::component::{
    Accessor, ComponentNamedList, Lift, Linker, LinkerInstance, Lower, Resource, ResourceType,
};
use wasmtime::{AsContextMut as _, StoreContextMut};

use super::HostCallHook;
use crate::span_details;
use crate::store_state::StoreState;

/// An interface that is being defined.
pub(super) struct Interface<'l> {
    instance: LinkerInstance<'l, StoreState>,
    /// Selects the call that uses a function.
    enter: HostCallHook,
}

/// The implementation of a function with the arguments `P` and the result `R`.
type HostFunction<P, R> = for<'s> fn(&'s mut StoreState, P) -> BoxFuture<'s, wasmtime::Result<R>>;
/// The same for an `async func`, during which the other calls of the instance continue.
type AsyncFunction<P, R> = for<'s> fn(&'s Accessor<StoreState>, P) -> BoxFuture<'s, wasmtime::Result<R>>;

impl<'l> Interface<'l> {
    pub(super) fn new(
        linker: &'l mut Linker<StoreState>,
        name: &str,
        enter: HostCallHook,
    ) -> wasmtime::Result<Self> {
        let instance = linker.instance(name)?;
        Ok(Self { instance, enter })
    }

    /// Defines a resource whose values are in the store's table.
    pub(super) fn resource<T: Send + 'static>(&mut self, name: &str) -> wasmtime::Result<()> {
        self.resource_with_drop::<T>(name, |_, _| {})
    }

    /// Defines a resource. `on_drop` gets each value that the guest drops.
    pub(super) fn resource_with_drop<T: Send + 'static>(
        &mut self,
        name: &str,
        on_drop: fn(&mut StoreState, T),
    ) -> wasmtime::Result<()> {
        let resource = ResourceType::host::<T>();
        self.instance.resource(name, resource, move |mut store, handle| {
            let guest = store.data_mut();
            let value = guest.table.delete(Resource::<T>::new_own(handle))?;
            on_drop(guest, value);
            Ok(())
        })
    }

    /// Defines a function that may wait.
    pub(super) fn function<P, R>(&mut self, name: &str, function: HostFunction<P, R>) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + Send + 'static,
        R: Lower + 'static,
    {
        let enter = self.enter;
        self.instance.func_wrap_async(
            name,
            move |mut store: StoreContextMut<'_, StoreState>, args: P| {
                Box::new(async move {
                    enter(&mut store)?;
                    let result = function(store.data_mut(), args).await?;
                    span_details::sample_host_call(&mut store);
                    Ok((result,))
                })
            },
        )
    }

    /// Defines an `async func`, for the concurrent engine. Its call is the current one until `function` first waits.
    pub(super) fn async_function<P, R>(
        &mut self,
        name: &str,
        function: AsyncFunction<P, R>,
    ) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + Send + 'static,
        R: Lower + 'static,
    {
        let enter = self.enter;
        self.instance
            .func_wrap_concurrent(name, move |accessor: &Accessor<StoreState>, args: P| {
                Box::pin(async move {
                    accessor.with(|mut access| enter(&mut access.as_context_mut()))?;
                    Ok((function(accessor, args).await?,))
                })
            })
    }

    /// Defines a function that only uses resources: it does not wait, and does not matter which call uses it. `R` is
    /// empty or has one value.
    pub(super) fn resource_function<P, R>(
        &mut self,
        name: &str,
        function: fn(&mut StoreState, P) -> wasmtime::Result<R>,
    ) -> wasmtime::Result<()>
    where
        P: ComponentNamedList + Lift + 'static,
        R: ComponentNamedList + Lower + 'static,
    {
        self.instance.func_wrap(
            name,
            move |mut store: StoreContextMut<'_, StoreState>, args: P| function(store.data_mut(), args),
        )
    }
}

#[cfg(test)]
pub(super) mod tests {
    use wasmtime::component::Component;

    use crate::artifact::Artifact;
    use crate::engine::{EngineKind, Executor};
    use crate::host;
    use crate::tests::link_nothing;

    /// Fails unless the linkers of both engines define every import of a component in the text format.
    pub(in crate::host) fn assert_both_engines_define(component: &str) {
        let component = wat::parse_str(component).unwrap();
        for kind in [EngineKind::Sync, EngineKind::Concurrent] {
            let executor = Executor::new(kind).unwrap();
            let engine = executor.engine();
            let linker = host::linker(engine, kind, link_nothing);
            let component = Component::new(engine, &component).unwrap();
            let artifact = Artifact::from_component(engine, kind, component, String::new());
            let linker = host::linker_for(&linker.unwrap(), &artifact).unwrap();
            linker.instantiate_pre(&artifact.component).unwrap();
        }
    }
}
