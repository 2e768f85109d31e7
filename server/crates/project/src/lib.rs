//! `Project`: a directory whose `cleave.toml` lists the builds of its handlers.
//!
//! [`new`] creates and extends a project, and [`dev`] builds it.
//!
//! Invariants:
//! - No file that the user has written is overwritten.
//! - Nothing here prints. Notices go to a [`Say`].

pub mod dev;
pub mod new;
mod schema_file;
pub mod wit_deps;
pub mod wit_packages;

use std::fs::File;
use std::path::{Path, PathBuf};

use cleave_common::command_error::{Error, failed, usage};
use cleave_common::text;
use cleave_config::{CONFIG_BYTES_MAX, Config, Dev};
use cleave_protocol::HandlerName;

/// The folder of a project in which `cleave dev` keeps its data.
pub const DATA_FOLDER: &str = ".cleave";
/// The data directory of the project's own node, within [`DATA_FOLDER`].
pub const NODE_FOLDER: &str = "node";
/// The same for `cleave dev --shop`.
pub const SHOP_FOLDER: &str = "shop";

/// Configuration file of a project.
pub const CONFIG: &str = "cleave.toml";

/// Tells the user something while the work goes on.
pub type Say = fn(&str);

pub struct Project {
    /// Absolute path of the configuration file.
    pub file: PathBuf,
    /// Directory of the configuration file.
    pub root: PathBuf,
    pub config: Config,
    pub builds: Vec<Build>,
}

/// The build of one handler.
pub struct Build {
    pub handler: HandlerName,
    /// Directory of the handler.
    pub root: PathBuf,
    pub dev: Dev,
    is_chosen: bool,
}

impl Project {
    pub fn load(file: &Path) -> Result<Self, Error> {
        if !file.exists() {
            return Err(no_project(file));
        }
        let config = Config::load(file).map_err(Error::failed)?;
        let absolute = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
        let root = absolute.parent().map(Path::to_owned).unwrap_or_default();
        let mut builds = Vec::<Build>::new();
        for dev in &config.dev {
            let build = Build::new(dev, &root, file)?;
            if let Some(other) = builds.iter().find(|other| other.handler == build.handler) {
                return Err(failed!(
                    "`{}` and `{}` in `{}` both build `{}`; rename one",
                    other.dev.section,
                    dev.section,
                    file.display(),
                    build.handler
                ));
            }
            builds.push(build);
        }
        Ok(Self {
            file: absolute,
            root,
            config,
            builds,
        })
    }

    /// Chooses the handlers to build. No names stand for all.
    pub fn choose(&mut self, names: &[HandlerName]) -> Result<(), Error> {
        if self.builds.is_empty() {
            return Err(failed!(
                "`{}` has no `[dev]`; `cleave new --add NAME` adds a handler with its build",
                self.file.display()
            ));
        }
        if let Some(unknown) = names.iter().find(|name| self.find(name).is_none()) {
            let known = Vec::from_iter(self.builds.iter().map(|build| build.handler.as_str())).join(", ");
            return Err(usage!("the project has no handler `{unknown}`; it has {known}"));
        }
        for build in &mut self.builds {
            build.is_chosen = names.is_empty() || names.contains(&build.handler);
            if build.is_chosen && !build.root.is_dir() {
                return Err(failed!(
                    "there is no directory `{}`; create it, or set `directory` in `{}`",
                    build.root.display(),
                    build.dev.section
                ));
            }
        }
        Ok(())
    }

    /// Returns the chosen builds, in the order of the file.
    pub fn chosen(&self) -> impl Iterator<Item = &Build> {
        self.builds.iter().filter(|build| build.is_chosen)
    }

    pub fn find(&self, handler: &HandlerName) -> Option<&Build> {
        self.builds.iter().find(|build| build.handler == *handler)
    }

    /// Returns the directory for the data of `cleave dev`.
    pub fn data(&self) -> PathBuf {
        self.root.join(DATA_FOLDER)
    }

    /// Returns the text of the configuration file.
    pub fn text(&self) -> Result<String, Error> {
        let file = File::open(&self.file).map_err(text::Error::Read);
        let text = file.and_then(|file| text::read(file, CONFIG_BYTES_MAX));
        text.map_err(|error| failed!("cannot read `{}`: {error}", self.file.display()))
    }

    /// Returns the headers of the sections that configure a node, which are all but the builds.
    pub fn node_sections(&self) -> Vec<String> {
        // `load` has reported the problems of the file.
        let table = self.text().ok().and_then(|text| text.parse::<toml::Table>().ok());
        let mut headers = Vec::new();
        for (key, value) in table.iter().flatten().filter(|(key, _)| *key != "dev") {
            let entries = || value.as_table().into_iter().flatten();
            if entries().all(|(_, value)| value.is_table()) {
                headers.extend(entries().map(|(name, _)| format!("[{key}.{}]", text::escape(name))));
            } else {
                headers.push(format!("[{key}]"));
            }
        }
        headers
    }
}

fn no_project(file: &Path) -> Error {
    let remedy = if Path::new("..").join(file).is_file() {
        "the directory above has one, so run this there"
    } else {
        "run this in the directory of a project, or create one with `cleave new`"
    };
    failed!("there is no `{}`; {remedy}", file.display())
}

impl Build {
    fn new(dev: &Dev, project: &Path, file: &Path) -> Result<Self, Error> {
        let missing = |key: &str| {
            failed!(
                "`{}` has no `{} {key}`; `cleave new` shows a complete example",
                file.display(),
                dev.section
            )
        };
        if dev.build.is_empty() {
            return Err(missing("build"));
        }
        if dev.component.as_os_str().is_empty() {
            return Err(missing("component"));
        }
        let handler = match &dev.handler {
            Some(handler) => handler.clone(),
            None => HandlerName::parse(&project.file_name().unwrap_or_default().to_string_lossy())
                .map_err(|error| failed!("{error}; or set `handler` in `[dev]`"))?,
        };
        Ok(Self {
            handler,
            root: project.join(&dev.directory),
            dev: dev.clone(),
            is_chosen: true,
        })
    }

    /// Returns the folder with the WIT.
    pub fn wit(&self) -> PathBuf {
        self.root.join(&self.dev.wit)
    }

    /// Returns the component or module that the build writes.
    pub fn output(&self) -> PathBuf {
        self.root.join(&self.dev.component)
    }

    /// Returns the files and folders whose changes start a build. Folders in that of the component are output of the
    /// build, so they would start the next one.
    pub fn watched(&self) -> impl Iterator<Item = PathBuf> {
        let output = self
            .dev
            .component
            .parent()
            .filter(|folder| folder.file_name().is_some());
        let is_source = move |folder: &&PathBuf| output.is_none_or(|output| !folder.starts_with(output));
        let paths = self
            .dev
            .watch
            .iter()
            .chain(self.dev.files.values().filter(is_source));
        paths.map(|path| self.root.join(path))
    }

    /// Adds the directory to an error, unless it is that of the project. Paths and remedies refer to it.
    pub fn locate(&self, error: Error) -> Error {
        if self.dev.directory.as_os_str().is_empty() {
            error
        } else {
            failed!("in `{}`: {error}", self.dev.directory.display())
        }
    }
}

#[cfg(test)]
mod tests;
