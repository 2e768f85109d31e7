//! Turns a component into an [`Artifact`]: from those in use, from the cache of compiled code, or by compiling it.
//!
//! Not here: when a compilation runs (`compile_queue.rs`), and the limits of its process (`engine.rs`, `job.rs`).

use std::sync::{Arc, Weak};

use cleave_inspect::marks::Marks;
use cleave_inspect::required_engine;
use tokio_util::sync::CancellationToken;

use super::artifact::Artifact;
use super::component_store::ComponentStore;
use super::engine::EngineKind;
use super::files::Sections;
use super::files::unpacked::{Unpacked, is_unpacked};
use super::markers::Marker;
use super::source_places::{self, SourcePlaces};
use super::{Error, Runtime, host, spin_headers};

impl Runtime {
    /// Compiles a component or loads it from the cache. The returned flag is true if it was compiled. Blocks until the
    /// compilation ends, so do not call it on async threads.
    pub fn compile(&self, wasm: &[u8]) -> Result<(Arc<Artifact>, bool), Error> {
        self.compile_until(wasm, &CancellationToken::new())
    }

    /// Like [`Self::compile`], but ends the compilation when it is cancelled.
    pub fn compile_until(
        &self,
        wasm: &[u8],
        cancelled: &CancellationToken,
    ) -> Result<(Arc<Artifact>, bool), Error> {
        let hash = self.register_component(wasm);
        if let Some(artifact) = self.usable_artifact(&hash, wasm) {
            return Ok((artifact, false));
        }
        if let Some(sections) = Sections::parse(wasm).map_err(Error::Folders)? {
            let unpacked = sections.unpack(&self.cache, &hash);
            unpacked.map_err(|error| Error::Folders(error.into()))?;
            if let Some(artifact) = self.usable_artifact(&hash, wasm) {
                return Ok((artifact, false));
            }
        }
        let files = Unpacked::open(&self.cache, &hash).map_err(|error| Error::Folders(error.into()))?;
        let (executor, cache) = match required_engine(wasm) {
            EngineKind::Sync => (&self.executor, self.cache.clone()),
            EngineKind::Concurrent => (&self.concurrent_engine()?.executor, self.cache.concurrent()),
        };
        let engine = executor.engine();
        let component = executor.compile(wasm, &cache.functions_directory(), cancelled)?;
        let in_memory = cache.store_or_keep_in_memory(&hash, &component);
        // Map the code from the cache if possible, so that home and its children share the pages.
        let component = cache.load(engine, &hash).unwrap_or(component);
        let mut artifact = Artifact::from_component(engine, executor.kind(), component, hash);
        artifact.in_memory = in_memory;
        artifact.files = files;
        Ok((self.register_artifact(artifact), true))
    }

    /// Returns a component that is already compiled. Blocks.
    pub fn cached(&self, wasm: &[u8]) -> Option<Arc<Artifact>> {
        self.usable_artifact(&self.register_component(wasm), wasm)
    }

    /// Stores a component and its markers. Returns its hash.
    fn register_component(&self, wasm: &[u8]) -> String {
        let hash = blake3::hash(wasm).to_hex().to_string();
        let marks = Marks::of(wasm);
        if marks.allows_reuse {
            self.markers.set(&hash, Marker::Reuse);
        }
        if marks.starts_late {
            self.markers.set(&hash, Marker::LateStart);
        }
        if spin_headers::are_expected_by(wasm) {
            self.markers.set(&hash, Marker::SpinHeaders);
        }
        let has_dwarf = source_places::may_have_dwarf(wasm);
        if has_dwarf {
            self.markers.set(&hash, Marker::Dwarf);
        }
        // Other machines may need the component even if this one has its code. Stacks need its DWARF.
        match &self.component_store {
            Some(store) => store.insert(&hash, wasm),
            None if has_dwarf => ComponentStore::new(self.cache.directory()).insert(&hash, wasm),
            None => {}
        }
        hash
    }

    /// Returns the compiled code of a component, if its folders are unpacked too.
    fn usable_artifact(&self, hash: &str, wasm: &[u8]) -> Option<Arc<Artifact>> {
        if Sections::parse(wasm).ok()?.is_some() && !is_unpacked(&self.cache, hash) {
            return None;
        }
        let cached = self.cached_artifact(hash);
        // An older version of Cleave may have compiled it for the other engine.
        cached.filter(|artifact| artifact.engine == required_engine(wasm))
    }

    /// Returns the artifact with a content hash, if it is already compiled.
    pub fn cached_artifact(&self, hash: &str) -> Option<Arc<Artifact>> {
        let in_use = self.artifacts.lock();
        if let Some(artifact) = in_use.get(hash).and_then(Weak::upgrade) {
            return Some(artifact);
        }
        drop(in_use);
        let concurrent = self.cache.concurrent();
        let (executor, cache) = if concurrent.has(hash) {
            (&self.concurrent_engine().ok()?.executor, &concurrent)
        } else {
            (&self.executor, &self.cache)
        };
        let component = cache.load(executor.engine(), hash)?;
        let engine = executor.engine();
        let kind = executor.kind();
        let mut artifact = Artifact::from_component(engine, kind, component, hash.to_owned());
        artifact.files = Unpacked::open(&self.cache, hash).ok()?;
        Some(self.register_artifact(artifact))
    }

    /// Makes an artifact available to [`cached_artifact`](Self::cached_artifact) while it is in use.
    fn register_artifact(&self, mut artifact: Artifact) -> Arc<Artifact> {
        let concurrent = self
            .concurrent
            .get()
            .filter(|_| artifact.engine == EngineKind::Concurrent);
        let base = concurrent.map_or(&self.base, |concurrent| &concurrent.base);
        // Linking reports the same error, with the handler's name.
        let _ = host::unsupported::mark_mismatches(base, &mut artifact);
        artifact.expects_new_instances &= !self.markers.has(&artifact.hash, Marker::Reuse);
        if self.markers.has(&artifact.hash, Marker::Dwarf) {
            let component = ComponentStore::new(self.cache.directory()).path(&artifact.hash);
            artifact.places = Arc::new(SourcePlaces::of(component));
        }
        let artifact = Arc::new(artifact);
        let mut in_use = self.artifacts.lock();
        in_use.retain(|_, artifact| artifact.strong_count() > 0);
        in_use.insert(artifact.hash.clone(), Arc::downgrade(&artifact));
        artifact
    }
}
