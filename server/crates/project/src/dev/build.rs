//! Runs the build of a handler and reads its component.

use std::path::Path;

use cleave_common::command_error::{Error, failed};
use cleave_common::process_tree;
use cleave_componentize::componentize;
use cleave_inspect::comments::add_comments;
use cleave_runtime::files::add_folders;
use tokio::process::Command;

use super::tools;
use crate::Build;
use crate::wit_packages::read_folder;

/// First bytes of a module, which is not yet a component.
const MODULE: &[u8] = b"\0asm\x01\0\0\0";

/// Checks the WIT and runs the build command. The command writes to this terminal.
pub async fn run(build: &Build) -> Result<(), Error> {
    let dev = &build.dev;
    check_wit(&build.wit())?;
    let (program, arguments) = dev.build.split_first().expect("a chosen build has a command");
    let path = tools::find(program, &build.root)
        .ok_or_else(|| failed!("`{program}` is not installed, but `build` in cleave.toml runs it"))?;
    if let Some(folder) = build.output().parent() {
        // Some tools do not create the folder of their output. If this fails, the build reports it.
        let _ = std::fs::create_dir_all(folder);
    }
    let mut tool = Command::new(path);
    tool.args(arguments)
        .current_dir(&build.root)
        .stdin(std::process::Stdio::null());
    let status = process_tree::run(&mut tool).await;
    let command = dev.build.join(" ");
    match status {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(failed!("the build failed (`{command}`, {status})")),
        Err(error) => Err(failed!("cannot run `{command}`: {error}")),
    }
}

/// Reads the result of the last build. A module is completed to a component. The comments of the WIT and the folders in
/// `files` are added.
pub fn component(build: &Build) -> Result<Vec<u8>, Error> {
    let dev = &build.dev;
    let wit = build.wit();
    let mut bytes = std::fs::read(build.output()).map_err(|error| {
        failed!(
            "the build did not write `{}`, which `component` in cleave.toml names: {error}",
            dev.component.display()
        )
    })?;
    if bytes.starts_with(MODULE) {
        let world = dev.world.as_deref().map(|world| (wit.as_path(), world));
        bytes =
            componentize(&bytes, world).map_err(|error| failed!("`{}`: {error}", dev.component.display()))?;
    }
    if wit.exists() {
        add_comments(&mut bytes, &wit).map_err(|error| failed!("`{}`: {error}", dev.wit.display()))?;
    }
    add_folders(&mut bytes, &dev.files, &build.root, &build.output()).map_err(Error::failed)?;
    Ok(bytes)
}

/// Reports errors in WIT files with their lines. The messages of the languages' tools often have none.
fn check_wit(folder: &Path) -> Result<(), Error> {
    if folder.exists() {
        read_folder(folder).map_err(Error::Failed)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wit_errors_have_a_line() {
        let folder = tempfile::tempdir().unwrap();
        let text = "package local:greeter;\n\nworld handler {\n    export greter;\n}\n";
        std::fs::write(folder.path().join("world.wit"), text).unwrap();
        let error = check_wit(folder.path()).unwrap_err().to_string();
        assert!(
            error.contains("world.wit:4") && error.contains("greter"),
            "{error}"
        );
    }
}
