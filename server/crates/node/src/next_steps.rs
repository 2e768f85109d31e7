//! `NextSteps`: tells a user how to reach a component, and what it lacks. Pure.
//!
//! The API, the log and `cleave check` all show these steps.

use cleave_call::json::example_arguments;
use cleave_config::Config;
use cleave_protocol::api::handlers::{Import, MissingImport, NextStep, NextStepKind, describe_unsupported};
use cleave_protocol::builtin::program::is_run;
use cleave_protocol::builtin::websocket;
use cleave_protocol::format::shell_word;
use cleave_protocol::{Grants, HandlerName, InterfaceName};
use cleave_runtime::artifact::{Artifact, ExportedFunction, ExportedInterface};
use cleave_runtime::grants::suggested_grants;
use cleave_runtime::message_consumer::is_consumer;
use cleave_wiring::Resolution;
use cleave_wiring::describe::describe_missing;

/// Maximum number of interfaces that get an example call.
const CALLS_MAX: usize = 3;

/// A component in the surroundings in which it serves.
#[derive(Debug, Clone, Copy)]
pub struct NextSteps<'a> {
    pub name: &'a HandlerName,
    /// The handler whose section has its grants: itself, or the handler of the file of which it is a part.
    pub section: &'a HandlerName,
    pub artifact: &'a Artifact,
    pub imports: &'a [Import],
    pub missing: &'a [MissingImport],
    pub resolution: &'a Resolution,
    pub grants: &'a Grants,
    pub config: &'a Config,
    /// URL of the ingress, without a path.
    pub ingress_url: &'a str,
    /// Path at which the ingress serves the component. `None` if it is private, or serves only some hosts.
    pub path: Option<&'a str>,
    /// True if the configuration is a part of an image.
    pub is_on_kubernetes: bool,
}

impl NextSteps<'_> {
    /// Returns the ways to reach the component, then the grants and imports that it lacks.
    pub fn list(self) -> Vec<NextStep> {
        let mut steps = self.ways_to_reach();

        let grants = suggested_grants(self.artifact, self.section, self.grants);
        steps.extend(grants.map(|lines| {
            let text = format!(
                "its imports may need these grants; add those that it uses to {}",
                self.file_and("deploy it again")
            );
            step(NextStepKind::Configure, &text, lines)
        }));

        let missing = self.missing.iter().map(describe_missing);
        let unsettled = self
            .resolution
            .unsettled
            .iter()
            .filter(|(name, _)| name == self.name);
        steps.extend(
            missing
                .chain(unsettled.map(|(_, reason)| self.config.locate_hint(reason)))
                .chain(describe_unsupported(self.imports))
                .map(|text| NextStep {
                    kind: NextStepKind::Provide,
                    text,
                    code: None,
                }),
        );
        steps
    }

    fn ways_to_reach(self) -> Vec<NextStep> {
        let Self { name, artifact, .. } = self;
        let exports = || artifact.exports.iter();
        let mut steps = Vec::new();

        if let Some(url) = self.path.map(|path| format!("{}{path}", self.ingress_url)) {
            if artifact.http {
                let text = format!("send it a request{}", self.root_remark().unwrap_or_default());
                steps.push(step(NextStepKind::Open, &text, url.clone()));
            }
            if exports().any(is_websocket) {
                let url = url.replacen("http", "ws", 1);
                steps.push(step(NextStepKind::Open, "connect a WebSocket", url));
            }
        }

        // Toolchains for C and C++ also give libraries a `run`, which traps.
        let is_library = self
            .resolution
            .served_by
            .values()
            .any(|provider| provider == name);
        if !is_library && exports().any(|export| is_run(&export.name)) {
            steps.push(step(
                NextStepKind::Command,
                "run it",
                format!("cleave run {name}"),
            ));
        }
        if exports().any(|export| is_consumer(&export.name)) {
            steps.push(self.message());
        }

        let called = exports()
            .filter(|export| !is_websocket(export) && !is_run(&export.name) && !is_consumer(&export.name));
        let calls =
            called.filter_map(|export| export.functions.iter().find_map(|function| self.call(function)));
        steps.extend(calls.take(CALLS_MAX));
        steps
    }

    /// Names the file to edit, and the action that applies the edit.
    fn file_and(self, action: &str) -> String {
        if self.is_on_kubernetes {
            return "the cleave.toml of your project, and ship a new image".to_owned();
        }
        format!("{}, and {action}", self.config.describe_file())
    }

    /// Says how a handler without a route gets `/`. Many applications expect their style sheets and scripts there.
    fn root_remark(self) -> Option<String> {
        self.path?.starts_with("/~").then(|| {
            format!(
                " (if its pages load files from `/`, add `root = \"{}\"` under `[ingress]` to {})",
                self.name,
                self.file_and("restart Cleave")
            )
        })
    }

    /// Returns the command that sends a message to a consumer, or the lines that give it a queue.
    fn message(self) -> NextStep {
        let name = self.name;
        let mut queues = self.config.queue.consumers.iter();
        match queues.find(|(_, queue)| queue.handler.as_ref() == Some(name)) {
            Some((queue, _)) => {
                let command = format!("cleave queue publish {queue} text");
                step(NextStepKind::Command, "send it a message", command)
            }
            None => step(
                NextStepKind::Configure,
                &format!(
                    "to send it messages, add a queue to {}",
                    self.file_and("restart Cleave")
                ),
                format!("[queue.{name}]\nhandler = \"{name}\""),
            ),
        }
    }

    /// Returns `None` for a function that the command line cannot call.
    fn call(self, function: &ExportedFunction) -> Option<NextStep> {
        let path = &function.path;
        // The functions of resources have names such as `[static]counter.total`.
        if function.call_obstacle.is_some() || path.function.starts_with('[') {
            return None;
        }

        let all = self.artifact.exports.iter().flat_map(|export| &export.functions);
        let target = match all.filter(|other| other.path.function == path.function).count() {
            1 => self.name.to_string(),
            _ => format!("{}@{}", self.name, path.interface),
        };
        let mut command = format!("cleave call {target} {}", shell_word(&path.function));
        if !function.ty.params.is_empty() {
            command = format!("{command} {}", shell_word(&example_arguments(&function.ty)?));
        }
        let remark = self.provider_remark(&path.interface).unwrap_or_default();
        Some(step(
            NextStepKind::Command,
            &format!("call a function{remark}"),
            command,
        ))
    }

    /// Says who gets the calls of other handlers, if several export an interface.
    fn provider_remark(self, interface: &InterfaceName) -> Option<String> {
        let mut shadowed = self.resolution.shadowed_by.iter();
        let (_, first) = shadowed.find(|((_, export), _)| export.is_compatible_with(interface))?;
        Some(format!(
            " (`{first}` exports this interface too, and gets the calls of other handlers)"
        ))
    }
}

fn is_websocket(export: &ExportedInterface) -> bool {
    export.name.as_str() == websocket::EVENTS
}

fn step(kind: NextStepKind, text: &str, code: String) -> NextStep {
    NextStep {
        kind,
        text: text.to_owned(),
        code: Some(code),
    }
}
