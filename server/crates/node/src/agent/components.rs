//! `ComponentReceiver`: gets components from home and compiles them, so that the nodes of this machine can load them.
//! A node that stands by to become home uses its compiler too.
//!
//! The parts of a component arrive in order. One component compiles at a time, because a machine that is too busy to
//! answer home counts as lost.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cleave_call::dispatch::{Call, Dispatch, ReplyFuture};
use cleave_call::rejection::FILE_BYTES_MAX;
use cleave_call::telemetry::Recorder;
use cleave_common::clock::Clock;
use cleave_protocol::machine::{ComponentPart, MachineReply};
use cleave_protocol::{CallError, ErrorCode, NodeName};
use cleave_runtime::artifact::Artifact;
use cleave_runtime::{self as runtime, Runtime};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::internal;

/// Receives and compiles components.
pub(crate) struct ComponentReceiver {
    runtime: Arc<Runtime>,
    /// The component that is arriving. Locked while one compiles.
    incoming: tokio::sync::Mutex<Option<IncomingComponent>>,
    /// Components whose compiled code could not be written to disk. Nodes read it from the memory of this process.
    in_memory: Mutex<Vec<Arc<Artifact>>>,
}

struct IncomingComponent {
    hash: [u8; 32],
    bytes: Vec<u8>,
}

/// The router of a runtime that compiles components and runs none.
struct NoCalls;

impl Dispatch for NoCalls {
    fn dispatch(&self, _: Call) -> ReplyFuture<'_> {
        Box::pin(async { Err(internal("an agent runs no handlers")) })
    }
}

impl ComponentReceiver {
    /// Uses a directory for the compiled code.
    pub(crate) fn open(code: &Path) -> Result<Self, runtime::Error> {
        // No span is recorded, so the name of the node does not matter.
        let (recorder, _) = Recorder::channel(NodeName::home(), Clock::system());
        Ok(Self {
            runtime: Arc::new(cleave_host_bindings::runtime(code, Arc::new(NoCalls), recorder)?),
            incoming: tokio::sync::Mutex::default(),
            in_memory: Mutex::default(),
        })
    }

    /// Returns the reason if compiled code is only in memory.
    pub(super) fn problem(&self) -> Option<String> {
        self.runtime.code_write_error()
    }

    /// Returns the components in `hashes` that are not compiled here. Removes the code of others, except that of the
    /// most recently used ones.
    pub(super) async fn missing(&self, hashes: Vec<String>) -> Result<MachineReply, CallError> {
        if hashes.iter().any(|hash| !is_hash(hash)) {
            return Err(CallError::new(ErrorCode::Invalid, "not a list of BLAKE3 hashes"));
        }
        let runtime = Arc::clone(&self.runtime);
        let in_use: HashSet<String> = hashes.into_iter().collect();
        self.in_memory
            .lock()
            .retain(|artifact| in_use.contains(&artifact.hash));
        let missing = tokio::task::spawn_blocking(move || {
            // Keeps one former version of each component for a rollback.
            runtime.remove_unused_code(&in_use, in_use.len());
            let is_missing = |hash: &String| !runtime.has_compiled(hash);
            in_use.into_iter().filter(is_missing).collect::<Vec<String>>()
        });
        let components = missing
            .await
            .map_err(|_| internal("the compiled code cannot be listed"))?;
        Ok(MachineReply::Missing { components })
    }

    /// Takes the next part of a component. The last one compiles it.
    pub(super) async fn receive(&self, part: &Bytes) -> Result<MachineReply, CallError> {
        let invalid = |message: &str| CallError::new(ErrorCode::Invalid, message);
        let part = ComponentPart::decode(part)
            .filter(|part| part.total <= FILE_BYTES_MAX)
            .ok_or_else(|| invalid("not a part of a component"))?;
        let mut incoming = self.incoming.lock().await;
        if part.offset == 0 {
            *incoming = Some(IncomingComponent {
                hash: part.hash,
                bytes: Vec::new(),
            });
        }
        let is_next = |current: &&mut IncomingComponent| {
            current.hash == part.hash && current.bytes.len() as u64 == part.offset
        };
        let Some(current) = incoming.as_mut().filter(is_next) else {
            return Err(invalid(
                "a part of the component is missing; send it again from the start",
            ));
        };
        current.bytes.extend_from_slice(&part.bytes);
        if (current.bytes.len() as u64) < part.total {
            return Ok(MachineReply::Done);
        }
        let wasm = incoming.take().map(|complete| complete.bytes).unwrap_or_default();
        if *blake3::hash(&wasm).as_bytes() != part.hash {
            return Err(invalid("the component arrived damaged; send it again"));
        }
        self.compile(wasm).await?;
        Ok(MachineReply::Done)
    }

    /// Compiles a component, unless that was done before.
    pub(crate) async fn compile(&self, wasm: Vec<u8>) -> Result<(), CallError> {
        let runtime = Arc::clone(&self.runtime);
        let cancelled = CancellationToken::new();
        let _cancel = cancelled.clone().drop_guard();
        let compiled = tokio::task::spawn_blocking(move || runtime.compile_until(&wasm, &cancelled))
            .await
            .map_err(|_| internal("the compiler crashed"))?;
        let (artifact, _) = compiled.map_err(internal)?;
        if self.runtime.code_write_error().is_some() {
            self.in_memory.lock().push(artifact);
        }
        Ok(())
    }
}

/// Returns true for 64 hexadecimal digits. Hashes become file names.
fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
