//! Chooses the requests of a run: those of `--scenario`, a path in `--target`, the project's scenario, or the demo's.
//!
//! The web UI starts this command, so the same rule holds there.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cleave_load::node::api::Api;
use cleave_load_generator::client::Target;
use cleave_load_generator::variables::VariableValues;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_tests::{SCENARIO_FILE, scenario_for_path};
use cleave_protocol::format::plural;
use cleave_protocol::{InvalidInput, invalid};

use super::scenario_file::{read_scenario, read_untrusted};
use super::target::{TargetArg, default_target};
use crate::cli::client;

/// The requests of a run.
pub(crate) struct Requests {
    pub(crate) scenario: Scenario,
    /// Where they are from, for people.
    origin: String,
}

impl Requests {
    /// Applies the rule. `server` is the address of the node, unless the run starts its own demo shop.
    pub(crate) async fn choose(
        file: Option<&Path>,
        target: &TargetArg,
        server: Option<&str>,
    ) -> Result<Self, InvalidInput> {
        // A final slash after the address of the demo shop, or beside a scenario, does not mean that page.
        let path = target
            .path
            .as_deref()
            .filter(|path| *path != "/" || target.origin.is_none());
        match (file, path, server) {
            (Some(file), _, _) => {
                let ignored = if path.is_some() { ", not from the path in --target" } else { "" };
                Ok(Self {
                    scenario: read_scenario(file)?,
                    origin: format!("`{}`{ignored}", file.display()),
                })
            }
            (None, Some(path), _) => Self::of_path(path),
            (None, None, Some(server)) => Self::of_application(target, server).await,
            (None, None, None) => Ok(Self::of_demo()),
        }
    }

    /// Reads the scenario that the API of a node passes on.
    pub(super) fn from_standard_input() -> Result<Self, InvalidInput> {
        Ok(Self {
            scenario: read_untrusted()?,
            origin: "the scenario or path that was entered".to_owned(),
        })
    }

    /// Names the choice in a sentence.
    pub(crate) fn describe(&self) -> String {
        let operations = match self.scenario.operations.as_slice() {
            [only] => format!("\"{}\"", only.name),
            several => plural(several.len() as u64, "operation", "operations"),
        };
        format!("Requests: {operations} from {}.", self.origin)
    }

    /// Finds the requests for the application that the target serves.
    async fn of_application(target: &TargetArg, server: &str) -> Result<Self, InvalidInput> {
        let url = match &target.origin {
            Some(origin) => origin.clone(),
            // The run reports a node that does not answer.
            None => default_target(server).await.unwrap_or_default(),
        };
        let of_node = scenario_of_node(server, &url).await;
        let here = scenario_of_current_project();

        // A scenario can read files and variables and send them, so the node of another user must not choose one.
        let is_own = |file: &&PathBuf| {
            file.metadata()
                .is_ok_and(|file| file.uid() == rustix::process::geteuid().as_raw())
        };
        let is_local = !Api::new(&client::for_server(server)).is_remote();
        if let Some(file) = of_node
            .as_ref()
            .filter(|file| is_local && is_own(file) && target.path.is_none())
        {
            return Self::of_project(file);
        }

        let has_other_choice = here.is_some() || target.path.is_some() || of_node.is_some();
        if has_other_choice && is_demo_shop(&url).await {
            return Ok(Self::of_demo());
        }
        match (&target.path, here, of_node) {
            (Some(root), _, _) => Self::of_path(root),
            (None, Some(file), _) => Self::of_project(&file),
            (None, None, Some(file)) => Err(invalid!(
                "the node's scenario `{}` is on another machine or belongs to another user; name it or a copy with \
                 --scenario",
                file.display()
            )),
            (None, None, None) => Ok(Self::of_demo()),
        }
    }

    fn of_path(path: &str) -> Result<Self, InvalidInput> {
        let scenario = Scenario::parse(&scenario_for_path(path))
            .map_err(|problems| invalid!("the path in --target cannot be requested: {problems}"))?;
        Ok(Self {
            scenario,
            origin: "--target".to_owned(),
        })
    }

    fn of_project(file: &Path) -> Result<Self, InvalidInput> {
        let folder = std::env::current_dir().unwrap_or_default();
        let shown = file.strip_prefix(folder).unwrap_or(file);
        Ok(Self {
            scenario: read_scenario(file)?,
            origin: format!("the project's `{}`", shown.display()),
        })
    }

    fn of_demo() -> Self {
        Self {
            scenario: Scenario::shop(),
            origin: "the scenario of the demo shop".to_owned(),
        }
    }
}

/// Returns the scenario beside the node's configuration, if the target is that node.
async fn scenario_of_node(server: &str, target: &str) -> Option<PathBuf> {
    let api = Api::new(&client::for_server(server));
    let file = api.fetch(&endpoints::LOAD_TEST).await.ok()?.scenario_file?;
    api.check_target(target).await.ok()?;
    Some(PathBuf::from(file)).filter(|file| file.ends_with(SCENARIO_FILE))
}

/// Returns the scenario in the current folder, if that is a project.
fn scenario_of_current_project() -> Option<PathBuf> {
    Some(PathBuf::from(SCENARIO_FILE)).filter(|file| file.is_file() && Path::new("cleave.toml").is_file())
}

/// Returns true if the scenario of the demo shop finds its products at this URL.
async fn is_demo_shop(url: &str) -> bool {
    match Target::resolve(url).await {
        Ok(target) => VariableValues::load(&Scenario::shop(), &target).await.is_ok(),
        Err(_) => false,
    }
}
