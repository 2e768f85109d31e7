//! `cleave dev` installs the tools of the projects of `cleave new`. A script stands in for all tools.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::{FREE_PORTS, api_address, read, write};
use crate::demo::DemoProcess;
use crate::support::{CommandOutput, Slot, cleave_in, finish, read_component, wait_for};

/// The files of a language whose packages are in the project.
struct Language {
    name: &'static str,
    folder: &'static str,
    manifest: &'static str,
}

const PYTHON: Language = Language {
    name: "python",
    folder: ".venv",
    manifest: "requirements.txt",
};
const JS: Language = Language {
    name: "js",
    folder: "node_modules",
    manifest: "web/package.json",
};

/// A new project on a machine with fake tools.
struct Machine {
    directory: tempfile::TempDir,
    project: PathBuf,
}

impl Machine {
    fn new(language: &str, option: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let root = directory.path();
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/dev/fake-tool.sh");
        for tool in ["python3", "node", "npm", "cargo", "rustc", "rustup"] {
            symlink(&script, root.join(tool)).expect("a link");
        }
        for (handler, component) in [("greeter", "catalog"), ("web", "currency"), ("hello", "catalog")] {
            write(&root.join(format!("{handler}.wasm")), read_component(component));
        }
        write(&root.join("steps"), "");

        cleave_in(root, &["new", "hello", "--lang", language, option]).ok();
        Self {
            project: root.join("hello"),
            directory,
        }
    }

    fn dev(&self, arguments: &[&str]) -> Command {
        let root = self.directory.path();
        let mut command = Command::new(env!("CARGO_BIN_EXE_cleave"));
        command.arg("dev").args(arguments).current_dir(&self.project);
        command
            .env("PATH", format!("{}:/usr/bin:/bin", root.display()))
            .env("MACHINE", root);
        command
            .env_remove("RUST_LOG")
            .env_remove("RUSTC")
            .stdin(Stdio::null());
        command
    }

    fn build(&self) -> CommandOutput {
        finish(&mut self.dev(&["--once"]))
    }

    /// Returns what the tools have done since the last call.
    fn take_steps(&self) -> String {
        let file = self.directory.path().join("steps");
        let steps = read(&file);
        write(&file, "");
        steps.lines().collect::<Vec<_>>().join(", ")
    }

    fn change(&self, path: &str) {
        // In one step, so that a running `cleave dev` sees one change.
        let changed = self.directory.path().join("changed");
        write(&changed, read(self.project.join(path)) + "\n");
        fs::rename(changed, self.project.join(path)).expect("a file");
    }
}

#[test]
fn packages_are_installed_once_for_both_handlers() {
    for language in [PYTHON, JS] {
        let machine = Machine::new(language.name, "--app");
        let ran = machine.build().ok();
        let notice = format!("installing tools and packages into {}\n", language.folder);
        assert!(ran.stderr.contains(&notice), "{}", ran.stderr);
        assert!(
            ran.stdout.lines().all(|line| Path::new(line).is_file()),
            "{}",
            ran.stdout
        );
        assert_eq!(machine.take_steps(), "install, build greeter, build web");

        machine.build().ok();
        assert_eq!(machine.take_steps(), "build greeter, build web");

        machine.change(language.manifest);
        machine.build().ok();
        assert_eq!(machine.take_steps(), "install, build greeter, build web");

        fs::remove_dir_all(machine.project.join(language.folder)).unwrap();
        machine.build().ok();
        assert_eq!(machine.take_steps(), "install, build greeter, build web");
    }
}

#[test]
fn added_handlers_share_equal_tools_and_nothing_else() {
    for (language, manifest, packages, tool) in [
        (
            PYTHON,
            "requirements.txt",
            ".venv/lib/python3/site-packages",
            "componentize_py",
        ),
        (JS, "package.json", "node_modules", "jco"),
    ] {
        let machine = Machine::new(language.name, "--http");
        cleave_in(
            &machine.project,
            &["new", "--add", "web", "--lang", language.name],
        )
        .ok();
        let file = |handler: &str, package: &str| {
            machine
                .project
                .join(handler)
                .join(packages)
                .join(package)
                .join("code")
        };
        let links = |package: &str| file("web", package).metadata().unwrap().nlink();

        let ran = machine.build().ok();
        assert!(
            ran.stderr.contains("of tools with other handlers"),
            "{}",
            ran.stderr
        );
        assert_eq!((links(tool), links("library")), (2, 1));
        assert!(file("web", tool).metadata().unwrap().permissions().readonly());

        // One handler pins another version.
        machine.change(&format!("web/{manifest}"));
        finish(machine.dev(&["--once"]).env("VERSION", "2")).ok();
        assert_eq!(
            [read(file("", tool)), read(file("web", tool))],
            ["tool 1\0", "tool 2\0"]
        );

        // The user has installed these packages.
        write(&file("web", tool), "tool 1\0");
        fs::remove_file(
            machine
                .project
                .join("web")
                .join(language.folder)
                .join(".cleave-installed"),
        )
        .unwrap();
        machine.build().ok();
        assert_eq!(links(tool), 2);
    }
}

#[test]
fn failed_and_interrupted_installations_are_repeated() {
    for language in [PYTHON, JS] {
        for end in ["failed", "interrupted"] {
            let machine = Machine::new(language.name, "--app");
            let ran = finish(machine.dev(&["--once"]).env("INSTALLATION", end)).failed(1);
            assert!(ran.stderr.contains("check the network"), "{}", ran.stderr);
            assert_eq!(machine.take_steps(), "install");

            let ran = machine.build().ok();
            assert!(ran.stderr.contains(end), "{}", ran.stderr);
            assert_eq!(machine.take_steps(), "install, build greeter, build web");
            assert!(
                !machine
                    .project
                    .join(language.folder)
                    .join("half-written")
                    .exists()
            );
        }
    }
}

#[test]
fn running_installation_is_not_disturbed() {
    let machine = Machine::new(PYTHON.name, "--app");
    let folder = machine.project.join(PYTHON.folder);
    fs::create_dir(&folder).unwrap();
    let other = fs::File::open(folder).unwrap();
    other.lock().unwrap();

    let ran = machine.build().failed(1);
    assert!(ran.stderr.contains("another `cleave dev`"), "{}", ran.stderr);
    assert_eq!(machine.take_steps(), "");
}

#[test]
fn installations_of_the_user_are_kept() {
    for language in [PYTHON, JS] {
        let machine = Machine::new(language.name, "--http");
        machine.build().ok();
        assert_eq!(machine.take_steps(), "install, build hello");

        let folder = machine.project.join(language.folder);
        fs::remove_file(folder.join(".cleave-installed")).unwrap();
        machine.build().ok();
        assert_eq!(machine.take_steps(), "build hello");

        // Now they belong to another package manager.
        if language.name == PYTHON.name {
            fs::remove_file(folder.join("bin/pip")).unwrap();
            machine.change("requirements.txt");
        } else {
            write(&machine.project.join("pnpm-lock.yaml"), "");
            machine.change("package.json");
        }
        machine.build().ok();
        assert_eq!(machine.take_steps(), "build hello");
    }
}

#[test]
fn missing_rust_target_is_added_once() {
    let machine = Machine::new("rust", "--app");
    for end in ["failed", "complete"] {
        let ran = finish(machine.dev(&["--once"]).env("INSTALLATION", end)).ok();
        assert!(
            ran.stderr.contains("rustup target add wasm32-unknown-unknown"),
            "{}",
            ran.stderr
        );
        assert_eq!(machine.take_steps(), "install, build greeter, build web");
    }

    machine.build().ok();
    assert_eq!(machine.take_steps(), "build greeter, build web");
}

#[test]
fn restart_builds_only_what_changed_and_saved_versions_are_installed() {
    let _slot = Slot::take();
    let machine = Machine::new(PYTHON.name, "--app");
    let start = || {
        let mut dev = DemoProcess::start(machine.dev(&FREE_PORTS));
        api_address(&mut dev, "web");
        dev
    };
    start().stop_with_signal(libc::SIGINT);
    assert_eq!(machine.take_steps(), "install, build greeter, build web");

    machine.change("greeter/src/greeting.py");
    let mut dev = start();
    assert_eq!(machine.take_steps(), "build greeter");

    machine.change(PYTHON.manifest);
    dev.wait_for_output("because their list has changed");
    wait_for("the second build of web", || {
        let output = dev.output();
        (output.matches("web serves version").count() == 2)
            .then_some(())
            .ok_or(output)
    });
    assert_eq!(machine.take_steps(), "install, build greeter, build web");
}
