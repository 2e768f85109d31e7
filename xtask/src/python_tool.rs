//! `PythonTool`: a program that PyPI distributes. It comes from `PATH`, or is installed below the target directory.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::command;
use crate::needs;
use crate::progress::print_detail;
use crate::project::Project;

/// A program and the package that contains it.
pub struct PythonTool {
    pub program: &'static str,
    /// Name and version, as `pip install` expects them. Further packages can follow, separated by spaces.
    pub package: &'static str,
}

impl PythonTool {
    /// Finds the program, or installs it into a virtual environment.
    pub fn find(&self, project: &Project) -> Result<PathBuf> {
        if let Some(present) = command::on_path(self.program) {
            return Ok(present);
        }
        let installed = self.find_installed(project);
        installed.with_context(|| format!("there is no `{}` on PATH", self.program))
    }

    /// Like [`find`](Self::find), but ignores `PATH`.
    pub fn find_installed(&self, project: &Project) -> Result<PathBuf> {
        let environment = project.target.join(self.program);
        let program = environment.join("bin").join(self.program);
        let stamp = environment.join("installed.txt");
        if std::fs::read_to_string(&stamp).is_ok_and(|installed| installed == self.package) {
            return Ok(program);
        }

        needs::find(project, needs::VENV)?;
        command::run(
            command::program("python3")
                .args(["-m", "venv", "--clear"])
                .arg(&environment),
        )?;

        print_detail(&format!(
            "installing {} from PyPI into {}",
            self.package,
            project.relative(&environment)
        ));
        self.install(project, &environment)
            .with_context(|| format!("install {}", self.package))?;
        std::fs::write(stamp, self.package)?;
        Ok(program)
    }

    fn install(&self, project: &Project, environment: &Path) -> Result<()> {
        let mut pip = command::program(environment.join("bin/python"));
        pip.current_dir(&project.root);
        pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check"]);
        command::run(pip.args(self.package.split(' ')))
    }
}
