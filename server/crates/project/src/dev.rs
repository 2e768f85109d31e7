//! Builds the handlers of a project: checks and installs their tools, runs their builds, and notices changes.

pub mod build;
pub mod install;
mod packages;
mod rust_target;
mod shared_tools;
pub mod sources;
mod support_files;
mod tools;
pub mod watcher;

use cleave_common::command_error::{Error, failed};

use crate::{Build, Project, Say, schema_file};

/// Provides the tools of the chosen handlers, and the schema for editors.
pub async fn prepare(project: &Project, say: Say) -> Result<(), Error> {
    // The programs of the machine come first, because they install those of the project.
    let mut problems = Vec::new();
    for build in project.chosen() {
        let on_path = build.dev.tools.iter().filter(|tool| !tool.program.contains('/'));
        if let Err(error) = tools::check(on_path, &build.root).await {
            problems.push(build.locate(error).to_string());
        }
    }
    if !problems.is_empty() {
        return Err(Error::Failed(problems.join("\n")));
    }

    schema_file::write(&project.root)?;
    rust_target::add_missing(project, say).await;
    for build in project.chosen() {
        support_files::update(build, say)?;
        install::update(project, build, say).await?;
        check_installed(build)
            .await
            .map_err(|error| build.locate(error))?;
    }
    Ok(())
}

/// Checks the tools inside the project, also those that its user installs.
async fn check_installed(build: &Build) -> Result<(), Error> {
    if packages::lacks_node_modules(build) {
        return Err(failed!(
            "the packages of `package.json` are not installed; install them with the package manager of this project"
        ));
    }

    let in_project = build.dev.tools.iter().filter(|tool| tool.program.contains('/'));
    tools::check(in_project, &build.root).await
}
