//! Checks the programs that a build needs, before it fails with a less helpful message.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cleave_common::command_error::{Error, failed};
use cleave_config::Tool;
use tokio::process::Command;

/// Maximum time until a program has printed its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns how to install a program.
fn remedy(program: &str) -> &'static str {
    let name = program.rsplit('/').next().unwrap_or(program);
    match name {
        "cargo" => "install Rust from https://rustup.rs",
        "node" | "npm" => "install Node.js from https://nodejs.org",
        "python3" => "install Python from https://python.org",
        "componentize-py" => "run `python3 -m venv .venv && .venv/bin/pip install -r requirements.txt`",
        "make" => "on Debian run `apt-get install make`",
        "wit-bindgen" => "run `cargo install --locked wit-bindgen-cli@0.61.1`",
        "go" => "install Go from https://go.dev/dl, or run `conda install -c conda-forge go`",
        "clang" => {
            "on Debian run `apt-get install clang lld wasi-libc libclang-rt-dev-wasm32`, or set WASI_SDK to the \
             directory of the WASI SDK"
        }
        _ => "install it, or remove it from `tools` in cleave.toml",
    }
}

/// Reports the first program that is missing or too old, with the command that installs it.
pub async fn check(tools: impl IntoIterator<Item = &Tool>, root: &Path) -> Result<(), Error> {
    for tool in tools {
        let name = Path::new(&tool.program).file_name().unwrap_or_default();
        // The build then uses the compiler of that SDK.
        if name == "clang" && std::env::var_os("WASI_SDK").is_some() {
            continue;
        }
        let remedy = remedy(&tool.program);
        let program = require(&tool.program, root)?;
        if !tool.version_min.is_empty()
            && let Some(version) = version(&program, root).await
            && version < tool.version_min
        {
            return Err(failed!(
                "`{}` has version {}, but the project needs {}; {remedy}",
                tool.program,
                dotted(&version),
                dotted(&tool.version_min)
            ));
        }
    }
    Ok(())
}

/// Returns the path of a program, or an error with the command that installs it.
pub fn require(program: &str, root: &Path) -> Result<PathBuf, Error> {
    find(program, root).ok_or_else(|| failed!("`{program}` is not installed; {}", remedy(program)))
}

/// Returns the path of a program. A name with a slash is relative to the project.
pub fn find(program: &str, root: &Path) -> Option<PathBuf> {
    if program.contains('/') {
        return Some(root.join(program)).filter(|path| path.is_file());
    }
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path)
        .map(|folder| folder.join(program))
        .find(|path| path.is_file())
}

/// Returns the numbers of a program's version, or nothing if it does not print one.
async fn version(program: &Path, root: &Path) -> Option<Vec<u32>> {
    let is_go = program.file_name() == Some(OsStr::new("go"));
    let argument = if is_go { "version" } else { "--version" };
    first_version(&output(program, &[argument], root).await?)
}

/// Returns what a program prints about itself.
pub async fn output(program: &Path, arguments: &[&str], root: &Path) -> Option<String> {
    let output = Command::new(program)
        .args(arguments)
        .current_dir(root)
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(VERSION_TIMEOUT, output).await.ok()?.ok()?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the first number with a dot, such as `20.19.2` of `v20.19.2`.
fn first_version(text: &str) -> Option<Vec<u32>> {
    let mut versions = text
        .split(|c: char| !c.is_ascii_digit() && c != '.')
        .map(|number| number.trim_matches('.'));
    let version = versions.find(|number| number.contains('.'))?;
    version.split('.').map(|number| number.parse().ok()).collect()
}

fn dotted(version: &[u32]) -> String {
    let numbers: Vec<_> = version.iter().map(u32::to_string).collect();
    numbers.join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_versions_in_the_output_of_tools() {
        for (text, version) in [
            ("v20.20.2\n", Some(vec![20, 20, 2])),
            ("go version go1.26.3 linux/amd64\n", Some(vec![1, 26, 3])),
            (
                "Debian clang version 14.0.6\nTarget: x86_64-pc-linux-gnu\n",
                Some(vec![14, 0, 6]),
            ),
            ("wit-bindgen-cli 0.61.1\n", Some(vec![0, 61, 1])),
            ("no version", None),
        ] {
            assert_eq!(first_version(text), version, "{text}");
        }
    }

    #[tokio::test]
    async fn missing_and_old_tools_have_a_remedy() {
        let root = tempfile::tempdir().unwrap();
        let tool = |program: &str, version_min: &[u32]| Tool {
            program: program.to_owned(),
            version_min: version_min.to_vec(),
        };
        let missing = tool(".venv/bin/componentize-py", &[]);
        let error = check(&[missing], root.path()).await.unwrap_err().to_string();
        assert!(error.contains("pip install -r requirements.txt"), "{error}");
        let old = tool("cargo", &[1_000]);
        let error = check(&[old], root.path()).await.unwrap_err().to_string();
        assert!(error.contains("needs 1000; install Rust"), "{error}");
        assert!(check(&[tool("cargo", &[1, 0])], root.path()).await.is_ok());
    }
}
