//! Tests the packages of `cargo xtask dist`: installs them into an empty root, runs them as an ordinary user and
//! removes them completely.
//!
//! `cargo xtask test` builds them from the binary under test and sets their folder in CLEAVE_PACKAGES.

mod registries;

use std::fs::{self, Permissions};
use std::io::Read as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::demo::{DemoProcess, Shop};
use crate::support::{CommandOutput, Slot, finish};

/// User `nobody`, which has the fewest permissions.
const ORDINARY_USER: u32 = 65534;

/// An empty root file system that every user can read.
struct Root {
    directory: TempDir,
    _slot: Slot,
}

impl Root {
    fn new() -> Self {
        let slot = Slot::take();
        let directory = tempfile::tempdir().expect("a directory");
        let root = Self {
            directory,
            _slot: slot,
        };
        set_mode(&root.path(""), 0o755);
        for (folder, mode) in [("system", 0o755), ("home", 0o555), ("tmp", 0o1777)] {
            fs::create_dir(root.path(folder)).expect("a directory");
            set_mode(&root.path(folder), mode);
        }
        root
    }

    fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    /// Returns a path below the folder in which packages are installed.
    fn system(&self, path: &str) -> PathBuf {
        self.path("system").join(path)
    }

    /// Returns the paths of all installed files.
    fn files(&self) -> Vec<String> {
        let mut files = Vec::new();
        list(&self.path("system"), &mut files);
        let root = self.path("system");
        let inside = files
            .iter()
            .map(|file| file.strip_prefix(&root).expect("it was found there"));
        let mut inside: Vec<_> = inside.map(|file| file.display().to_string()).collect();
        inside.sort();
        inside
    }

    /// Returns a command of the installed binary, run by a user who can write only to the temporary directory.
    fn command(&self, binary: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.system(binary));
        command
            .args(arguments)
            .current_dir(self.path("home"))
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .env("HOME", self.path("home"))
            .env("TMPDIR", self.path("tmp"))
            .stdin(Stdio::null());
        if is_root() {
            command.uid(ORDINARY_USER).gid(ORDINARY_USER);
        }
        command
    }

    /// Runs the demo shop, buys something together and apart, and finds the traces. Then checks that no files are left.
    #[track_caller]
    fn try_demo(&self, binary: &str) {
        let shop = Shop::open(self.command(binary, &["demo", "--no-open"]));
        assert_eq!(shop.buy(1).summary.placement, "together");
        shop.buy_apart(|arguments| self.command(binary, arguments));
        let (status, output) = shop.running.stop_with_signal(libc::SIGINT);
        assert!(status.success(), "{status}:\n{output}");
        let left = fs::read_dir(self.path("tmp")).expect("it is there").count();
        assert_eq!(left, 0, "the demo left something:\n{output}");
    }

    /// Starts the command of the systemd unit with its paths in this root and on free ports.
    #[track_caller]
    fn try_service(&self, unit: &str) {
        let unit = fs::read_to_string(self.system(unit)).expect("the unit is installed");
        let line = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/"));
        let mut words = line.expect("the unit starts something").split(' ');
        let mut command = Command::new(self.system(words.next().expect("a program")));
        for word in words {
            match word.strip_prefix('/') {
                Some(path) => command.arg(self.system(path)),
                None => command.arg(word),
            };
        }
        command
            .args(["--ui", "127.0.0.1:0", "--ingress", "127.0.0.1:0"])
            .stdin(Stdio::null());
        let mut running = DemoProcess::start(command);
        running.wait_for_output("Cleave   http://");
        let (status, output) = running.stop_with_signal(libc::SIGTERM);
        assert!(status.success(), "{status}:\n{output}");
    }
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("it is ours");
}

fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

fn list(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("the folder can be read").flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            list(&entry.path(), files);
        } else {
            files.push(entry.path());
        }
    }
}

fn packages() -> PathBuf {
    let default = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/dist");
    std::env::var_os("CLEAVE_PACKAGES").map_or(default, PathBuf::from)
}

/// Returns the package with this suffix.
#[track_caller]
fn package(end: &str) -> PathBuf {
    let folder = packages();
    let entries = fs::read_dir(&folder).into_iter().flatten().flatten();
    let mut found = entries
        .map(|entry| entry.path())
        .filter(|path| path.to_string_lossy().ends_with(end));
    found.next().unwrap_or_else(|| {
        panic!(
            "no package `*{end}` in `{}`: run `cargo xtask dist`, or set CLEAVE_PACKAGES to the folder that it filled",
            folder.display()
        )
    })
}

fn run(program: &str, directory: &Path, arguments: &[&str]) -> CommandOutput {
    let mut command = Command::new(program);
    finish(
        command
            .args(arguments)
            .current_dir(directory)
            .stdin(Stdio::null()),
    )
}

/// Reads a text file, which may be compressed.
#[track_caller]
fn text(path: &Path) -> String {
    let bytes = fs::read(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    if !path.to_string_lossy().ends_with(".gz") {
        return String::from_utf8(bytes).expect("it is text");
    }
    let mut text = String::new();
    let read = flate2::read::GzDecoder::new(bytes.as_slice()).read_to_string(&mut text);
    read.expect("it is compressed text");
    text
}

/// Checks manual pages, completions and licences below a folder `share`.
#[track_caller]
fn check_documents(share: &Path, zsh: &str, compressed: &str) {
    for (page, words) in [
        ("cleave", "SUBCOMMANDS"),
        ("cleave-demo", "EXAMPLES"),
        ("cleave-queue-retry", "OPTIONS"),
        ("cleave-completions", "EXAMPLES"),
    ] {
        let page = text(&share.join(format!("man/man1/{page}.1{compressed}")));
        assert!(page.contains(&format!(".SH {words}")), "{page}");
    }
    let bash = share.join("bash-completion/completions/cleave");
    for script in [
        &bash,
        &share.join(zsh),
        &share.join("fish/vendor_completions.d/cleave.fish"),
    ] {
        assert!(text(script).contains("completions"), "{}", script.display());
    }
    let loaded = run(
        "bash",
        share,
        &[
            "-c",
            ". \"$0\" && complete -p cleave",
            &bash.display().to_string(),
        ],
    )
    .ok();
    assert!(loaded.stdout.trim_end().ends_with(" cleave"), "{}", loaded.stdout);
    // One package each of the binary, the UI and the components, and the fonts.
    let licenses = text(&share.join(format!("doc/cleave/third-party-licenses.txt{compressed}")));
    for words in [
        "\nwasmtime 52.",
        "\nleptos 0",
        "\nwit-bindgen 0",
        "SIL OPEN FONT LICENSE",
    ] {
        assert!(licenses.contains(words), "`{words}` is not in the licences");
    }
}

#[test]
#[ignore = "needs packages"]
fn the_checksums_are_those_of_the_packages() {
    let sums = package("SHA256SUMS");
    let folder = sums.parent().expect("it is in a folder");
    let checked = run("sha256sum", folder, &["--check", "--strict", "SHA256SUMS"]).ok();
    assert_eq!(checked.stdout.lines().count(), 5, "{}", checked.stdout);
}

#[test]
#[ignore = "needs packages"]
fn archive_runs_installs_and_uninstalls() {
    let root = Root::new();
    let archive = package("-linux.tar.gz").display().to_string();
    run("tar", &root.path("system"), &["-xzf", &archive]).ok();
    let unpacked = fs::read_dir(root.path("system"))
        .unwrap()
        .next()
        .expect("a folder")
        .unwrap();
    let name = unpacked.file_name().into_string().unwrap();
    root.try_demo(&format!("{name}/bin/cleave"));

    let local = root.system("usr/local");
    fs::create_dir_all(&local).unwrap();
    let readme = text(&unpacked.path().join("README.md"));
    let target = local.display().to_string();
    assert!(readme.contains("cp -r bin lib share /usr/local/"), "{readme}");
    run("cp", &unpacked.path(), &["-r", "bin", "lib", "share", &target]).ok();
    fs::create_dir_all(root.system("etc/cleave")).unwrap();
    let rules = root.system("etc/cleave/cleave.toml");
    fs::copy(local.join("share/doc/cleave/cleave.toml"), &rules).unwrap();
    fs::remove_dir_all(unpacked.path()).unwrap();
    check_documents(&local.join("share"), "zsh/site-functions/_cleave", "");
    root.try_service("usr/local/lib/systemd/system/cleave.service");

    let (_, removed) = readme
        .split_once("cd /usr/local && sudo rm -rf ")
        .expect("how it is removed");
    let removed = removed.replace("\\\n", " ");
    let removed: Vec<_> = removed
        .lines()
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .collect();
    // The commands in this test must not change anything outside this root.
    assert!(
        removed
            .iter()
            .all(|path| !path.starts_with('/') && !path.contains("..")),
        "{removed:?}"
    );
    run("sh", &local, &["-c", &format!("rm -rf {}", removed.join(" "))]).ok();
    fs::remove_dir_all(root.system("var/lib/cleave")).unwrap();
    assert_eq!(root.files(), ["etc/cleave/cleave.toml"]);
}

/// Returns a `dpkg` command for an empty root with this system's C library.
fn dpkg(root: &Root) -> impl Fn(&[&str]) -> CommandOutput + '_ {
    let status = run(
        "dpkg-query",
        &root.path("home"),
        &["--status", "libc6", "libgcc-s1"],
    )
    .ok();
    for folder in ["info", "updates", "triggers"] {
        fs::create_dir_all(root.system("var/lib/dpkg").join(folder)).expect("a directory");
    }
    fs::write(root.system("var/lib/dpkg/status"), status.stdout).expect("a file");
    |arguments: &[&str]| {
        let root_argument = format!("--root={}", root.path("system").display());
        // The root has no shell. The scripts of the package stay within DPKG_ROOT.
        let fixed = [root_argument.as_str(), "--force-script-chrootless"];
        run("dpkg", &root.path("home"), &[&fixed, arguments].concat())
    }
}

/// Returns the installed files without Debian's package database.
fn installed(root: &Root) -> Vec<String> {
    let mut files = root.files();
    files.retain(|file| !file.starts_with("var/lib/dpkg/") && !file.starts_with("var/log/"));
    files
}

#[test]
#[ignore = "needs packages"]
fn the_debian_package_has_its_files_and_their_checksums() {
    let root = Root::new();
    let members = unpack(&package(".deb"), &root.path("members"));
    let system = root.path("system").display().to_string();
    run("tar", &members, &["-xzf", "data.tar.gz", "-C", &system]).ok();
    run("tar", &members, &["-xzf", "control.tar.gz"]).ok();
    let sums = members.join("md5sums").display().to_string();
    run(
        "md5sum",
        &root.path("system"),
        &["--check", "--strict", "--quiet", &sums],
    )
    .ok();
    check_documents(&root.system("usr/share"), "zsh/vendor-completions/_cleave", ".gz");
    assert_eq!(text(&members.join("conffiles")), "/etc/cleave/cleave.toml\n");
}

#[test]
#[ignore = "needs dpkg, packages"]
fn the_debian_package_installs_runs_and_is_purged() {
    let root = Root::new();
    let dpkg = dpkg(&root);
    dpkg(&["--install", &package(".deb").display().to_string()]).ok();
    root.try_demo("usr/bin/cleave");
    root.try_service("usr/lib/systemd/system/cleave.service");
    assert!(root.system("var/lib/cleave/queue.db").exists());

    dpkg(&["--remove", "cleave"]).ok();
    let mut left = installed(&root);
    left.retain(|file| !file.starts_with("var/lib/cleave/"));
    assert_eq!(left, ["etc/cleave/cleave.toml"]);
    dpkg(&["--purge", "cleave"]).ok();
    assert_eq!(installed(&root), [] as [&str; 0]);
}

/// Unpacks a `.deb` without Debian's tools: an `ar` archive of members with headers of 60 bytes.
fn unpack(package: &Path, folder: &Path) -> PathBuf {
    fs::create_dir(folder).expect("a directory");
    let bytes = fs::read(package).expect("it was there a moment ago");
    let mut rest = bytes.strip_prefix(b"!<arch>\n").expect("a package is an `ar`");
    while let Some((header, behind)) = rest.split_at_checked(60) {
        let header = std::str::from_utf8(header).expect("headers are text");
        let name = header[..16].trim_end();
        let size = header[48..58].trim_end();
        let size: usize = size.parse().expect("a size is a number");
        fs::write(folder.join(name), &behind[..size]).expect("a file");
        rest = behind.get(size + size % 2..).unwrap_or_default();
    }
    folder.to_path_buf()
}
