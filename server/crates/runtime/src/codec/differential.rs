//! Differential test: compares the codec with wasmtime's `Val` path for a type and a value.
//!
//! A generated guest passes the argument of its export to an import and returns the import's result unchanged. One side
//! uses bytes and the codec, the other side uses `Val`; then the sides are swapped. A separate encoder creates the
//! expected bytes (`oracle`). Tests generate types and values from seeds, the fuzz target from its input. This module
//! is compiled only for them.

pub(super) mod generate;
pub(super) mod oracle;

use std::sync::Arc;

use cleave_call::wit_type::{FunctionType, WitType};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng as _};
#[cfg(test)]
use wasmtime::component::Func;
use wasmtime::component::{Component, Linker, TypedFunc, Val};
use wasmtime::{Engine, Store};

use super::{EXPORT_PARAMS, EXPORT_RESULTS, Lifted, Lowered};

/// The maximum depth of a generated type.
pub(super) const DEPTH: u32 = 4;

/// The maximum number of values for one type. Compiling the guest costs as much as several hundred values.
const VALUES_MAX: usize = 64;

/// The argument that the import received, as bytes or as `Val`.
type Captured<T> = Arc<Mutex<Option<T>>>;

/// Generates a type and some of its values from bytes. Panics if the codec and `Val` differ for a value.
pub fn check_input(bytes: &[u8]) {
    let mut rng = ByteRng {
        bytes,
        tail: StdRng::seed_from_u64(0),
    };
    let ty = generate::any_type(&mut rng, DEPTH);
    let harness = Harness::new(&ty);
    for _ in 0..VALUES_MAX {
        harness.check(&generate::any_value(&mut rng, &ty), "generated");
        if rng.bytes.is_empty() {
            return;
        }
    }
}

/// A random number generator that returns the given bytes first. Then it continues with random ones, because
/// `random_range` may reject numbers and draw again.
struct ByteRng<'b> {
    bytes: &'b [u8],
    tail: StdRng,
}

impl rand::TryRng for ByteRng<'_> {
    type Error = std::convert::Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Self::Error> {
        let mut bytes = [0; 4];
        self.fill_bytes(&mut bytes);
        Ok(u32::from_le_bytes(bytes))
    }

    fn try_next_u64(&mut self) -> Result<u64, Self::Error> {
        let mut bytes = [0; 8];
        self.fill_bytes(&mut bytes);
        Ok(u64::from_le_bytes(bytes))
    }

    fn try_fill_bytes(&mut self, out: &mut [u8]) -> Result<(), Self::Error> {
        let (taken, rest) = self.bytes.split_at(out.len().min(self.bytes.len()));
        let (given, missing) = out.split_at_mut(taken.len());
        given.copy_from_slice(taken);
        self.tail.fill_bytes(missing);
        self.bytes = rest;
        Ok(())
    }
}

/// A pass-through guest for one type.
pub(super) struct Harness {
    pub(super) engine: Engine,
    pub(super) component: Component,
    pub(super) ty: FunctionType,
}

impl Harness {
    pub(super) fn new(ty: &WitType) -> Self {
        let text = generate::pass_through(ty);
        let engine = Engine::default();
        let wasm = wat::parse_str(&text).unwrap_or_else(|error| panic!("{error}\n{text}"));
        let component = Component::new(&engine, wasm).unwrap_or_else(|error| panic!("{error:?}\n{text}"));
        let ty = FunctionType {
            params: vec![("x".into(), ty.clone())],
            result: Some(ty.clone()),
            is_async: false,
        };
        Self {
            engine,
            component,
            ty,
        }
    }

    /// Calls the export with bytes; the import uses `Val`.
    pub(super) fn call_with_bytes(&self, bytes: &[u8]) -> wasmtime::Result<(Val, Vec<u8>)> {
        let seen: Captured<Val> = Captured::default();
        let mut linker = Linker::new(&self.engine);
        let inner = Arc::clone(&seen);
        linker
            .instance("test:host/host")?
            .func_new("f", move |_, _, params, results| {
                results[0] = params[0].clone();
                *inner.lock() = Some(params[0].clone());
                Ok(())
            })?;
        let mut store = Store::new(&self.engine, ());
        let instance = linker.instantiate(&mut store, &self.component)?;
        let function = instance.get_func(&mut store, "f").expect("it exports `f`");
        #[expect(unsafe_code, reason = "as in `instance`")]
        // SAFETY: the codec follows the function's own types.
        let function: TypedFunc<Lowered<EXPORT_PARAMS>, Lifted<EXPORT_RESULTS>> =
            unsafe { TypedFunc::new_unchecked(function) };
        let lifted = function.call(&mut store, Lowered::arguments(bytes.to_vec().into(), None))?;
        let seen = seen.lock().take().expect("the import was called");
        Ok((seen, lifted.bytes.to_vec()))
    }

    /// Calls the export with `Val`; the import uses bytes.
    fn call_with_values(&self, value: &Val) -> wasmtime::Result<(Vec<u8>, Val)> {
        let seen: Captured<Vec<u8>> = Captured::default();
        let mut linker = Linker::new(&self.engine);
        define_echo(&mut linker, &self.ty, &seen)?;
        let mut store = Store::new(&self.engine, ());
        let instance = linker.instantiate(&mut store, &self.component)?;
        let function = instance.get_func(&mut store, "f").expect("it exports `f`");
        let mut results = [Val::Bool(false)];
        function.call(&mut store, std::slice::from_ref(value), &mut results)?;
        let [result] = results;
        let seen = seen.lock().take().expect("the import was called");
        Ok((seen, result))
    }

    /// Compares both directions with the expected bytes.
    pub(super) fn check(&self, value: &Val, context: &str) {
        let ty = &self.ty.params[0].1;
        let bytes = oracle::encode(ty, value);
        let context = || format!("{context}: {value:?} of {ty}");

        let (seen, back) = self
            .call_with_bytes(&bytes)
            .unwrap_or_else(|e| panic!("{}: {e:?}", context()));
        assert_eq!(seen, *value, "lowered into an export, {}", context());
        assert_eq!(back, bytes, "lifted from an export, {}", context());

        let (seen, back) = self
            .call_with_values(value)
            .unwrap_or_else(|e| panic!("{}: {e:?}", context()));
        assert_eq!(seen, bytes, "lifted into an import, {}", context());
        assert_eq!(back, *value, "lowered from an import, {}", context());
    }
}

#[cfg(test)]
impl Harness {
    /// Runs many concurrent calls of the export, with the exact number of result slots.
    pub(super) async fn call_concurrently(&self, calls: &[Vec<u8>]) -> wasmtime::Result<Vec<Vec<u8>>> {
        let mut linker = Linker::new(&self.engine);
        define_echo(&mut linker, &self.ty, &Captured::default())?;
        let mut store = Store::new(&self.engine, ());
        let instance = linker.instantiate_async(&mut store, &self.component).await?;
        let function = instance.get_func(&mut store, "f").expect("it exports `f`");
        macro_rules! by_count {
            ($($count:literal)*) => {
                match self.ty.result_slots() {
                    $($count => call_many::<$count>(&mut store, function, calls).await,)*
                    other => panic!("{other} flat values"),
                }
            };
        }
        by_count!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16)
    }
}

#[cfg(test)]
async fn call_many<const N: usize>(
    store: &mut Store<()>,
    function: Func,
    calls: &[Vec<u8>],
) -> wasmtime::Result<Vec<Vec<u8>>> {
    #[expect(unsafe_code, reason = "as in `shared`")]
    // SAFETY: the codec follows the function's own types, and `N` is the number of the result's slots.
    let function: TypedFunc<Lowered<EXPORT_PARAMS>, Lifted<N>> =
        unsafe { TypedFunc::new_unchecked(function) };
    let all = store.run_concurrent(async |accessor| {
        let calls = calls.iter().map(|bytes| {
            let args = Lowered::arguments(bytes.clone().into(), None);
            function.call_concurrent(accessor, args)
        });
        futures_util::future::try_join_all(calls).await
    });
    Ok(all
        .await??
        .into_iter()
        .map(|lifted| lifted.bytes.to_vec())
        .collect())
}

fn define_echo(linker: &mut Linker<()>, ty: &FunctionType, seen: &Captured<Vec<u8>>) -> wasmtime::Result<()> {
    fn wrap<const P: usize, const R: usize>(
        linker: &mut Linker<()>,
        seen: &Captured<Vec<u8>>,
    ) -> wasmtime::Result<()> {
        let seen = Arc::clone(seen);
        linker
            .instance("test:host/host")?
            .func_wrap("f", move |_, args: Lifted<P>| {
                *seen.lock() = Some(args.bytes.to_vec());
                Ok(Lowered::<R>::reply(args.bytes, None))
            })
    }
    macro_rules! by_count {
        ($params:expr, $results:expr, $($count:literal)*) => {
            match ($params, $results) {
                $(($count, 0) => wrap::<$count, 0>(linker, seen), ($count, 1) => wrap::<$count, 1>(linker, seen),)*
                other => panic!("{other:?} flat values"),
            }
        };
    }
    let params = ty.flat_params().unwrap_or(0);
    let results = ty.flat_results().unwrap_or(0);
    by_count!(params, results, 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16)
}
