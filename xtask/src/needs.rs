//! `Needs`: finds, installs or builds what tests declare with `#[ignore = "needs redis, packages"]`.
//!
//! Each need is provided at most once. One that this machine cannot meet is a reason to skip tests, but a build that
//! fails is an error.
//! Not here: finding programs and rights (`xtask/needs.sh`).

use std::collections::BTreeMap;
use std::ffi::OsString;

use anyhow::{Context, Result, bail};

use crate::embedded::{self, Part};
use crate::progress::Progress;
use crate::project::Project;
use crate::{build, command, debian, dist, standalone, tracer_packages};

/// The handlers, examples and guests. A test in `server/tests/it` with another need has this one without declaring it.
pub const COMPONENTS: &str = "components";
pub const BROWSER: &str = "browser";
const TRACER_PACKAGES: &str = "tracer-packages";
/// A machine on which nothing else of the test run is at work. The schedule provides it.
pub const QUIET: &str = "quiet";
/// The need of tests that run only with `--slow`, with a filter, or in the share of a commit.
pub const SLOW: &str = "slow";

/// The programs and rights that a full run needs. They are checked before anything is built.
const SYSTEM_NEEDS: [&str; 21] = [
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
    "git",
    "ps",
    "script",
    "curl",
    "openssl",
    "python3",
    "node",
    "npm",
    tracer_packages::TOOLS,
];

/// Needs that are built, and do not depend on the server. So they can be provided while it is compiled.
pub const EARLY: [&str; 3] = [COMPONENTS, BROWSER, TRACER_PACKAGES];

/// The needs that were asked for so far.
#[derive(Default)]
pub struct Needs {
    /// For each need, the reason why it is not met.
    pub unmet: BTreeMap<String, Option<String>>,
    /// Variables with which tests find what was provided.
    pub variables: BTreeMap<&'static str, OsString>,
    /// Parts of tests that cannot run, with the reason.
    pub skipped_checks: Vec<String>,
}

impl Needs {
    /// Finds or installs what a full run needs of the system. Returns the needs that are not met, with their reasons.
    pub fn check_system(&mut self, project: &Project) -> Vec<String> {
        let mut missing = Vec::new();
        for need in SYSTEM_NEEDS {
            if !self.unmet.contains_key(need)
                && let Err(reason) = find(project, need)
            {
                missing.push(format!("{need}: {reason:#}"));
                self.unmet.insert(need.to_owned(), Some(format!("{reason:#}")));
            }
        }
        missing
    }

    /// Provides all of these needs. Returns the reason if one cannot be met here.
    pub fn provide(
        &mut self,
        project: &Project,
        needs: &[String],
        steps: &mut Progress,
    ) -> Result<Option<String>> {
        for need in needs {
            if !self.unmet.contains_key(need) {
                let reason = self.provide_one(project, need, steps)?.err();
                self.unmet
                    .insert(need.clone(), reason.map(|reason| format!("{reason:#}")));
            }
            if let Some(reason) = &self.unmet[need] {
                return Ok(Some(format!("needs {need}: {reason}")));
            }
        }
        Ok(None)
    }

    /// The inner error is the reason why the need is not met.
    fn provide_one(&mut self, project: &Project, need: &str, steps: &mut Progress) -> Result<Result<()>> {
        let (variable, path) = match need {
            COMPONENTS => {
                let wasm_std = build::wasm_std(project, steps)?;
                build::handlers(project, &wasm_std, &embedded::stale(project)?, steps)?;
                ("CLEAVE_COMPONENTS", project.components_dir())
            }
            QUIET | SLOW => return Ok(Ok(())),
            "standalone" => {
                if let Err(reason) = find(project, "git") {
                    return Ok(Err(reason));
                }
                let wasm_std = build::wasm_std(project, steps)?;
                return steps
                    .run("Build a standalone handler", || {
                        standalone::build(project, &wasm_std)
                    })
                    .map(Ok);
            }
            BROWSER => {
                if let Err(reason) = find(project, BROWSER) {
                    return Ok(Err(reason));
                }
                if embedded::stale(project)?.contains(&Part::Ui) {
                    build::web_ui(project, &build::wasm_std(project, steps)?, steps)?;
                }
                let axe = find(project, "axe").map(|()| project.target.join("axe/package/axe.min.js"));
                self.skipped_checks.extend(
                    axe.as_ref()
                        .err()
                        .map(|reason| format!("accessibility: {reason}")),
                );
                ("CLEAVE_AXE", axe.unwrap_or_default())
            }
            "packages" => {
                if let Err(reason) = find(project, "npm").and_then(|()| find(project, "python3")) {
                    return Ok(Err(reason));
                }
                let pack = || dist::pack(project, &project.binary_path());
                ("CLEAVE_PACKAGES", steps.run("Create the packages", pack)?)
            }
            TRACER_PACKAGES => {
                if let Err(reason) = find(project, tracer_packages::TOOLS) {
                    return Ok(Err(reason));
                }
                let install = || tracer_packages::install(project);
                (
                    "CLEAVE_TRACER_PACKAGES",
                    steps.run("Install packages for the tracers", install)?,
                )
            }
            "image" => match steps.run("Create the container image", || dist::image::for_test(project))? {
                Ok(image) => ("CLEAVE_IMAGE", image),
                Err(reason) => return Ok(Err(reason)),
            },
            _ => return Ok(find(project, need)),
        };
        self.variables.insert(variable, path.into());
        Ok(Ok(()))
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
        let known = [
            &SYSTEM_NEEDS[..],
            &EARLY,
            &[QUIET, "packages", "image", "standalone"],
        ]
        .concat();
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
