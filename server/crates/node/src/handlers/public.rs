//! `PublicInterfaces`: keeps the public functions up to date with the handlers.
//!
//! Generated `.proto` files are stored in the data directory, so that their numbers outlast versions and restarts.
//! So are the schemas that configured files have had.

use std::path::Path;
use std::sync::Arc;

use cleave_config::{Config, PublicSections};
use cleave_grpc::public::{PublicApi, PublicInterface};
use cleave_protocol::HandlerName;
use cleave_protocol::control::EdgeProvider;
use parking_lot::{Mutex, RwLock};

use super::HandlerTable;
use crate::bindings_file::{BindingsFile, PUBLIC_BINDINGS};
use crate::protos_file::ProtosFile;

/// The public interfaces of a home node.
pub(crate) struct PublicInterfaces {
    sections: PublicSections,
    file: ProtosFile,
    bindings: Mutex<BindingsFile>,
    api: RwLock<Arc<PublicApi>>,
}

impl PublicInterfaces {
    /// Reads the configured and the generated `.proto` files.
    pub(crate) fn open(config: &Config, data: &Path) -> anyhow::Result<Self> {
        let (file, generated) = ProtosFile::open(data)?;
        let bindings = BindingsFile::open(PUBLIC_BINDINGS, data)?;
        Ok(Self {
            sections: config.public_sections()?,
            api: RwLock::new(Arc::new(PublicApi::with_histories(
                &[],
                config.public_interfaces(),
                generated,
                bindings.stored().clone(),
            ))),
            file,
            bindings: Mutex::new(bindings),
        })
    }

    pub(super) fn api(&self) -> Arc<PublicApi> {
        Arc::clone(&self.api.read())
    }

    /// Returns the edges from the ingress to stopped handlers. The routes of interfaces list only running handlers, so
    /// without these a request would find no provider, or another one.
    pub(super) fn stopped_providers(&self, table: &HandlerTable) -> Vec<EdgeProvider> {
        let has_stopped_provider = |public: &&PublicInterface| {
            let entry = table.entries.get(&public.handler);
            let mut routes = table.resolution.interfaces.iter();
            let route = routes.find(|route| route.interface.is_compatible_with(&public.wit.name));
            // A gRPC service can have the calls, while the handler only supplies the types.
            let first = route.and_then(|route| route.providers.first());
            entry.is_some_and(|entry| entry.is_stopped) && first.is_none_or(|first| *first == public.handler)
        };

        let api = self.api();
        let stopped = api.interfaces.iter().filter(has_stopped_provider);
        Vec::from_iter(stopped.map(|public| EdgeProvider {
            caller: HandlerName::ingress(),
            interface: public.wit.name.clone(),
            provider: public.handler.clone(),
        }))
    }

    /// Binds the functions again if a public interface has changed. A stopped handler keeps its functions, so that
    /// clients learn that it is unavailable.
    pub(super) fn update(&self, table: &HandlerTable) {
        let versions = table
            .entries
            .iter()
            .filter(|(_, entry)| entry.part_of.is_none())
            .filter_map(|(name, entry)| Some((name, entry, entry.version.as_ref()?)));
        let mut exported = Vec::new();
        for (name, entry, version) in versions {
            for wit in &version.accepted.exports {
                let provider = table
                    .resolution
                    .shadowed_by
                    .get(&(name.clone(), wit.name.clone()));
                // No other handler takes the place of one that is loading or rejected.
                let provider_entry = provider.and_then(|provider| table.entries.get(provider));
                if provider_entry.is_none_or(|provider| provider.version.is_some()) {
                    let incumbent = table.incumbents.of_interface(&wit.name);
                    let is_replaced = entry.is_stopped && incumbent != Some(name);
                    exported.push(((provider.is_some(), is_replaced), (name, wit)));
                }
            }
        }
        exported.sort_by_key(|(rank, _)| *rank);
        let exported: Vec<_> = exported.into_iter().map(|(_, export)| export).collect();
        let listed = self.sections.select(&exported);
        let before = self.api();
        if before.listed == listed {
            return;
        }
        let mut api = PublicApi::with_histories(
            &listed,
            before.configured.clone(),
            before.generated.clone(),
            before.histories.clone(),
        );
        self.bindings.lock().store(&api.histories);
        api.note_breaking_changes(&before);
        let is_new = |note: &&String| {
            !before
                .interfaces
                .iter()
                .any(|interface| interface.all_notes().any(|known| known == *note))
        };
        for note in api
            .interfaces
            .iter()
            .flat_map(|interface| interface.all_notes())
            .filter(is_new)
        {
            tracing::warn!("{note}");
        }
        if api.generated != before.generated {
            self.file.store(&api.generated);
        }
        *self.api.write() = Arc::new(api);
    }
}
