//! The folders of a handler: `files` in `[handler.NAME]` and `[dev]`, `temp_folder` and `data_folder`.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use cleave_common::toml_document::Section;
use cleave_common::toml_document::values::{path, text};
use cleave_protocol::builtin::settings::HandlerSettings;
use cleave_protocol::{FolderGrant, HandlerName, MachineName};
use cleave_runtime::files::{FolderSources, check_guest_path};

use super::Config;
use super::quantity::{bytes, bytes_within};

/// Folder of the data directory that has the data folder of each handler.
pub const DATA_FOLDERS: &str = "files";
/// Size of a writable folder in bytes.
const FOLDER_BYTES: RangeInclusive<u64> = 64 << 10..=1 << 40;

/// Reads the key `files`.
pub(super) fn read_only(section: &mut Section<'_, '_>) -> FolderSources {
    let mut folders = FolderSources::new();
    for (guest_path, folder) in section.entries("files", path) {
        match check_guest_path(&guest_path.value) {
            Ok(()) => _ = folders.insert(guest_path.value, folder),
            Err(reason) => section.report_at(&guest_path, reason),
        }
    }
    folders
}

/// Reads `"none"`, a size, or a table with `size` and `path`. `path` is the default of the latter.
pub(super) fn writable(section: &mut Section<'_, '_>, key: &'static str, path: &str) -> Option<FolderGrant> {
    let mut path = path.to_owned();
    let bytes_max = if section.item(key).is_some_and(|item| item.value().is_table()) {
        let mut table = section.section(key)?;
        table.set(
            "path",
            &mut path,
            text(|path| check_guest_path(path).map(|()| path.to_owned())),
        );
        table.check_keys(&["size", "path"], "");
        table.required("size")?.read(bytes(FOLDER_BYTES))?
    } else {
        let size = |text: &str| {
            (text != "none")
                .then(|| bytes_within(text, &FOLDER_BYTES))
                .transpose()
        };
        section.get(key, text(size))??
    };
    Some(FolderGrant { path, bytes_max })
}

/// Gives handlers with a data folder one instance, and reports settings that contradict data on home's machine. Call
/// it when all sections are read.
pub(super) fn check_local_data(root: &Section<'_, '_>, config: &mut Config) {
    let handlers = root
        .item("handler")
        .filter(|item| item.value().is_table())
        .and_then(|item| item.section());
    for (name, item) in handlers.iter().flat_map(Section::items) {
        let Some(handler) = HandlerName::parse(name)
            .ok()
            .filter(|name| config.has_local_data(name))
        else {
            continue;
        };
        let Some(section) = item.section() else { continue };
        let has_folder = config.grants(&handler).data_folder.is_some();
        let (key, data) = if has_folder {
            ("data_folder", "data folder")
        } else {
            ("databases", "SQLite database")
        };
        let report = |key: &str, reason: String| section.item(key).inspect(|item| item.report(reason));
        if config.store.is_some() {
            let remedy = "keep the data in Postgres, or remove [store]";
            report(
                key,
                format!(
                    "a {data} is on one machine, but with [store] another one can become the home node; {remedy}"
                ),
            );
        }
        if config
            .machines
            .get(&handler)
            .is_some_and(|machines| !machines.contains(&MachineName::home()))
        {
            report(
                "machines",
                format!("the {data} is on the machine of the home node; add \"home\", or remove `machines`"),
            );
        }
        if let Some(limits) = config.handlers.get_mut(&handler).filter(|_| has_folder) {
            let replicas = config.placement.replicas.get(&handler).copied().unwrap_or(1);
            for (key, count) in [
                ("instances", limits.instances_max),
                ("warm", limits.warm),
                ("replicas", replicas),
            ] {
                if count > 1 {
                    let reason = "only one instance can use a `data_folder`, because WASI has no file locks";
                    report(
                        key,
                        format!("{reason}; remove `{key}`, or keep the data in a database"),
                    );
                }
            }
            limits.instances_max = 1;
        }
    }
}

/// Returns true if a folder is in a data directory, but not in the data folder of a handler. It need not exist yet.
pub(super) fn is_private(folder: &Path, data: &Path) -> bool {
    let folder = folder.ancestors().find_map(|folder| folder.canonicalize().ok());
    folder
        .zip(data.canonicalize().ok())
        .is_some_and(|(folder, data)| {
            let is_of_handler = folder
                .parent()
                .is_some_and(|parent| parent.starts_with(data.join(DATA_FOLDERS)));
            folder.starts_with(data) && !is_of_handler
        })
}

impl Config {
    /// Returns true if a handler has data in files on home's machine.
    pub fn has_local_data(&self, handler: &HandlerName) -> bool {
        self.grants(handler).data_folder.is_some() || self.uses_embedded_database(handler)
    }

    /// Returns the machines on which handlers may run in a cluster.
    pub fn machine_rules(&self) -> BTreeMap<HandlerName, Vec<MachineName>> {
        let tied = self
            .handlers
            .keys()
            .filter(|handler| self.has_local_data(handler));
        let mut rules = self.machines.clone();
        rules.extend(tied.map(|handler| (handler.clone(), vec![MachineName::home()])));
        rules
    }

    /// Adds the paths of data folders in a data directory to the settings of their handlers.
    pub fn locate_data_folders(
        &self,
        settings: &mut BTreeMap<HandlerName, HandlerSettings>,
        data: &Path,
    ) -> io::Result<()> {
        for (handler, settings) in settings {
            if self.grants(handler).data_folder.is_some() {
                let path = std::path::absolute(data.join(DATA_FOLDERS).join(handler.as_str()))?
                    .into_os_string()
                    .into_string();
                settings.data_folder =
                    path.map_err(|_| io::Error::other("the path of the data directory is not UTF-8"))?;
            }
        }
        Ok(())
    }

    /// Fails if `files` of a handler would give it the keys or databases in a data directory.
    pub fn check_handler_files(&self, data: &Path) -> anyhow::Result<()> {
        // Hidden folders are left out.
        let contains_data = |folder: &Path| {
            let data = data.canonicalize().ok()?;
            let mut names = data.strip_prefix(folder.canonicalize().ok()?).ok()?.iter();
            Some(names.all(|name| !name.as_encoded_bytes().starts_with(b".")))
        };
        for handler in self.files.keys() {
            for folder in self.folder_sources(handler).values() {
                anyhow::ensure!(
                    !is_private(folder, data) && contains_data(folder) != Some(true),
                    "`{handler}` could read the data directory through `{}`; change `files` in [handler.{handler}]",
                    folder.display()
                );
            }
        }
        Ok(())
    }

    /// Returns the folders that are added to the component of a handler when it is loaded.
    pub fn folder_sources(&self, handler: &HandlerName) -> FolderSources {
        let folders = self.files.get(handler).into_iter().flatten();
        folders
            .map(|(path, folder)| (path.clone(), self.resolve_path(folder)))
            .collect()
    }

    /// Returns the folder whose WIT has the comments for the component of a handler.
    pub fn wit_folder(&self, handler: &HandlerName) -> Option<PathBuf> {
        self.wit_folders
            .get(handler)
            .map(|folder| self.resolve_path(folder))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORE: &str = "[store]\nengine = \"env:URL\"\nsecret = \"env:SECRET\"";

    #[test]
    fn local_data_ties_a_handler_to_home() {
        let text = "[handler.a]\ndata_folder = { size = \"1GiB\", path = \"/var\" }\nmachines = [\"home\", \"b\"]\n\
                    [handler.b]\ndatabases = [\"own\"]\n[handler.c]\ndatabases = [\"far\"]\ntemp_folder = \"1MiB\"\n\
                    [database.own]\n[database.far]\nurl = \"env:URL\"";
        let config = Config::parse(text).unwrap();
        let [a, b] = ["a", "b"].map(|name| HandlerName::parse(name).unwrap());
        assert_eq!(config.grants(&a).data_folder.unwrap().path, "/var");
        assert_eq!([&a, &b].map(|name| config.limits(name).instances_max), [1, 64]);
        assert_eq!(
            config.machine_rules(),
            [a, b].map(|name| (name, vec![MachineName::home()])).into()
        );
    }

    #[test]
    fn contradictions_are_refused_with_the_reason() {
        let folder = "data_folder = \"1GiB\"";
        let database = "databases = [\"own\"]";
        for (first, second, reason) in [
            (
                folder,
                "instances = 2",
                "WASI has no file locks; remove `instances`",
            ),
            (folder, "replicas = 2", "remove `replicas`"),
            (
                folder,
                "machines = [\"b\"]",
                "the data folder is on the machine of the home node",
            ),
            (
                database,
                "machines = [\"b\"]",
                "the SQLite database is on the machine of the home node",
            ),
            (folder, STORE, "another one can become the home node"),
            (database, STORE, "another one can become the home node"),
            ("temp_folder = { path = \"/t\" }", "", "`size` is missing"),
            ("temp_folder = \"1KiB\"", "", "write 64KiB to 1TiB"),
            ("files = { app = \"src\" }", "", "not a path for a folder"),
        ] {
            let problems =
                Config::parse(&format!("[database.own]\n[handler.a]\n{first}\n{second}")).unwrap_err();
            assert!(
                problems.len() == 1 && problems[0].reason.contains(reason),
                "{problems:?}"
            );
        }
    }

    #[test]
    fn a_project_can_still_have_a_handler_named_files() {
        let builds = Config::parse("[dev.files]\nbuild = [\"make\"]\nfiles = { \"/app\" = \"src\" }")
            .unwrap()
            .dev;
        assert_eq!(
            (builds.len(), builds[0].section.as_str(), builds[0].files.len()),
            (1, "[dev.files]", 1)
        );
    }
}
