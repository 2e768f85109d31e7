//! `WitPackages`: the interfaces that a project can import, and the WIT files that it needs for them.
//!
//! A project gets complete interfaces. Of the standards, it gets only those that it uses,
//! because they also refer to files and sockets. Other packages are complete, so that the project can export their
//! interfaces too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cleave_embedded as embedded;
use cleave_protocol::{HandlerName, InterfaceName};
use wit_component::WitPrinter;
use wit_parser::{InterfaceId, PackageId, PackageName, Resolve, SourceMap, WorldItem};

use super::Build;

/// Interface of web services.
pub const HTTP_HANDLER: &str = "wasi:http/incoming-handler";
/// Name of the file in each folder of `wit/deps`.
pub const PACKAGE_FILE: &str = "package.wit";
/// Beginning of the comment above the interfaces of the WebAssembly System Interface.
pub const WASI_NOTE: &str = "// Published by the WASI project";
/// Packages of WASI that are published without a licence.
const WITHOUT_LICENSE: [&str; 2] = ["blobstore", "messaging"];
/// Beginning of the comment above the package of another handler of the project.
pub const COPY_NOTE: &str = "// A copy that `cleave dev` renews.";

/// Parsed WIT packages.
pub struct WitPackages {
    resolve: Resolve,
    /// Packages that handlers of the project define.
    owners: BTreeMap<PackageName, HandlerName>,
}

/// An interface that a project imports.
pub struct Interface {
    /// Name with its version.
    pub id: String,
    pub namespace: String,
    pub package: String,
    pub name: String,
    /// True if the project has another interface with the same name.
    pub is_ambiguous: bool,
    /// Functions, each with the number of its parameters.
    pub functions: Vec<(String, usize)>,
}

impl WitPackages {
    /// Returns the packages of Cleave, of the demo shop and of the published standards.
    pub fn embedded() -> Self {
        let mut folders: BTreeMap<_, SourceMap> = BTreeMap::new();
        let templates = embedded::templates().iter();
        let standards =
            templates.filter(|file| file.path.starts_with("deps/") && file.path.ends_with(".wit"));
        let files = embedded::wit().iter().map(|file| ("", file));
        for (origin, file) in files.chain(standards.map(|file| ("templates", file))) {
            let folder = file.path.rsplit_once('/').map_or("", |(folder, _)| folder);
            folders
                .entry((origin, folder))
                .or_default()
                .push_str(file.path, file.text());
        }
        let mut groups = folders
            .into_values()
            .map(|files| files.parse().expect("the embedded WIT is valid"));
        // The folder with the empty name is the first one.
        let main = groups.next().expect("WIT is embedded");
        let mut resolve = Resolve::new();
        resolve
            .push_groups(main, groups.collect())
            .expect("the embedded WIT has all its dependencies");
        Self {
            resolve,
            owners: BTreeMap::new(),
        }
    }

    /// Adds the packages in the WIT folder of a handler of the project.
    pub fn add_handler(&mut self, build: &Build) -> Result<(), String> {
        self.add_folder(&build.handler, &build.wit())
    }

    /// Adds the packages in the WIT folder of a handler that has no build yet.
    pub fn add_folder(&mut self, handler: &HandlerName, folder: &Path) -> Result<(), String> {
        let (resolve, package) = read_folder(folder)?;
        self.owners
            .insert(resolve.packages[package].name.clone(), handler.clone());
        self.resolve
            .merge(resolve)
            .map(drop)
            .map_err(|error| format!("{error:#}"))
    }

    /// Adds the packages of a handler. `wit` is the text that the API returns for it.
    pub fn add(&mut self, wit: &str) -> Result<(), String> {
        // The text begins with the world, which refers to interfaces of WASI that it does not contain.
        let packages = wit.find("\npackage ").map_or("", |start| &wit[start..]);
        let mut resolve = Resolve::new();
        let text = format!("package cleave:imported;\n{packages}");
        resolve
            .push_str("handler.wit", &text)
            .map_err(|error| resolve.render_error(&error))?;
        self.resolve
            .merge(resolve)
            .map(drop)
            .map_err(|error| format!("{error:#}"))
    }

    /// Changes the version of the WASI interfaces to `0.2.PATCH`, for tools that support only that one.
    pub fn set_wasi_patch(&mut self, patch: u64) {
        let current = self.wasi_version();
        for (_, package) in &mut self.resolve.packages {
            if let Some(version) = &mut package.name.version
                && package.name.namespace == "wasi"
                && version.to_string() == current
            {
                version.patch = patch;
            }
        }
    }

    /// Returns the version of `wasi:http`, which most packages of WASI share.
    pub fn wasi_version(&self) -> String {
        let http = self.resolve.interfaces[self.builtin(HTTP_HANDLER)]
            .package
            .and_then(|package| self.resolve.packages[package].name.version.as_ref());
        http.map_or_else(String::new, ToString::to_string)
    }

    /// Returns one of the interfaces that are always there.
    pub fn builtin(&self, name: &str) -> InterfaceId {
        let name = InterfaceName::parse(name).expect("this is an interface name");
        self.find(&name).expect("the interface is embedded")
    }

    /// Returns an interface that can be used where `name` is asked for. WASI 0.3 comes last, because few tools support
    /// it.
    pub fn find(&self, name: &InterfaceName) -> Option<InterfaceId> {
        let interfaces = self.resolve.interfaces.iter().filter_map(|(id, _)| {
            let found = InterfaceName::parse(&self.resolve.id_of(id)?).ok()?;
            name.covers(&found).then(|| (is_wasi_0_3(found.as_str()), id))
        });
        interfaces.min().map(|(_, id)| id)
    }

    /// Returns those of the interfaces that are known in exactly their version. WASI 0.2 gets the version that they name.
    pub fn find_exactly(&mut self, names: &[(PackageName, String)]) -> Vec<InterfaceId> {
        let wasi = names.iter().filter(|(package, _)| package.namespace == "wasi");
        let mut versions = wasi.filter_map(|(package, _)| package.version.as_ref());
        if let Some(version) = versions.find(|version| version.minor == 2 && version.pre.is_empty()) {
            self.set_wasi_patch(version.patch);
        }
        let found = names.iter().filter_map(|(name, interface)| {
            self.resolve
                .packages
                .iter()
                .filter(|(_, package)| package.name == *name)
                .find_map(|(_, package)| package.interfaces.get(interface).copied())
        });
        found.collect()
    }

    /// Returns the names of all interfaces, without versions.
    pub fn interface_names(&self) -> Vec<String> {
        self.resolve
            .interfaces
            .iter()
            .filter_map(|(id, _)| self.resolve.id_of(id))
            .map(|name| name.split('@').next().unwrap_or_default().to_owned())
            .collect()
    }

    /// Describes an imported interface. `roots` are all interfaces that the project uses itself.
    pub fn describe(&self, id: InterfaceId, roots: &[InterfaceId]) -> Interface {
        let interface = &self.resolve.interfaces[id];
        let package = interface
            .package
            .expect("embedded interfaces belong to a package");
        let package = &self.resolve.packages[package].name;
        let name = interface.name.clone().unwrap_or_default();
        let used = self.with_dependencies(roots);
        let has_name = |other: &&InterfaceId| self.resolve.interfaces[**other].name.as_ref() == Some(&name);
        Interface {
            id: package.interface_id(&name),
            namespace: package.namespace.clone(),
            package: package.name.clone(),
            is_ambiguous: used.iter().filter(has_name).count() > 1,
            functions: interface
                .functions
                .values()
                .filter(|function| function.kind.resource().is_none())
                .map(|function| (function.name.clone(), function.params.len()))
                .collect(),
            name,
        }
    }

    /// Returns the files for a handler that uses the interfaces in `roots`, with their paths below its WIT folder.
    pub fn files(&mut self, roots: &[InterfaceId]) -> Vec<(String, String)> {
        let mut roots = roots.to_vec();
        for id in self.with_dependencies(&roots) {
            let package = self.resolve.interfaces[id]
                .package
                .map(|package| &self.resolve.packages[package]);
            let complete = package.filter(|package| package.name.namespace != "wasi");
            roots.extend(
                complete
                    .into_iter()
                    .flat_map(|package| package.interfaces.values()),
            );
        }
        let used = self.with_dependencies(&roots);
        for (_, package) in &mut self.resolve.packages {
            package.interfaces.retain(|_, id| used.contains(id));
            package.worlds.clear();
        }
        self.resolve
            .packages
            .iter()
            .filter(|(_, package)| !package.interfaces.is_empty())
            .map(|(id, _)| self.file(id))
            .collect()
    }

    fn file(&self, id: PackageId) -> (String, String) {
        let name = &self.resolve.packages[id].name;
        let version = name
            .version
            .as_ref()
            .map_or_else(String::new, |version| format!("-{version}"));
        let path = format!("deps/{}-{}{version}/{PACKAGE_FILE}", name.namespace, name.name);
        let mut printer = WitPrinter::default();
        printer
            .print(&self.resolve, id, &[])
            .expect("a parsed package can be printed");
        let note = match self.owners.get(name) {
            Some(owner) => format!("{COPY_NOTE} Change the original in the handler `{owner}`.\n"),
            None if name.namespace != "wasi" => String::new(),
            None if WITHOUT_LICENSE.contains(&name.name.as_str()) => format!("{WASI_NOTE}.\n"),
            None => format!("{WASI_NOTE} under the Apache License 2.0 with the LLVM exception.\n"),
        };
        (path, format!("{note}{}", printer.output))
    }

    /// Returns the interfaces and all others whose types they use.
    fn with_dependencies(&self, roots: &[InterfaceId]) -> BTreeSet<InterfaceId> {
        let mut used = BTreeSet::new();
        let mut pending = roots.to_vec();
        while let Some(id) = pending.pop() {
            if used.insert(id) {
                pending.extend(self.resolve.interface_direct_deps(id));
            }
        }
        used
    }
}

/// Returns true for an interface of WASI 0.3, which needs async functions.
pub fn is_wasi_0_3(interface: &str) -> bool {
    interface.starts_with("wasi:") && interface.contains("@0.3.")
}

/// Returns the interfaces that the worlds of a handler of the project export. A handler without WIT has none.
pub fn exports(build: &Build) -> Result<Vec<InterfaceName>, String> {
    if !build.wit().exists() {
        return Ok(Vec::new());
    }
    let (resolve, package) = read_folder(&build.wit())?;
    let items = resolve.packages[package]
        .worlds
        .values()
        .flat_map(|world| resolve.worlds[*world].exports.values());
    let names = items.filter_map(|item| match item {
        WorldItem::Interface { id, .. } => InterfaceName::parse(&resolve.id_of(*id)?).ok(),
        _ => None,
    });
    Ok(names.collect())
}

/// Parses the WIT in a folder. The error has the line.
pub fn read_folder(folder: &Path) -> Result<(Resolve, PackageId), String> {
    let mut resolve = Resolve::new();
    match resolve.push_path(folder) {
        Ok((package, _)) => Ok((resolve, package)),
        Err(error) => Err(resolve.render_error(&error)),
    }
}
