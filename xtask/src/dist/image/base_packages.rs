//! `BasePackages`: Debian's packages with the libraries and certificates that the binary needs at run time.
//!
//! They are downloaded for the release of this machine, whose C library the binary was linked with. The image gets only
//! some of their files, but all of their licences, and a list of the packages for programs that search for known
//! vulnerabilities.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::command;
use crate::debian;
use crate::dist::binary::LIBRARIES;
use crate::dist::tree::Tree;
use crate::project::read;

/// The packages of all [`LIBRARIES`], and the certificates of public authorities.
const PACKAGES: [&str; 3] = ["libc6", "libgcc-s1", "ca-certificates"];

/// Program loaders. Every binary names that of its machine with this path.
const LOADERS: [(&str, &str); 2] = [
    ("x86_64", "lib64/ld-linux-x86-64.so.2"),
    ("aarch64", "lib/ld-linux-aarch64.so.1"),
];

/// Folder of the licence of each package.
const DOCUMENTATION: &str = "usr/share/doc";

/// Unpacked packages.
pub struct BasePackages {
    /// Folder with the files of all packages.
    files: PathBuf,
    /// Name and description of each package.
    descriptions: Vec<(String, String)>,
}

impl BasePackages {
    /// Downloads and unpacks the packages below `stage`.
    pub fn download(stage: &Tree) -> Result<Self> {
        debian::update_lists()?;
        let mut packages = Self {
            files: stage.root.join("packages"),
            descriptions: Vec::new(),
        };
        for package in PACKAGES {
            packages.add(package, stage)?;
            // Some packages have no licence, but a link to the folder of another package.
            if let Ok(other) = fs::read_link(packages.files.join(DOCUMENTATION).join(package)) {
                packages.add(&other.to_string_lossy(), stage)?;
            }
        }
        Ok(packages)
    }

    fn add(&mut self, package: &str, stage: &Tree) -> Result<()> {
        let folder = Tree::new(stage.root.join("downloads").join(package))?;
        debian::download(package, &folder.root)?;
        let downloaded = folder.entries()?;
        let file = downloaded
            .first()
            .with_context(|| format!("find the file of `apt-get download {package}`"))?;
        let file = folder.root.join(&file.path);
        let dpkg = |action: &str| {
            let mut dpkg = command::program("dpkg-deb");
            dpkg.arg(action).arg(&file);
            dpkg
        };
        command::run(dpkg("--extract").arg(&self.files))?;
        let description = command::capture_stdout(&mut dpkg("--field"))?;
        self.descriptions.push((package.to_owned(), description));
        Ok(())
    }

    /// Adds the files that a binary for `machine` needs to an image.
    pub fn add_files(&self, image: &Tree, machine: &str) -> Result<()> {
        let loader = LOADERS.iter().find(|(name, _)| *name == machine);
        let (_, loader) = loader.with_context(|| format!("find the program loader of {machine}"))?;
        let folder = format!("lib/{machine}-linux-gnu");
        let libraries = LIBRARIES
            .iter()
            .map(|(library, _)| format!("{folder}/{library}"))
            .filter(|path| !path.contains("/ld-linux"));
        for path in libraries.chain([(*loader).to_owned()]) {
            let name = path.rsplit('/').next().unwrap_or(&path);
            image.add_program(&path, self.read_library(&folder, name)?)?;
        }
        image.add("etc/ssl/certs/ca-certificates.crt", self.certificates()?)?;
        for package in PACKAGES {
            let license = format!("{DOCUMENTATION}/{package}/copyright");
            image.add(&license, read(&self.files.join(&license))?)?;
        }
        for (package, description) in &self.descriptions {
            image.add(&format!("var/lib/dpkg/status.d/{package}"), description)?;
        }
        // The release, without which the versions of the packages mean nothing.
        image.add("etc/os-release", read(Path::new("/etc/os-release"))?)
    }

    fn read_library(&self, folder: &str, name: &str) -> Result<Vec<u8>> {
        // From Debian 13 on, all libraries are below `usr`.
        let places = ["", "usr"].map(|parent| self.files.join(parent).join(folder).join(name));
        let found = places.iter().find(|path| path.exists());
        let path = found.with_context(|| format!("find `{name}` in Debian's packages"))?;
        read(path)
    }

    /// Returns all certificates in one text, as `update-ca-certificates` writes them.
    fn certificates(&self) -> Result<Vec<u8>> {
        let folder = self.files.join("usr/share/ca-certificates/mozilla");
        let entries = fs::read_dir(&folder).with_context(|| format!("list {}", folder.display()))?;
        let paths: std::io::Result<Vec<PathBuf>> = entries.map(|entry| Ok(entry?.path())).collect();
        let mut paths = paths?;
        paths.sort();
        let mut text = Vec::new();
        for path in &paths {
            text.extend(read(path)?.trim_ascii());
            text.push(b'\n');
        }
        ensure!(!text.is_empty(), "{} is empty", folder.display());
        Ok(text)
    }
}
