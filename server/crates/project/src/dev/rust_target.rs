//! Adds Rust's standard library for WebAssembly to the toolchain of rustup. Cargo installs all else by itself.

use std::collections::BTreeSet;
use std::path::Path;

use super::{install, tools};
use crate::{Build, Project, Say};

/// Adds the missing targets of the chosen builds. A failure is no error, because cargo can be configured with a library
/// in another place.
pub async fn add_missing(project: &Project, say: Say) {
    // Cargo then does not use the compiler of rustup.
    if std::env::var_os("RUSTC").is_some() || tools::find("rustup", &project.root).is_none() {
        return;
    }

    let mut failed = BTreeSet::new();
    for build in project.chosen() {
        if let Some(target) = target(build)
            && !failed.contains(target)
            && is_missing(target, &build.root).await
        {
            let command = format!("rustup target add {target}");
            say(&format!("installing Rust's standard library with `{command}`"));
            let status = install::run(&command, &build.root).await;
            if !status.is_ok_and(|status| status.success()) {
                say(&format!(
                    "`{command}` failed; if the build fails too, check the network and run it again"
                ));
                failed.insert(target);
            }
        }
    }
}

fn target(build: &Build) -> Option<&str> {
    let (program, arguments) = build.dev.build.split_first()?;
    let target = arguments.iter().skip_while(|word| *word != "--target").nth(1)?;
    (program == "cargo" && target.starts_with("wasm32-")).then_some(target)
}

async fn is_missing(target: &str, directory: &Path) -> bool {
    let arguments = ["--print", "target-libdir", "--target", target];
    let printed = tools::output(Path::new("rustc"), &arguments, directory).await;
    printed.is_some_and(|folder| !folder.is_empty() && !Path::new(folder.trim_end()).exists())
}
