//! Loads the handlers at the start, and again when their files change.
//!
//! Handlers with compiled code serve first, then those that compile in a few seconds. Large components compile in the
//! background while the others serve. The node is ready when all files are loaded.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

use cleave_config::Problem;
use cleave_protocol::api::attention::Concern;
use cleave_runtime::compile_queue::CompileProgress;

use super::Home;
use crate::affinity::resolve_affinities;
use crate::folder::Folder;
use crate::former_names;
use crate::queued_edges::resolve_queued_edges;

impl Home {
    /// Loads the files that exist at the start. Returns while large components still compile. Fails if the
    /// configuration does not fit the loaded handlers; problems with the large ones are only logged later.
    pub(super) async fn load_existing(self: &Arc<Self>, files: Vec<PathBuf>) -> anyhow::Result<()> {
        self.adopt_default_root();
        self.load_files(files, true).await;
        let handlers = Arc::clone(&self.handlers);
        let checking = async move { Box::pin(handlers.check_changed_files()).await };
        let checking = self.listener_tasks.token().run_until_cancelled_owned(checking);
        self.listener_tasks.spawn("check-handlers", checking);

        self.handlers.wait_for_loads(|_| true).await;
        // Problems are reported when all but the large components are loaded, so that the list is complete.
        if !self.handlers.loading().is_empty() && self.check_config().is_ok() {
            self.publish_inventory();
        }
        self.handlers.wait_for_loads(CompileProgress::is_large).await;
        for problem in self.check_config()? {
            tracing::warn!("{problem}");
        }
        // A large component that is still loading may import a service.
        if self.handlers.loading().is_empty() {
            for problem in self.config.unused_services(&self.handlers.resolution()) {
                tracing::warn!("{problem}");
            }
        }
        self.publish_loaded();
        Ok(())
    }

    /// Loads each file in a task of its own. After the start, it also announces new handlers.
    async fn load_files(self: &Arc<Self>, files: Vec<PathBuf>, is_start: bool) {
        // Otherwise one file of a deployment could serve without the others.
        let _idle = self.handlers.between_deployments().await;
        for file in files {
            let Some(load) = self.handlers.begin_load(file) else {
                continue;
            };

            let home = Arc::clone(self);
            self.listener_tasks.spawn("load-handler", async move {
                let token = home.listener_tasks.token();
                let loading = home.handlers.finish_load(&load, is_start);
                let Some(is_new) = token.run_until_cancelled(loading).await else {
                    return;
                };
                home.handlers.notify_switched();

                // The page Labs installs dozens of files at once, and says itself how to use them.
                if is_new && !is_start && !home.config.lab_handlers.contains(&load.name) {
                    token
                        .run_until_cancelled(home.announce(&load.name, &load.path, false))
                        .await;
                }
            });
        }
    }

    /// Follows changes in the handlers directory, and loaded, stopped and started handlers. Passes each to the
    /// placement.
    pub(super) async fn watch_handlers(self: Arc<Self>, mut folder: Folder) {
        let token = self.listener_tasks.token();
        loop {
            tokio::select! {
                biased;
                () = token.cancelled() => return,
                () = self.handlers.switched() => {
                    self.start_migrations();
                    self.publish_loaded();
                }
                changed = folder.changed() => self.load_files(changed, false).await,
            }
        }
    }

    /// Migrates for each new version that has passed its checks, in a task of its own.
    fn start_migrations(self: &Arc<Self>) {
        for (name, hash) in self.handlers.take_due_migrations() {
            let home = Arc::clone(self);
            self.listener_tasks.spawn("migrate", async move {
                let migrated = home.handlers.migrate_for_pending(&name, &hash);
                home.listener_tasks.token().run_until_cancelled(migrated).await;
            });
        }
    }

    /// Publishes the current handlers. The node is ready from the first time on at which no file is being loaded.
    fn publish_loaded(self: &Arc<Self>) {
        let is_complete = self.handlers.loading().is_empty();
        self.publish_inventory();
        if is_complete && !self.handlers.is_initial_scan_done() {
            for warning in self
                .handlers
                .ignored_sections()
                .into_iter()
                .map(|concern| concern.text)
            {
                tracing::warn!("{warning}");
            }
        }
        if is_complete {
            self.handlers.set_initial_scan_done();
            if let Some(pods) = &self.pods {
                pods.begin();
            }
        }
    }

    /// Returns the entries of the configuration that may be meant for a deployed handler with a similar name.
    pub(super) fn misspelled_handlers(&self) -> impl Iterator<Item = Concern> {
        let concern = |problem: Problem| Some(Concern::new("handler", problem.nearest.as_ref()?, &problem));
        self.unknown_handlers().into_iter().filter_map(concern)
    }

    fn unknown_handlers(&self) -> Vec<Problem> {
        let mut known = BTreeSet::from_iter(self.handlers.names());
        // The parts of a file are listed only when it is loaded.
        for loading in self.handlers.loading() {
            let prefix = format!("{loading}-");
            let named = self.config.named_handlers();
            known.extend(named.filter(|name| name.as_str().starts_with(&prefix)).cloned());
        }

        let folder = self.handlers_folder();
        let placement = self.placement.status().of_operator().clone();
        let former = former_names::read(&self.data);
        self.config.unknown_handlers(&placement, &known, &former, &folder)
    }

    /// Checks names and edges of the configuration against the loaded handlers. Returns the missing handlers and
    /// interfaces. They do not prevent the start, because they can be deployed later, and the others run without them.
    fn check_config(&self) -> anyhow::Result<Vec<Problem>> {
        let mut missing = self.unknown_handlers();
        if self.handlers.loading().is_empty() {
            let handlers = self.handlers.list();
            let exported: Vec<_> = handlers
                .iter()
                .flat_map(|handler| &handler.exports)
                .map(|export| &export.interface)
                .collect();
            missing.extend(self.config.unknown_public_interfaces(&exported));
        }

        let known_edges = self.handlers.known_edges();
        for warning in self.handlers.resolve_edge_rules(&known_edges) {
            tracing::warn!("{warning}");
        }
        let rules = self.handlers.edge_rules();
        let queued = resolve_queued_edges(&self.handlers, &rules).problems.into_iter();
        let edges = queued.chain(self.policies.resolve(&rules).problems);
        let mut problems =
            Vec::from_iter(edges.map(|(edge, reason)| self.config.edge_problem(&edge, &known_edges, reason)));
        let unknown = resolve_affinities(&self.config, &self.handlers).unknown_parameters;
        problems.extend(unknown.iter().filter_map(|(handler, parameters)| {
            let parameters = parameters.iter().map(String::as_str).collect();
            self.config.affinity_problem(handler, &parameters)
        }));
        if problems.is_empty() {
            return Ok(missing);
        }
        problems.extend(missing);
        self.config.check_problems(problems)?;
        Ok(Vec::new())
    }
}
