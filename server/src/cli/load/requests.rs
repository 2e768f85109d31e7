//! Chooses the requests of a run: those that the user names, the project's scenario, or those that the node proposes.
//!
//! A job of the API runs this code too, so the same rule holds there.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use cleave_load::node::api::Api;
use cleave_load_generator::workload::UnfitScenario;
use cleave_load_model::scenario::Scenario;
use cleave_protocol::api::endpoints;
use cleave_protocol::api::load_requests::RequestLine;
use cleave_protocol::api::load_tests::SCENARIO_FILE;
use cleave_protocol::format::plural;
use cleave_protocol::{HandlerName, InvalidInput};

use super::scenario_file::read_scenario;
use super::target::{TargetArg, default_target};
use super::{Reach, proposals};
use crate::cli::error::{Error, usage};
use crate::cli::{client, demo};

/// Most operations that the choice names.
const NAMES_MAX: usize = 5;

/// The requests of a run.
pub(crate) struct Requests {
    pub(crate) scenario: Scenario,
    /// Where they are from, for people.
    origin: String,
    /// True if the node has proposed them.
    pub(super) is_proposed: bool,
}

impl Requests {
    pub(super) fn new(scenario: Scenario, origin: &str) -> Self {
        Self {
            scenario,
            origin: origin.to_owned(),
            is_proposed: false,
        }
    }

    /// Returns the requests of `--scenario` or `--target`, if these name any.
    pub(crate) fn named(file: Option<&Path>, target: &TargetArg) -> Result<Option<Self>, InvalidInput> {
        // A final slash after an address need not mean that page.
        let path = target
            .path
            .as_deref()
            .filter(|path| *path != "/" || target.origin.is_none());
        let Some(file) = file else {
            return path.map(Self::of_path).transpose();
        };

        let ignored = if path.is_some() { ", not from the path in --target" } else { "" };
        Ok(Some(Self::new(
            read_scenario(file)?,
            &format!("`{}`{ignored}", file.display()),
        )))
    }

    /// Names the choice in a sentence.
    pub(crate) fn describe(&self) -> String {
        let names = Vec::from_iter(
            self.scenario
                .operations
                .iter()
                .map(|operation| format!("\"{}\"", operation.name)),
        );
        let operations = match names.len() {
            ..=NAMES_MAX => cleave_report::format::list(&names),
            many => plural(many as u64, "operation", "operations"),
        };
        format!("Requests: {operations} from {}.", self.origin)
    }

    /// Finds requests for the application that the target serves. Proposed ones reach one of `handlers`, if there are any.
    pub(crate) async fn of_application(
        target: &TargetArg,
        server: &str,
        handlers: &[HandlerName],
        reach: Reach,
    ) -> Result<Self, Error> {
        let url = match &target.origin {
            Some(origin) => origin.clone(),
            // The run reports a node that does not answer.
            None => default_target(server).await.unwrap_or_default(),
        };
        let client = client::for_server(server);
        let api = Api::new(&client);
        if api.check_target(&url).await.is_err() {
            return Self::of_other_server(target, &url).await;
        }

        // A scenario can read files and variables and send them, so the node of another user must not choose one.
        let is_own = |file: &&PathBuf| {
            !api.is_remote()
                && file
                    .metadata()
                    .is_ok_and(|file| file.uid() == rustix::process::geteuid().as_raw())
        };
        let of_node = scenario_of_node(&api).await;
        if let Some(file) = of_node.as_ref().filter(is_own).filter(|_| target.path.is_none()) {
            return Ok(Self::of_project(file)?);
        }
        if demo::is_shop(&api.handlers().await?) {
            return Ok(Self::of_demo());
        }

        match (&target.path, scenario_of_current_project(), of_node) {
            (Some(root), _, _) => Ok(Self::of_path(root)?),
            (None, Some(file), _) => Ok(Self::of_project(&file)?),
            (None, None, Some(file)) => Err(usage!(
                "the node's scenario `{}` is on another machine or belongs to another user; name it or a copy with \
                 --scenario",
                file.display()
            )),
            (None, None, None) => proposals::usable(&client, &url, handlers, reach).await,
        }
    }

    async fn of_other_server(target: &TargetArg, url: &str) -> Result<Self, Error> {
        match (
            demo::find_shop(url).await,
            &target.path,
            scenario_of_current_project(),
        ) {
            (Err(_), Some(root), _) => Ok(Self::of_path(root)?),
            (Err(_), None, Some(file)) => Ok(Self::of_project(&file)?),
            (Err(error), None, None) if error.is::<UnfitScenario>() => Err(Error::failed(format!(
                "no requests are known for `{url}`; name one path with `--target {url}/PATH`, or several with `--scenario \
                 FILE`. `cleave load scenario --from RECORDING` writes that file from a HAR file of a browser or from \
                 `curl` commands"
            ))),
            // The run reports a server that does not answer.
            _ => Ok(Self::of_demo()),
        }
    }

    fn of_path(path: &str) -> Result<Self, InvalidInput> {
        Self::of_lines(&[path.parse()?], "--target")
    }

    pub(super) fn of_lines(lines: &[RequestLine], origin: &str) -> Result<Self, InvalidInput> {
        lines
            .iter()
            .try_for_each(|line| line.clone().complete().map(drop))?;
        Ok(Self::new(Scenario::of_lines(lines)?, origin))
    }

    pub(super) fn of_project(file: &Path) -> Result<Self, InvalidInput> {
        let folder = std::env::current_dir().unwrap_or_default();
        let shown = file.strip_prefix(folder).unwrap_or(file);
        Ok(Self::new(
            read_scenario(file)?,
            &format!("the project's `{}`", shown.display()),
        ))
    }

    pub(super) fn of_demo() -> Self {
        Self::new(demo::scenario(), "the scenario of the demo shop")
    }
}

/// Returns the scenario beside the node's configuration.
async fn scenario_of_node(api: &Api) -> Option<PathBuf> {
    let file = api.fetch(&endpoints::LOAD_TEST).await.ok()?.scenario_file?;
    Some(PathBuf::from(file)).filter(|file| file.ends_with(SCENARIO_FILE))
}

/// Returns the scenario in the current folder, if that is a project.
fn scenario_of_current_project() -> Option<PathBuf> {
    Some(PathBuf::from(SCENARIO_FILE)).filter(|file| file.is_file() && Path::new("cleave.toml").is_file())
}
