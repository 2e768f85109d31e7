//! Runs other programs, reads their output and finds them.
//!
//! No program reads standard input, so none can wait for input that never comes. Errors contain the command line.
//! Programs inherit the environment without the variables that `cargo run` set for this program.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, bail};

/// Creates a command that reads no input and does not inherit the variables of `cargo run`. Programs of another
/// toolchain must not load this toolchain's libraries. Build scripts that depend on the package name would run again
/// whenever `cargo` and `cargo xtask` alternate, and wasmtime and SQLite would be compiled again.
pub fn program(name: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(name);
    command.stdin(Stdio::null()).env_remove("LD_LIBRARY_PATH");
    let of_this_package = std::env::vars_os()
        .map(|(name, _)| name)
        .filter(|name| name.to_str().is_some_and(is_set_by_cargo_run));
    for name in of_this_package {
        command.env_remove(name);
    }
    command
}

fn is_set_by_cargo_run(name: &str) -> bool {
    name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")
}

/// Runs a program with its output on the terminal. Returns an error if the program fails.
pub fn run(command: &mut Command) -> Result<()> {
    let status = command
        .status()
        .with_context(|| format!("start `{}`", command_line(command)))?;
    if !status.success() {
        bail!("`{}` failed ({status})", command_line(command));
    }
    Ok(())
}

/// Like [`run`], with files as the last arguments. An error leaves them out, because they can be hundreds.
pub fn run_on(command: &mut Command, files: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Result<()> {
    let line = command_line(command);
    let status = command
        .args(files)
        .status()
        .with_context(|| format!("start `{line}`"))?;
    if !status.success() {
        bail!("`{line} …` failed ({status})");
    }
    Ok(())
}

/// Runs a program and returns its standard output.
pub fn capture_stdout(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("start `{}`", command_line(command)))?;
    if !output.status.success() {
        bail!(
            "`{}` failed ({}): {}",
            command_line(command),
            output.status,
            last_line(&output.stderr)
        );
    }
    String::from_utf8(output.stdout)
        .with_context(|| format!("read the output of `{}`", command_line(command)))
}

/// A running program. Dropping it kills the program and its children.
pub struct ChildGuard(pub Child);

impl ChildGuard {
    pub fn start(command: &mut Command) -> Result<Self> {
        let child = command.spawn();
        Ok(Self(child.with_context(|| {
            format!("start `{}`", command.get_program().display())
        })?))
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            // Errors mean that they have just ended, or that the children must notice the end themselves.
            let _ = program("pkill")
                .args(["-KILL", "-P", &self.0.id().to_string()])
                .status();
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }
}

/// Returns true in continuous integration.
pub fn is_ci() -> bool {
    std::env::var_os("CI").is_some_and(|value| value == "true")
}

/// Returns the last line that is not empty, where most programs print the reason of a failure.
pub fn last_line(output: &[u8]) -> String {
    let text = String::from_utf8_lossy(output);
    text.lines()
        .rfind(|line| !line.trim().is_empty())
        .unwrap_or("no message")
        .trim()
        .to_owned()
}

/// Returns the first file with this name in a directory of `PATH`.
pub fn on_path(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|directory| directory.join(name))
        .find(|file| is_executable(file))
}

/// Returns PATH with this folder in front.
pub fn path_with(folder: PathBuf) -> Result<OsString> {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let folders = [folder].into_iter().chain(std::env::split_paths(&inherited));
    Ok(std::env::join_paths(folders)?)
}

fn is_executable(file: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt;
    file.metadata()
        .is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}

/// Returns the command line as a user would type it.
pub fn command_line(command: &Command) -> String {
    let mut line = command.get_program().to_string_lossy().into_owned();
    for argument in command.get_args() {
        line.push(' ');
        line.push_str(&argument.to_string_lossy());
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_name_the_command_line() {
        let error = run(program("sh").args(["-c", "exit 3"])).unwrap_err().to_string();
        assert!(error.contains("sh -c exit 3") && error.contains('3'), "{error}");
        let error =
            capture_stdout(program("sh").args(["-c", "echo first >&2; echo no such thing >&2; exit 1"]))
                .unwrap_err();
        assert!(error.to_string().ends_with("no such thing"), "{error}");
    }

    #[test]
    fn only_executable_files_are_found_on_the_path() {
        assert!(on_path("sh").is_some());
        assert_eq!(on_path("no-program-has-this-name"), None);
    }
}
