//! `Session`: builds the handlers of a project and deploys them to a node, again and again.
//!
//! Builds run one after the other, because they share the terminal. A failed one does not hold up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Instant;

use cleave_config::Config;
use cleave_embedded::is_shop_interface;
use cleave_project::dev::sources::Sources;
use cleave_project::dev::watcher::{Change, Watcher};
use cleave_project::dev::{build, install};
use cleave_project::{Build, NODE_FOLDER, Project, SHOP_FOLDER, wit_deps};
use cleave_protocol::HandlerName;
use cleave_protocol::api::composition::DeployQuery;
use cleave_protocol::api::deployment::DeploymentQuery;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::handlers::{Handler, NextStepKind};
use cleave_protocol::api::next_steps::describe_steps;
use cleave_wiring::describe::describe_missing;

use super::activity::Activity;
use super::{DevArgs, load, start};
use crate::cli::client::{Client, for_server, option_for};
use crate::cli::deploy;
use crate::cli::error::{ApiError, Error};
use crate::cli::output::{eprint_line, list, log_text, print};

/// The node that serves a project.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    /// The node of `--server`.
    Running,
    /// A node that runs only the project.
    Own,
    /// A node that also runs the demo shop, which has the page at `/`.
    WithShop,
}

impl Target {
    /// Returns the data directory of a node that `cleave dev` starts.
    pub(super) fn data(self, project: &Project) -> PathBuf {
        project
            .data()
            .join(if self == Self::WithShop { SHOP_FOLDER } else { NODE_FOLDER })
    }
}

pub(super) struct Session<'p> {
    args: &'p DevArgs,
    project: &'p Project,
    /// URL of the node's API.
    server: String,
    client: Client,
    target: Target,
}

/// What a session has deployed.
#[derive(Default)]
struct Deployments {
    /// Handlers that have served.
    served: BTreeSet<HandlerName>,
    /// Handlers with a new version whose application was not started yet.
    unstarted: BTreeSet<HandlerName>,
    /// Handlers whose last version the node has refused, with the reason.
    refused: BTreeMap<HandlerName, Error>,
}

impl Deployments {
    /// Records and prints a deployment whose build has begun at `began`.
    fn accept(&mut self, handler: &Handler, began: Instant) -> Result<(), Error> {
        let Handler { name, version, .. } = handler;
        self.refused.remove(name);
        self.served.insert(name.clone());
        self.unstarted.insert(name.clone());

        print(&deploy::applied_migrations(handler))?;
        let seconds = began.elapsed().as_secs_f64();
        print(&format!("{name} serves version {version} after {seconds:.1} s\n"))
    }
}

impl<'p> Session<'p> {
    pub(super) fn new(args: &'p DevArgs, project: &'p Project, server: &str, target: Target) -> Self {
        Self {
            args,
            project,
            server: server.to_owned(),
            client: for_server(server),
            target,
        }
    }

    /// Runs until the configuration changes, and returns the changed project. Fails if the node cannot be reached.
    pub(super) async fn run(&self) -> Result<Project, Error> {
        let watcher = Watcher::start(self.project)?;
        // Before the first build, which can take minutes.
        self.client.fetch(&endpoints::STATUS).await?;
        let handlers: Vec<_> = self.project.chosen().map(|build| build.handler.clone()).collect();
        let activity = Activity {
            client: &self.client,
            handlers: &handlers,
        };
        tokio::select! {
            changed = self.rebuild(&watcher, &handlers) => changed,
            Err(error) = activity.print() => Err(error),
        }
    }

    async fn rebuild(&self, watcher: &Watcher, all: &[HandlerName]) -> Result<Project, Error> {
        let mut deployments = Deployments::default();
        let mut changes: BTreeSet<_> = all.iter().cloned().map(Change::Sources).collect();
        // The file was not watched while the node started.
        changes.insert(Change::Config);
        loop {
            if let Err(error) = wit_deps::update(self.project, eprint_line) {
                eprint_line(&error.to_string());
            }
            changes.extend(watcher.settled().await);
            if changes.remove(&Change::Config)
                && let Some(project) = self.changed_project().await?
            {
                return Ok(project);
            }
            if !changes.is_empty() {
                let before = deployments.served.clone();
                let has_failed = self.update(&changes, &mut deployments).await?;
                // The node can run in this process, where the copies of the components would count as its memory.
                cleave_os::system().release_memory();
                self.print_handlers(&before, &deployments.served).await?;
                if has_failed {
                    eprint_line("waiting for a change");
                }
            }
            changes = watcher.changed().await;
        }
    }

    /// Returns the project if its configuration is different now, and can be used.
    async fn changed_project(&self) -> Result<Option<Project>, Error> {
        if Config::load(&self.args.config).is_ok_and(|config| config == self.project.config) {
            return Ok(None);
        }
        let file = self.args.config.display();
        match load(self.args).await {
            Ok(project) => print(&format!("`{file}` has changed; starting again\n")).map(|()| Some(project)),
            Err(error) => {
                eprint_line(&format!(
                    "{error}\nthe former settings stay until `{file}` is saved again"
                ));
                Ok(None)
            }
        }
    }

    /// Builds and deploys the changed handlers. Returns true if one has failed.
    async fn update(&self, changes: &BTreeSet<Change>, deployments: &mut Deployments) -> Result<bool, Error> {
        let mut has_failed = false;
        let mut has_deployed = false;
        let is_changed = |build: &&Build| changes.contains(&Change::Sources(build.handler.clone()));
        for build in self.project.chosen().filter(is_changed) {
            let name = &build.handler;
            // This can write a lock file, which is one of the sources.
            if let Err(error) = install::update(self.project, build, eprint_line).await {
                eprint_line(&error.to_string());
                has_failed = true;
                continue;
            }

            let began = Instant::now();
            let sources = Sources::read(self.project, build);
            if !sources.are_built() {
                print(&format!("building {name}\n"))?;
                deployments.refused.remove(name);
                if let Err(error) = build::run(build).await {
                    eprint_line(&build.locate(error).to_string());
                    has_failed = true;
                    continue;
                }
                sources.set_built();
            } else {
                print(&format!("{name} has not changed since its last build\n"))?;
                // The reason of a refusal can be elsewhere, such as in a migration.
                if deployments.served.contains(name) && !deployments.refused.contains_key(name) {
                    continue;
                }
            }
            has_deployed |= self.deploy(build, began, deployments).await?;
        }
        // A caller of a new function fits only after its provider, and a provider without an old one after its callers.
        while std::mem::take(&mut has_deployed) {
            for build in self.project.chosen() {
                if deployments.refused.contains_key(&build.handler) {
                    has_deployed |= self.deploy(build, Instant::now(), deployments).await?;
                }
            }
        }
        self.deploy_together(deployments).await?;
        for (name, error) in &deployments.refused {
            eprint_line(&format!("{name}: {error}"));
        }
        // After all deployments, because a start can call other handlers.
        for build in self.project.chosen() {
            if deployments.unstarted.remove(&build.handler)
                && let Some(reason) = start::failure(&self.server, build).await
            {
                eprint_line(&format!(
                    "{} failed at its start: {}",
                    build.handler,
                    log_text(&reason)
                ));
                has_failed = true;
            }
        }
        Ok(has_failed || !deployments.refused.is_empty())
    }

    /// Deploys the refused handlers in one step, which a change of an interface between them needs.
    async fn deploy_together(&self, deployments: &mut Deployments) -> Result<(), Error> {
        let is_refused = |build: &&Build| {
            matches!(
                deployments.refused.get(&build.handler),
                Some(Error::Api(ApiError::Refused(_)))
            )
        };
        let mut components = Vec::new();
        for build in self.project.chosen().filter(is_refused) {
            components.push((build.handler.clone(), build::component(build)?));
        }

        let began = Instant::now();
        while components.len() > 1 {
            let error = match deploy::upload_all(&self.client, &components, &DeploymentQuery::default()).await
            {
                Ok(handlers) => {
                    return handlers
                        .iter()
                        .try_for_each(|handler| deployments.accept(handler, began));
                }
                Err(error) => error,
            };
            // The others may not need the rejected one.
            let (Some(index), error) = deploy::rejected_file(error, &components) else {
                break;
            };
            deployments
                .refused
                .insert(components.remove(index).0, error.into());
        }
        Ok(())
    }

    /// Returns true if the node serves the new version.
    async fn deploy(
        &self,
        build: &Build,
        began: Instant,
        deployments: &mut Deployments,
    ) -> Result<bool, Error> {
        let name = &build.handler;
        let deployed = match build::component(build) {
            Ok(component) => deploy::upload(&self.client, name, component, &DeployQuery::default()).await,
            Err(error) => Err(error.into()),
        };
        match deployed {
            Ok(handler) => deployments.accept(&handler, began).map(|()| true),
            Err(error) => {
                deployments.refused.insert(name.clone(), error);
                Ok(false)
            }
        }
    }

    /// Prints the missing imports of the handlers that serve, and the links of those that did not serve before.
    async fn print_handlers(
        &self,
        before: &BTreeSet<HandlerName>,
        served: &BTreeSet<HandlerName>,
    ) -> Result<(), Error> {
        let handlers = self.client.fetch(&endpoints::HANDLERS).await?;
        let mut text = String::new();
        for handler in handlers
            .items
            .iter()
            .filter(|handler| served.contains(&handler.name))
        {
            self.print_missing_imports(handler);
            if !before.contains(&handler.name) {
                let detail = self.client.fetch(&endpoints::HANDLER.at(&handler.name)).await?;
                text.push_str(&self.links(&detail.handler));
            }
        }
        if !text.is_empty() && !option_for(&self.server).is_empty() {
            text.push_str(&format!(
                "  shell    export CLEAVE_SERVER={} (for commands in other folders)\n",
                self.server
            ));
        }
        print(&text)
    }

    fn print_missing_imports(&self, handler: &Handler) {
        for missing in &handler.missing {
            eprint_line(&format!(
                "no handler provides `{}` for {}: {}",
                missing.interface, handler.name, missing.reason
            ));
        }
        let mut missing = handler.missing.iter();
        let needs_shop = missing.any(|missing| is_shop_interface(missing.interface.as_str()));
        if needs_shop && self.target == Target::Own {
            eprint_line("the demo shop provides such interfaces; `cleave dev --shop` runs it too");
        }
    }

    fn links(&self, handler: &Handler) -> String {
        let name = &handler.name;
        let mut text = String::new();
        if self.project.chosen().count() > 1 {
            text.push_str(&format!("{name}\n"));
        }

        let of_kind = |kinds: &'static [NextStepKind]| {
            handler
                .next_steps
                .iter()
                .filter(move |step| kinds.contains(&step.kind))
        };
        for url in of_kind(&[NextStepKind::Open]).filter_map(|step| step.code.as_ref()) {
            let label = if url.starts_with("ws") { "socket" } else { "page" };
            text.push_str(&format!("  {label:<9}{url}\n"));
        }
        if !handler.exports.is_empty() {
            let exports = handler.exports.iter().map(|export| export.interface.as_str());
            text.push_str(&format!("  exports  {}\n", list(exports)));
        }
        text.push_str(&format!("  handler  {}/handlers/{name}\n", self.server));

        // Missing imports are printed after each deployment, and not only after the first one.
        let missing = Vec::from_iter(handler.missing.iter().map(describe_missing));
        let steps = of_kind(&[
            NextStepKind::Command,
            NextStepKind::Configure,
            NextStepKind::Provide,
        ]);
        let steps = steps.filter(|step| !missing.contains(&step.text));
        let of_parts = handler
            .composition
            .as_ref()
            .map(|parts| parts.step(name, &handler.file_name()));
        text + &describe_steps(steps.chain(&of_parts), &option_for(&self.server))
    }
}
