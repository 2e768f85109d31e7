//! `Handlers`: the handlers that home will find in the image, with the parts of composed files.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use cleave_config::Config;
use cleave_kubernetes::names::NODE_PORT;
use cleave_node::parts::{inner_labels, part_name};
use cleave_node::{folder, quoted};
use cleave_placement::plan::Member;
use cleave_project::Project;
use cleave_project::dev::sources::Sources;
use cleave_protocol::HandlerName;

use super::obstacles::Obstacles;
use crate::cli::error::{Error, failed};

pub(super) struct Handlers {
    pub(super) folder: PathBuf,
    pub(super) files: BTreeMap<HandlerName, PathBuf>,
    /// The inner parts of composed files.
    parts: BTreeSet<HandlerName>,
}

impl Handlers {
    /// Reads the handlers folder of a data directory. Fails if the configuration names others.
    pub(super) fn read(config: &Config, data: &Path, obstacles: &mut Obstacles) -> Result<Self, Error> {
        let mut handlers = Self {
            folder: data.join("handlers"),
            files: BTreeMap::new(),
            parts: BTreeSet::new(),
        };
        handlers.add_files(obstacles);
        handlers.check_builds(config, obstacles)?;
        if handlers.files.is_empty() {
            return Err(failed!(
                "`{}` has no handlers; copy your components there, or name another directory with --data",
                handlers.folder.display()
            ));
        }
        handlers.add_parts(config, obstacles);

        let known = BTreeSet::from_iter(handlers.names().cloned());
        let unknown = config.unknown_handlers(&config.placement, &known, &BTreeSet::new(), &handlers.folder);
        for problem in unknown {
            obstacles.forbid(format!("cleave.toml, {problem}"));
        }
        Ok(handlers)
    }

    /// Returns the input of a plan. Only compiled handlers show the calls that cannot leave a process.
    pub(super) fn members(&self) -> Vec<Member> {
        let member = |name: &HandlerName| Member {
            name: name.clone(),
            bound_to: Vec::new(),
            machines: Vec::new(),
        };
        self.names().map(member).collect()
    }

    fn names(&self) -> impl Iterator<Item = &HandlerName> {
        self.files.keys().chain(&self.parts)
    }

    fn add_files(&mut self, obstacles: &mut Obstacles) {
        for path in folder::list_files(&self.folder) {
            let shown = path.display().to_string();
            if let Err(rejection) = folder::check_file_name(&path) {
                obstacles.forbid(format!("`{shown}`: {rejection}"));
            } else if let Some(other) = self.files.insert(folder::handler_name(&path), path) {
                obstacles.forbid(format!(
                    "`{shown}` and `{}` have the same handler name; remove or rename one",
                    other.display()
                ));
            }
        }
    }

    fn add_parts(&mut self, config: &Config, obstacles: &mut Obstacles) {
        // Home will be in a cluster, where some files stay whole.
        let mut config = config.clone();
        config.cluster.listen = Some((Ipv4Addr::UNSPECIFIED, NODE_PORT).into());

        for (whole, path) in &self.files {
            let labels = inner_labels(path, whole, &config).unwrap_or_else(|rejection| {
                obstacles.forbid(format!("`{}`: {rejection}", path.display()));
                Vec::new()
            });
            for label in labels {
                let is_taken =
                    |name: &HandlerName| self.files.contains_key(name) || self.parts.contains(name);
                let name = part_name(whole, &label, is_taken);
                self.parts.insert(name);
            }
        }
    }

    /// Fails if a handler of `[dev]` is not built into the folder.
    fn check_builds(&self, config: &Config, obstacles: &mut Obstacles) -> Result<(), Error> {
        let Some(file) = config.file().filter(|_| !config.dev.is_empty()) else {
            return Ok(());
        };
        let project = Project::load(file)?;
        let remedy = format!("run `cleave dev --once -o {}`", quoted(&self.folder.join("")));
        let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();

        for build in &project.builds {
            let name = &build.handler;
            let Some(path) = self.files.get(name) else {
                return Err(failed!(
                    "`{name}` is not in `{}`; {remedy}",
                    self.folder.display()
                ));
            };

            // Without the output of a build, the file is from another machine.
            let Some(built) = modified(&build.output()) else {
                continue;
            };
            if Some(built) > modified(path) || !Sources::read(&project, build).are_built() {
                obstacles.note(format!(
                    "`{}` may be older than its sources; {remedy}",
                    path.display()
                ));
            }
        }
        Ok(())
    }
}
