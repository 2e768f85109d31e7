//! `cargo xtask dist`: makes an archive for any Linux, and packages for Debian, PyPI and npm, in `target/dist`.
//!
//! All contain the same stripped binary, and the licences of all included software. The same sources and binary give
//! identical packages. Embedded files that are older than their sources are an error. [`Layout`] defines the install
//! locations; static files are in `packaging/`. `cargo xtask test` packs the binary under test, which is larger.

mod binary;
mod debian_package;
mod dependencies;
pub mod image;
mod licenses;
mod npm;
mod tree;
mod wheel;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::format::size;
use anyhow::{Context, Result, ensure};

use self::binary::{Binary, Requirements};
use self::licenses::{Licenses, StandardTexts};
use self::tree::Tree;
pub use self::tree::{GZIP_LEVEL, gz};
pub use self::wheel::WHEEL;
use crate::embedded::{self, Part};
use crate::progress::{Progress, print_detail};
use crate::project::Project;
use crate::server::{self, CompactOptions};
use crate::{command, needs};

/// Details for `cargo xtask dist --help`.
pub const HELP: &str = "\
Builds the server and writes to target/dist:
  cleave_cli-VERSION-….whl             for pip and uv
  cleave-cli-VERSION.tgz               for npm: the command
  cleave-cli-linux-CPU-VERSION.tgz     for npm: the binary
  cleave_VERSION_ARCHITECTURE.deb      for Debian and its derivatives
  cleave-VERSION-MACHINE-linux.tar.gz  for any Linux
  SHA256SUMS                           checksums of all

The binary runs with glibc 2.28 or newer. The last two packages also have manual pages, completions
for bash, zsh and fish, and systemd units. Builds with the same --pgo are reproducible: files have
the time of the commit, or SOURCE_DATE_EPOCH.

The binary is optimized as a whole. This takes much longer than `cargo xtask build` and needs
several GB of memory. With CARGO_PROFILE_COMPACT_LTO=thin it needs less.

Needs `strip`, `objdump`, coreutils, npm and python3. Zig, cargo-zigbuild and wheel are installed
from PyPI below target. See docs/install.md for the installation.";

pub const CHECKSUMS: &str = "SHA256SUMS";

/// Name in PyPI and npm, where `cleave` belongs to others.
pub const REGISTRY_NAME: &str = "cleave-cli";
const SUMMARY: &str = "Run modules together or apart, trace every call, and measure what a split costs";
const DESCRIPTION: &str = include_str!("../../packaging/description.md");
const LICENSE: &str = env!("CARGO_PKG_LICENSE");

/// Content of all packages.
struct Content {
    version: String,
    binary: Binary,
    /// Modification time of every file, in seconds since 1970.
    time: u64,
    manual: PathBuf,
    third_party: String,
}

/// Install locations of a package.
struct Layout {
    /// Parent folder of `bin`, `lib` and `share`.
    prefix: &'static str,
    zsh: &'static str,
    /// Path of the installed binary, used by the service file.
    installed: &'static str,
    /// True if manual pages and long texts are compressed, as Debian requires.
    is_compressed: bool,
}

const ARCHIVE: Layout = Layout {
    prefix: "",
    zsh: "site-functions",
    installed: "/usr/local/bin/cleave",
    is_compressed: false,
};

const DEBIAN: Layout = Layout {
    prefix: "usr/",
    zsh: "vendor-completions",
    installed: "/usr/bin/cleave",
    is_compressed: true,
};

impl Layout {
    /// Adds a manual page or a long text. `path` is relative to the prefix.
    fn add_text(&self, tree: &Tree, path: &str, text: &[u8]) -> Result<()> {
        let path = format!("{}{path}", self.prefix);
        if self.is_compressed {
            tree.add(&format!("{path}.gz"), gz(text)?)
        } else {
            tree.add(&path, text)
        }
    }
}

pub fn run(project: &Project, options: &CompactOptions) -> Result<()> {
    check_requirements(project)?;
    needs::find(project, "npm")?;

    let mut steps = Progress::new(2);
    let binary = steps.run("Build the server", || server::build_compact(project, options))?;
    steps.run("Create the packages", || pack(project, &binary).map(drop))
}

/// Fails early if the binary cannot be built, or would contain old files.
pub fn check_requirements(project: &Project) -> Result<()> {
    server::check_c_compiler()?;
    let stale: Vec<&str> = embedded::stale(project)?.into_iter().map(Part::name).collect();
    ensure!(
        stale.is_empty(),
        "server/crates/embedded/{} is older than its sources: run `cargo xtask build` and commit the changed files",
        stale.join(" and server/crates/embedded/")
    );
    Ok(())
}

/// Packs a binary, and returns the folder of the packages.
pub fn pack(project: &Project, binary: &Path) -> Result<PathBuf> {
    let folder = Tree::new(project.target.join("dist"))?.root;
    let stage = Tree::new(project.target.join("dist-stage"))?;
    let content = content(project, &stage, binary)?;
    let names = [
        archive(project, &stage, &content, &folder)?,
        debian(project, &stage, &content, &folder)?,
        wheel::pack(project, &stage, &content, &folder)?,
        npm::pack_launcher(project, &stage, &content, &folder)?,
        npm::pack_binary(project, &stage, &content, &folder)?,
    ];
    let sums = command::capture_stdout(command::program("sha256sum").current_dir(&folder).args(&names));
    fs::write(
        folder.join(CHECKSUMS),
        sums.context("checksums are made by coreutils")?,
    )?;
    report(project, &folder, &names, &content.binary)?;
    fs::remove_dir_all(&stage.root).context("remove the stage of the packages")?;
    Ok(folder)
}

fn report(project: &Project, folder: &Path, names: &[String], binary: &Binary) -> Result<()> {
    for name in names {
        print_file(project, &folder.join(name))?;
    }
    let Requirements { machine, glibc, .. } = &binary.requirements;
    print_detail(&format!(
        "for Linux on {machine} with glibc {glibc} or newer; the binary size is {}",
        size(fs::metadata(&binary.path)?.len())
    ));
    Ok(())
}

/// Prints the path and the size of a result.
pub fn print_file(project: &Project, file: &Path) -> Result<()> {
    let bytes = fs::metadata(file)?.len();
    print_detail(&format!("{}  {}", project.relative(file), size(bytes)));
    Ok(())
}

fn content(project: &Project, stage: &Tree, binary: &Path) -> Result<Content> {
    let binary = binary::strip(binary, stage.prepare_path("cleave")?)?;
    let version = command::capture_stdout(command::program(&binary.path).arg("--version"))?;
    let version = version
        .split_whitespace()
        .nth(1)
        .context("read the version of the binary")?;
    let manual = stage.root.join("man");
    command::run(command::program(&binary.path).arg("man").arg(&manual))?;
    Ok(Content {
        version: version.to_owned(),
        time: time(project)?,
        manual,
        third_party: third_party(project, binary.requirements.machine)?,
        binary,
    })
}

/// Returns SOURCE_DATE_EPOCH, or the time of the commit.
fn time(project: &Project) -> Result<u64> {
    if let Some(time) = std::env::var_os("SOURCE_DATE_EPOCH") {
        let time = time.to_string_lossy().parse::<u64>();
        return time.context("SOURCE_DATE_EPOCH is not a number of seconds");
    }
    let mut git = command::program("git");
    git.current_dir(&project.root).args(["log", "-1", "--format=%ct"]);
    if let Some(time) = command::capture_stdout(&mut git)
        .ok()
        .and_then(|time| time.trim().parse().ok())
    {
        return Ok(time);
    }
    print_detail("not a git repository: set SOURCE_DATE_EPOCH to make the packages reproducible");
    let changed = fs::metadata(project.root.join("Cargo.lock"))?.modified()?;
    Ok(changed.duration_since(SystemTime::UNIX_EPOCH)?.as_secs())
}

/// Returns the licences of all third-party software in the binary.
fn third_party(project: &Project, machine: &str) -> Result<String> {
    let standard = StandardTexts::read(&project.root)?;
    let mut licenses = Licenses::default();
    let dependencies = dependencies::compiled_in(project, machine)?;
    for dependency in &dependencies {
        licenses.add_dependency(dependency, &standard)?;
    }
    let fonts = licenses.add_folder("fonts of the web UI", &project.root.join("web-ui/font"))?;
    ensure!(fonts > 0, "web-ui/font has no licence file");
    print_detail(&format!(
        "licences of {} packages and {fonts} fonts",
        dependencies.len()
    ));
    Ok(licenses.text())
}

/// Returns the notices of Rust's standard library from the toolchain. Every binary contains this library.
fn standard_library(project: &Project) -> Result<Vec<u8>> {
    let sysroot = command::capture_stdout(server::rustc(project).args(["--print", "sysroot"]))?;
    let path = Path::new(sysroot.trim()).join("share/doc/rust/COPYRIGHT-library.html");
    fs::read(&path).with_context(|| {
        format!(
            "read the licences of Rust's standard library in {}",
            path.display()
        )
    })
}

/// Adds the files that the archive and the Debian package have.
fn add_common_files(tree: &Tree, layout: &Layout, project: &Project, content: &Content) -> Result<()> {
    let prefix = layout.prefix;
    let program = fs::read(&content.binary.path)?;
    tree.add_program(&format!("{prefix}bin/cleave"), program)?;
    for page in fs::read_dir(&content.manual)? {
        let page = page?;
        let path = format!("share/man/man1/{}", page.file_name().display());
        layout.add_text(tree, &path, &fs::read(page.path())?)?;
    }
    for (shell, path) in [
        ("bash", "bash-completion/completions/cleave".to_owned()),
        ("zsh", format!("zsh/{}/_cleave", layout.zsh)),
        ("fish", "fish/vendor_completions.d/cleave.fish".to_owned()),
    ] {
        let script =
            command::capture_stdout(command::program(&content.binary.path).args(["completions", shell]))?;
        tree.add(&format!("{prefix}share/{path}"), script)?;
    }
    for unit in ["cleave.service", "cleave-machine.service"] {
        let text = project
            .read(&format!("packaging/{unit}"))?
            .replace(DEBIAN.installed, layout.installed);
        tree.add(&format!("{prefix}lib/systemd/system/{unit}"), text)?;
    }
    let keys = project.read("examples/cleave.toml")?;
    tree.add(&format!("{prefix}share/doc/cleave/examples/cleave.toml"), keys)?;
    add_third_party_licenses(tree, layout, project, content)
}

/// Adds all licences of the binary to a folder.
fn add_licenses(tree: &Tree, folder: &str, project: &Project, content: &Content) -> Result<()> {
    tree.add(
        &format!("{folder}/third-party-licenses.txt"),
        &content.third_party,
    )?;
    tree.add(
        &format!("{folder}/rust-standard-library.html"),
        standard_library(project)?,
    )?;
    add_own_licenses(tree, folder, project)
}

/// Adds the licences of all third-party software in the binary, where a system has its documentation.
fn add_third_party_licenses(
    tree: &Tree,
    layout: &Layout,
    project: &Project,
    content: &Content,
) -> Result<()> {
    let folder = "share/doc/cleave";
    let packages = content.third_party.as_bytes();
    layout.add_text(tree, &format!("{folder}/third-party-licenses.txt"), packages)?;
    let standard_library = standard_library(project)?;
    layout.add_text(
        tree,
        &format!("{folder}/rust-standard-library.html"),
        &standard_library,
    )
}

/// Adds the licences of Cleave to a folder.
fn add_own_licenses(tree: &Tree, folder: &str, project: &Project) -> Result<()> {
    for license in ["LICENSE-MIT", "LICENSE-APACHE"] {
        tree.add(&format!("{folder}/{license}"), project.read(license)?)?;
    }
    Ok(())
}

/// Makes `cleave-VERSION-MACHINE-linux.tar.gz`.
fn archive(project: &Project, stage: &Tree, content: &Content, folder: &Path) -> Result<String> {
    let tree = Tree::new(stage.root.join("archive"))?;
    add_common_files(&tree, &ARCHIVE, project, content)?;
    let Content {
        version,
        binary: Binary { requirements, .. },
        ..
    } = content;
    let readme = project
        .read("packaging/README.md")?
        .replace("VERSION", version)
        .replace("MACHINE", requirements.machine)
        .replace("GLIBC", &requirements.glibc.to_string());
    tree.add("README.md", readme)?;
    tree.add(
        "share/doc/cleave/cleave.toml",
        project.read("packaging/cleave.toml")?,
    )?;
    add_own_licenses(&tree, "share/doc/cleave", project)?;
    let name = format!("cleave-{version}-{}-linux", requirements.machine);
    let archive = format!("{name}.tar.gz");
    fs::write(
        folder.join(&archive),
        tree.tar_gz(&format!("{name}/"), content.time)?,
    )?;
    Ok(archive)
}

/// Makes `cleave_VERSION_ARCHITECTURE.deb`.
fn debian(project: &Project, stage: &Tree, content: &Content, folder: &Path) -> Result<String> {
    let tree = Tree::new(stage.root.join("debian"))?;
    add_common_files(&tree, &DEBIAN, project, content)?;
    let own = |name: &str| project.read(&format!("packaging/debian/{name}"));
    tree.add("etc/cleave/cleave.toml", project.read("packaging/cleave.toml")?)?;
    let documentation = "usr/share/doc/cleave";
    tree.add(&format!("{documentation}/README.Debian"), own("README.Debian")?)?;
    let license = project.read("LICENSE-MIT")?;
    let copyright = format!("{}{}", own("copyright")?, as_field(&license));
    tree.add(&format!("{documentation}/copyright"), copyright)?;
    let changes = project.read("CHANGELOG.md")?;
    tree.add(&format!("{documentation}/changelog.gz"), gz(changes.as_bytes())?)?;
    let version = debian_package::version(&content.version);
    let changes = debian_changelog(&version, content.time)?;
    tree.add(
        &format!("{documentation}/changelog.Debian.gz"),
        gz(changes.as_bytes())?,
    )?;

    let control = Tree::new(stage.root.join("control"))?;
    for script in ["postinst", "prerm", "postrm"] {
        control.add_program(script, own(script)?)?;
    }
    let requirements = &content.binary.requirements;
    let package = debian_package::pack(&tree, &control, &version, requirements, content.time)?;
    let name = format!("cleave_{version}_{}.deb", requirements.debian_architecture);
    fs::write(folder.join(&name), package)?;
    Ok(name)
}

/// Returns Debian's changelog, which covers only the package itself.
fn debian_changelog(version: &str, time: u64) -> Result<String> {
    let mut date = command::program("date");
    date.env("LC_ALL", "C")
        .args(["--utc", "--rfc-email", "--date", &format!("@{time}")]);
    let date = command::capture_stdout(&mut date)?;
    let maintainer = debian_package::MAINTAINER;
    Ok(format!(
        "cleave ({version}) unstable; urgency=medium\n\n  * Built by `cargo xtask dist`; see changelog.gz for the changes.\n\n \
         -- {maintainer}  {date}"
    ))
}

/// Formats text as the continuation of a field in Debian's control files.
fn as_field(text: &str) -> String {
    let lines = text.lines().map(
        |line| {
            if line.is_empty() { " .\n".to_owned() } else { format!(" {line}\n") }
        },
    );
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_units_name_the_packaged_binary() {
        for (unit, command) in [
            (include_str!("../../packaging/cleave.service"), "up"),
            (include_str!("../../packaging/cleave-machine.service"), "join"),
        ] {
            let start = format!("ExecStart={} {command} ", DEBIAN.installed);
            assert!(unit.contains(&start), "{unit}");
        }
    }

    #[test]
    fn empty_lines_of_a_field_are_dots() {
        assert_eq!(as_field("a\n\nb"), " a\n .\n b\n");
    }
}
