//! `wasi:filesystem`: the folders of an instance.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use protocol::{CallError, ErrorCode, HandlerName};
use wasmtime::component::Linker;
use wasmtime_wasi::filesystem::{Descriptor, Dir};
use wasmtime_wasi::{FsPerms, OpenMode};

use super::interface::Interface;
use super::{Capability, host_call_hook};
use crate::HandlerPolicy;
use crate::artifact::Artifact;
use crate::engine::EngineKind;
use crate::settings::Settings;
use crate::store_state::StoreState;

pub(super) struct Filesystem;

impl Capability for Filesystem {
    fn link(&self, linker: &mut Linker<StoreState>, engine: EngineKind) -> wasmtime::Result<()> {
        linker.allow_shadowing(true);
        let versions = if engine == EngineKind::Sync { &["0.2.12"][..] } else { &["0.2.12", "0.3.0"] };
        for version in versions {
            let name = format!("wasi:filesystem/preopens@{version}");
            let mut preopens = Interface::new(linker, &name, host_call_hook(engine))?;
            preopens.resource_function("get-directories", |guest, (): ()| {
                let mut all = Vec::new();
                for (dir, path) in &guest.folders.0 {
                    all.push((guest.table.push(Descriptor::Dir(dir.clone()))?, path.clone()));
                }
                Ok((all,))
            })?;
        }
        linker.allow_shadowing(false);
        Ok(())
    }
}

/// The folders of an instance.
pub(crate) struct Folders(Vec<(Dir, String)>);

/// Opens the folders of a version.
pub(crate) struct FolderSource(Arc<Artifact>);

impl FolderSource {
    pub(crate) fn new(
        _: &HandlerName,
        artifact: &Arc<Artifact>,
        _: &Arc<HandlerPolicy>,
        _: &Path,
    ) -> Arc<Self> {
        Arc::new(Self(Arc::clone(artifact)))
    }

    pub(crate) async fn open(&self, _: &Settings, _: Instant) -> Result<Folders, CallError> {
        let mut all = Vec::new();
        for folder in &self.0.files.folders {
            let file = File::open(&folder.directory);
            let file = file.map_err(|error| CallError::new(ErrorCode::Internal, error.to_string()))?;
            all.push((
                Dir::new(file, FsPerms::ReadOnly, OpenMode::READ, false),
                folder.path.clone(),
            ));
        }
        Ok(Folders(all))
    }
}
