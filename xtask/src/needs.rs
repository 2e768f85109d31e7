//! `Needs`: finds, installs or builds what tests declare with `#[ignore = "needs redis, packages"]`.
//!
//! Each need is provided at most once. A missing program or a failed download is a reason to skip tests. Only a failed
//! build of this repository's code is an error.
//! Not here: finding programs and rights (`xtask/needs.sh`).

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;

use anyhow::{Context, Result, bail};

use crate::dist::image::ImageBase;
use crate::embedded::{self, Part};
use crate::progress::Progress;
use crate::project::Project;
use crate::wasm_std::WasmStd;
use crate::{build, command, debian, dist, install, standalone, tracer_packages};

/// The handlers, examples and guests. A test in `server/tests/it` with another need has this one without declaring it.
pub const COMPONENTS: &str = "components";
pub const BROWSER: &str = "browser";
pub const VENV: &str = "venv";
const PYPI: &str = "pypi";
const WASM_TARGET: &str = "wasm-target";
const IMAGE: &str = "image";
const WHEEL: &str = "wheel";
const TRACER_PACKAGES: &str = "tracer-packages";
const KUBERNETES: &str = "kubernetes";
/// A machine on which nothing else of the test run is at work. The schedule provides it.
pub const QUIET: &str = "quiet";
/// The need of tests that run only with `--slow`, with a filter, or in the share of a commit.
pub const SLOW: &str = "slow";

/// The control plane and kubectl, from conda-forge.
const KUBERNETES_PACKAGES: [&str; 3] = [
    "etcd=3.4.16",
    "kubernetes-client=1.34.3",
    "kubernetes-server=1.34.3",
];

/// The programs, rights and downloads that a full run needs. They are probed before anything is built.
const SYSTEM_NEEDS: [&str; 31] = [
    "redis",
    "postgres",
    "pgbouncer",
    "mariadb",
    "nats",
    "zookeeper",
    BROWSER,
    "namespaces",
    "user-namespaces",
    "mounts",
    "delay",
    "dpkg",
    "root",
    "nsenter",
    "git",
    "ps",
    "script",
    "curl",
    "openssl",
    "python3",
    "strace",
    "node",
    "npm",
    VENV,
    PYPI,
    WHEEL,
    WASM_TARGET,
    tracer_packages::TOOLS,
    TRACER_PACKAGES,
    KUBERNETES,
    IMAGE,
];

/// Needs that are built, and do not depend on the server. So they can be provided while it is compiled.
pub const EARLY: [&str; 2] = [COMPONENTS, BROWSER];

/// Returns the needs without which one cannot be met.
fn prerequisites(need: &str) -> &'static [&'static str] {
    match need {
        COMPONENTS | BROWSER => &[WASM_TARGET],
        PYPI => &[VENV],
        WHEEL => &[PYPI],
        TRACER_PACKAGES => &[PYPI, tracer_packages::TOOLS],
        KUBERNETES => &["root", "namespaces", "mounts", "nsenter", "setpriv", "micromamba"],
        "standalone" => &[WASM_TARGET, "git"],
        "packages" => &["npm", WHEEL],
        _ => &[],
    }
}

/// The needs that were asked for so far.
#[derive(Default)]
pub struct Needs {
    /// For each need, the reason why it is not met.
    pub unmet: BTreeMap<String, Option<String>>,
    /// The needs whose files are built.
    built: BTreeSet<String>,
    image_base: Option<ImageBase>,
    /// Variables with which tests find what was provided.
    pub variables: BTreeMap<&'static str, OsString>,
    /// Parts of tests that cannot run, with the reason.
    pub skipped_checks: Vec<String>,
}

impl Needs {
    /// Finds or installs what a full run needs of the system. Returns the needs that are not met, with their reasons.
    pub fn check_system(&mut self, project: &Project) -> Vec<String> {
        let missing = |need| Some(format!("{need}: {}", self.probe(project, need)?));
        SYSTEM_NEEDS.into_iter().filter_map(missing).collect()
    }

    /// Provides all of these needs. Returns the reason if one cannot be met here.
    pub fn provide(
        &mut self,
        project: &Project,
        needs: &[String],
        steps: &mut Progress,
    ) -> Result<Option<String>> {
        for need in needs {
            if self.probe(project, need).is_none() && self.built.insert(need.clone()) {
                self.build(project, need, steps)?;
            }
            if let Some(reason) = &self.unmet[need] {
                return Ok(Some(format!("needs {need}: {reason}")));
            }
        }
        Ok(None)
    }

    /// Returns the reason why a need cannot be met. Builds nothing of this repository, and cannot fail.
    fn probe(&mut self, project: &Project, need: &str) -> Option<String> {
        if let Some(known) = self.unmet.get(need) {
            return known.clone();
        }

        let reason = prerequisites(need)
            .iter()
            .find_map(|other| self.probe(project, other))
            .or_else(|| Some(format!("{:#}", self.fetch(project, need).err()?)));
        self.unmet.insert(need.to_owned(), reason.clone());
        reason
    }

    /// Finds or downloads the parts of a need that come from elsewhere.
    fn fetch(&mut self, project: &Project, need: &str) -> Result<()> {
        match need {
            COMPONENTS | QUIET | SLOW | "standalone" | "packages" => {}
            WASM_TARGET => drop(WasmStd::set_up(project)?),
            WHEEL => drop(dist::WHEEL.find_installed(project)?),
            IMAGE => self.image_base = Some(ImageBase::download(project)?),
            TRACER_PACKAGES => {
                let folder = tracer_packages::install(project)?;
                self.variables.insert("CLEAVE_TRACER_PACKAGES", folder.into());
            }
            KUBERNETES => {
                let folder = project.target.join("kubernetes");
                install::from_conda(project, &folder, &KUBERNETES_PACKAGES)?;
                self.variables
                    .insert("CLEAVE_KUBERNETES", folder.join("bin").into());
            }
            BROWSER => {
                find(project, BROWSER)?;
                let axe = find(project, "axe").map(|()| project.target.join("axe/package/axe.min.js"));
                if let Err(reason) = &axe {
                    self.skipped_checks.push(format!("accessibility: {reason}"));
                }
                self.variables
                    .insert("CLEAVE_AXE", axe.unwrap_or_default().into());
            }
            _ => find(project, need)?,
        }
        Ok(())
    }

    /// Builds the parts of a need that come from this repository.
    fn build(&mut self, project: &Project, need: &str, steps: &mut Progress) -> Result<()> {
        match need {
            COMPONENTS => {
                build::handlers(
                    project,
                    &WasmStd::set_up(project)?,
                    &embedded::stale(project)?,
                    steps,
                )?;
                self.variables
                    .insert("CLEAVE_COMPONENTS", project.components_dir().into());
            }
            BROWSER if embedded::stale(project)?.contains(&Part::Ui) => {
                build::web_ui(project, &WasmStd::set_up(project)?, steps)?;
            }
            "standalone" => {
                let build = || standalone::build(project, &WasmStd::set_up(project)?);
                steps.run("Build a standalone handler", build)?;
            }
            "packages" => {
                let folder = steps.run("Create the packages", || {
                    dist::pack(project, &project.binary_path())
                })?;
                self.variables.insert("CLEAVE_PACKAGES", folder.into());
            }
            IMAGE => {
                let base = self
                    .image_base
                    .take()
                    .context("the base of the image is not downloaded")?;
                let image = steps.run("Create the container image", || {
                    base.pack(project, &project.binary_path())
                })?;
                self.variables.insert("CLEAVE_IMAGE", image.into());
            }
            _ => {}
        }
        Ok(())
    }
}

/// Checks that the system meets a need. Installs its packages if that is necessary and allowed.
pub fn find(project: &Project, need: &str) -> Result<()> {
    let mut probe = command::program("sh");
    probe
        .arg(project.root.join("xtask/needs.sh"))
        .arg(need)
        .arg(&project.target);
    let mut output = probe.output().context("start sh")?;
    let packages = String::from_utf8_lossy(&output.stdout).into_owned();
    let packages: Vec<&str> = packages.split_whitespace().collect();
    if !packages.is_empty() {
        debian::install(&packages, "tests").context(command::last_line(&output.stderr))?;
        output = probe.output().context("start sh")?;
    }
    if !output.status.success() {
        bail!(command::last_line(&output.stderr));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs git"]
    fn each_declared_need_is_built_or_checked_before_the_build() {
        let project = Project::find().unwrap();
        let mut git = command::program("git");
        git.current_dir(&project.root);
        git.args(["grep", "--no-index", "--exclude-standard", "-hoE"]);
        let found =
            command::capture_stdout(git.args([r#"^ *#\[ignore = "needs [^;"]+(; slow)?""#, "--", "*.rs"]))
                .unwrap();
        let found = found.replace("; slow", "");
        let lists = found.lines().map(|line| line.split_once("needs ").unwrap().1);
        let declared = Vec::from_iter(lists.flat_map(|list| list.trim_end_matches('"').split(", ")));
        assert!(declared.contains(&"postgres"));
        let known = [&SYSTEM_NEEDS[..], &EARLY, &[QUIET, "packages", "standalone"]].concat();
        for need in declared {
            assert!(known.contains(&need), "add `{need}` to SYSTEM_NEEDS");
        }
    }

    #[test]
    fn unknown_needs_are_programs() {
        let project = Project::find().unwrap();
        let reason = |needs: &[&str]| {
            let needs: Vec<String> = needs.iter().map(|need| (*need).to_owned()).collect();
            Needs::default()
                .provide(&project, &needs, &mut Progress::open_ended())
                .unwrap()
        };
        assert_eq!(reason(&["sh"]), None);
        assert_eq!(
            reason(&["sh", "no-such"]).unwrap(),
            "needs no-such: no no-such found"
        );
    }
}
