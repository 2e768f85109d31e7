//! `Section`: the grants, limits and settings that `cleave.toml` gives one version of a handler.
//!
//! Each deployment reads the file again. The section takes effect together with its version, so a rejected deployment
//! changes no grant. An invalid file rejects the deployment. If the file is gone, the handler keeps its section.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cleave_broker::queue::QueueDispatch;
use cleave_call::dispatch::Dispatcher;
use cleave_call::rejection::Rejection;
use cleave_call::telemetry::Recorder;
use cleave_common::error_chain;
use cleave_config::{Config, Database};
use cleave_protocol::builtin::settings::HandlerSettings;
use cleave_protocol::{DatabaseName, Grants, HandlerName};
use cleave_runtime::HandlerPolicy;
use cleave_runtime::host::settings::service::SettingsDispatch;
use tokio::task::spawn_blocking;

use super::loading::unexpected_failure;
use super::{Handlers, Version};
use crate::services::{FileOwners, Services};

/// It has no `Debug` output, because it has secrets.
#[derive(Clone)]
pub(crate) struct Section {
    /// Valid only for this handler and its databases.
    pub(super) config: Arc<Config>,
    pub(crate) terms: HandlerPolicy,
    settings: HandlerSettings,
    /// Says what of the file is not in effect.
    pub(super) warning: Option<String>,
}

impl Section {
    fn new(name: &HandlerName, config: Arc<Config>, settings: HandlerSettings) -> Self {
        Self {
            terms: HandlerPolicy {
                limits: config.limits(name),
                grants: config.grants(name),
            },
            config,
            settings,
            warning: None,
        }
    }

    fn service(&self, name: &HandlerName) -> SettingsDispatch {
        SettingsDispatch::new([(name.clone(), self.settings.clone())].into())
    }

    /// Returns the service for a trial start, if the settings are not those of the node's start.
    pub(super) fn changed_settings(&self, name: &HandlerName) -> Option<Dispatcher> {
        let version = self.terms.grants.settings_version;
        version.map(|_| Arc::new(self.service(name)) as Dispatcher)
    }
}

/// Reads sections, and passes them to the services of the home node.
pub(crate) struct SectionReader {
    data: PathBuf,
    pub(super) started: Arc<Config>,
    started_settings: BTreeMap<HandlerName, HandlerSettings>,
    settings: Arc<SettingsDispatch>,
    queue: Arc<QueueDispatch>,
    owners: FileOwners,
    recorder: Arc<Recorder>,
}

impl SectionReader {
    pub(crate) fn new(
        data: &Path,
        config: &Arc<Config>,
        services: &Services,
        recorder: &Arc<Recorder>,
    ) -> Self {
        Self {
            data: data.to_owned(),
            started: Arc::clone(config),
            started_settings: services.settings.all(),
            settings: Arc::clone(&services.settings),
            queue: Arc::clone(&services.queue),
            owners: Arc::clone(&services.owners),
            recorder: Arc::clone(recorder),
        }
    }

    /// Returns the section of a version, or else the one of the node's start.
    pub(super) fn of(&self, name: &HandlerName, version: Option<&Version>) -> Arc<Section> {
        if let Some(version) = version {
            return Arc::clone(&version.section);
        }
        let settings = self.started_settings.get(name).cloned().unwrap_or_default();
        Arc::new(Section::new(name, Arc::clone(&self.started), settings))
    }

    /// Call it before the routes have the section, because nodes then ask for the settings.
    pub(super) fn apply(&self, name: &HandlerName, section: &Section, part_of: Option<&HandlerName>) {
        if let Some(whole) = part_of {
            self.owners.write().insert(name.clone(), whole.clone());
            return;
        }

        self.settings.set(name, section.settings.clone());
        self.queue.set_grants(name, section.terms.grants.clone());
    }

    /// Ends what a former part of this name has shared with its file. Until then, its last calls still need that.
    pub(super) fn forget_part(&self, name: &HandlerName) {
        self.owners.write().remove(name);
    }

    /// Reads the section that follows `former`. Blocks.
    fn read(
        &self,
        name: &HandlerName,
        former: &Section,
        open: &BTreeMap<DatabaseName, Database>,
    ) -> anyhow::Result<Section> {
        let Some(path) = &self.started.reloaded_file else {
            return Ok(former.clone());
        };
        // A pipe would be empty the second time, which would withdraw all grants.
        if !path.is_file() {
            let text = format!(
                "`{}` cannot be read again, so the former grants stay; an empty file withdraws them",
                path.display()
            );
            return Ok(Section {
                warning: former.config.has_file().then_some(text),
                ..former.clone()
            });
        }

        let mut config = Config::load(path)?;
        config.isolate_like(&self.started);
        config.cluster.clone_from(&self.started.cluster);
        let waiting = config.narrow_to(name, &self.started, open).join(", ");
        config.check_handler_files(&self.data)?;

        let mut all = config.read_settings()?;
        config.locate_data_folders(&mut all, &self.data)?;
        config.locate_databases(&mut all, &self.data)?;
        let mut settings = all.remove(name).unwrap_or_default();
        // The former version can ask for its settings until the routes change. Only a grant opens the folder.
        if settings.data_folder.is_empty() {
            settings.data_folder.clone_from(&former.settings.data_folder);
        }

        let mut section = Section::new(name, Arc::new(config), settings);
        section.terms.grants.settings_version = if section.settings == former.settings {
            former.terms.grants.settings_version
        } else {
            Some(rand::random())
        };
        if !waiting.is_empty() {
            let file = self.started.describe_file();
            section.warning = Some(format!(
                "restart Cleave to apply the change of {waiting} in {file}"
            ));
        }
        // Already the trial start can print them.
        self.recorder.hide_secrets(section.service(name).secrets());
        Ok(section)
    }
}

impl Handlers {
    /// Returns the section that is in effect. Locks the table.
    pub(crate) fn section(&self, name: &HandlerName) -> Arc<Section> {
        self.sections.of(name, self.version(name).as_ref())
    }

    /// Returns the limits and grants with which a handler runs. Locks the table.
    pub(crate) fn terms(&self, name: &HandlerName) -> HandlerPolicy {
        let version = self.version(name);
        version.map_or_else(
            || self.sections.of(name, None).terms.clone(),
            |version| version.terms(),
        )
    }

    /// Returns the grants that are in effect. Locks the table.
    pub(super) fn grants(&self, name: &HandlerName) -> Grants {
        self.section(name).terms.grants.clone()
    }

    /// Reads the section for a deployment, and opens its new databases.
    pub(super) async fn read_section(&self, name: &HandlerName) -> Result<Arc<Section>, Rejection> {
        let reader = Arc::clone(&self.sections);
        let own_name = name.clone();
        let former = self.section(name);
        let open = self.open_databases();
        let read = spawn_blocking(move || reader.read(&own_name, &former, &open)).await;
        let section = read.map_err(|_| unexpected_failure())?.map_err(|error| {
            let file = self.config.describe_file();
            Rejection::new(
                format!("its grants cannot be read: {}", error_chain::describe(&*error)),
                format!("correct {file} and deploy it again"),
            )
        })?;

        self.check_applicable(name, &section)?;
        self.databases
            .add(&section.config, &section.settings.databases)
            .await;
        if let Some(warning) = &section.warning {
            tracing::warn!(handler = %name, "`{name}`: {warning}");
        }
        Ok(Arc::new(section))
    }

    /// Returns the databases whose settings must not change, because handlers may be using them.
    fn open_databases(&self) -> BTreeMap<DatabaseName, Database> {
        let mut open = self.config.databases.clone();
        let table = self.table.read();
        for entry in table.entries.values() {
            for version in entry.version.iter().chain(&entry.pending_version) {
                open.extend(version.section.config.databases.clone());
            }
        }
        open
    }

    /// Refuses storage that does not fit the places at which the handler runs.
    fn check_applicable(&self, name: &HandlerName, section: &Section) -> Result<(), Rejection> {
        let is_cluster = self.config.cluster.listen.is_some() || self.config.store.is_some();
        if is_cluster && section.config.has_local_data(name) && !self.config.has_local_data(name) {
            return Err(Rejection::new(
                "its first data folder or SQLite database ties it to the home node's machine, which a cluster decides \
                 at its start",
                "restart Cleave, then deploy it again",
            ));
        }

        let has_replicas = || self.placement.status().of_operator().replicas.get(name) > Some(&1);
        if section.terms.grants.data_folder.is_some() && has_replicas() {
            return Err(Rejection::new(
                "it has replicas, but only one instance can use a `data_folder`",
                format!("run `cleave scale {name}=1`, then deploy it again"),
            ));
        }
        Ok(())
    }
}
