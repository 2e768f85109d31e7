//! `cargo xtask image`: makes a container image in the OCI format, without a container engine.
//!
//! The image has the stripped binary with its licences, and the files that it needs from Debian: its libraries, and the
//! certificates of public authorities. There is no shell and no package manager in it. Containers run as an ordinary
//! user and store their data in `/data`.

mod archive;
mod base_packages;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use serde_json::json;

use self::archive::Image;
use self::base_packages::BasePackages;
use super::tree::Tree;
use super::{Content, DEBIAN, add_own_licenses, add_third_party_licenses, check_requirements, content};
use crate::progress::Progress;
use crate::project::Project;
use crate::server;

/// Details for `cargo xtask image --help`.
pub const HELP: &str = "\
Builds the server and writes target/image/cleave-VERSION-ARCHITECTURE.tar, a container image in the
OCI format. To use it:
  docker load --input FILE              then run `cleave:VERSION`; `podman load` works too
  skopeo copy oci-archive:FILE docker://registry.example.org/cleave:VERSION

The image has the stripped binary, the libraries that it needs, CA certificates and licences, but no
shell. Libraries and certificates come from Debian's packages for the release of this machine. So
the command needs Debian or a relative, but no container engine and no root rights. The binary is
that of `cargo xtask dist`, whose help describes the build.

The same sources, binary and packages give the same image. Files have the time of the commit, or
SOURCE_DATE_EPOCH. See docs/install.md for the use of the image.";

/// User of the containers, without any rights on the machine.
const USER: &str = "65532:65532";

pub fn run(project: &Project, options: &server::CompactOptions) -> Result<()> {
    check_requirements(project)?;
    let mut steps = Progress::new(3);
    let base = steps.run("Download the base packages", || ImageBase::download(project))?;
    let binary = steps.run("Build the server", || server::build_compact(project, options))?;
    steps.run("Create the image", || base.pack(project, &binary))?;
    Ok(())
}

/// The downloaded part of an image.
pub struct ImageBase {
    stage: Tree,
    packages: BasePackages,
}

impl ImageBase {
    pub fn download(project: &Project) -> Result<Self> {
        let stage = Tree::new(project.target.join("image-stage"))?;
        let packages = BasePackages::download(&stage)?;
        Ok(Self { stage, packages })
    }

    /// Writes the image and returns its path.
    pub fn pack(self, project: &Project, binary: &Path) -> Result<PathBuf> {
        let Self { stage, packages } = &self;
        let content = content(project, stage, binary)?;
        let files = files(project, stage, &content, packages)?;
        let architecture = content.binary.requirements.debian_architecture;
        let image = Image {
            version: &content.version,
            // Both have the same names in Debian and in OCI's format.
            architecture,
            settings: json!({
                "User": USER,
                "WorkingDir": "/",
                "Entrypoint": ["/usr/bin/cleave"],
                // Requests come from outside the container.
                "Cmd": ["up", "--ingress", "0.0.0.0:8080"],
                "ExposedPorts": {"8080/tcp": {}},
                "Env": ["PATH=/usr/bin"],
            }),
            time: content.time,
        };
        let folder = Tree::new(project.target.join("image"))?;
        let name = format!("cleave-{}-{architecture}.tar", content.version);
        let archive = Tree::new(stage.root.join("archive"))?;
        folder.add(&name, image.pack(&files, &archive)?)?;
        fs::remove_dir_all(&stage.root).context("remove the stage of the image")?;
        let file = folder.root.join(name);
        super::print_file(project, &file)?;
        Ok(file)
    }
}

/// Returns the files of the image.
fn files(project: &Project, stage: &Tree, content: &Content, packages: &BasePackages) -> Result<Tree> {
    let files = Tree::new(stage.root.join("files"))?;
    files.add_program("usr/bin/cleave", fs::read(&content.binary.path)?)?;
    add_third_party_licenses(&files, &DEBIAN, project, content)?;
    add_own_licenses(&files, "usr/share/doc/cleave", project)?;
    packages.add_files(&files, content.binary.requirements.machine)?;
    // Debian's order. Without this file, /etc/hosts would come last.
    files.add("etc/nsswitch.conf", "hosts: files dns\n")?;
    // Containers may also run as another user.
    for folder in ["data", "tmp"] {
        files.add_shared_folder(folder)?;
    }
    Ok(files)
}
