//! `Offer`: a component that the user has dropped or chosen, and the rules for its deployment.

use std::collections::BTreeSet;

use cleave_protocol::HandlerName;
use cleave_protocol::api::dependents::Withdrawal;
use cleave_protocol::api::deployment::rejected_handler;
use cleave_protocol::api::event_log::{EventKind, LifecycleEvent};
use cleave_protocol::api::handlers::{Handler, NextStep, NextStepKind};
use cleave_protocol::api::problem::Problem;
use cleave_protocol::file_kind::{FileKind, WrongFile};
use cleave_protocol::name::file_name::wasm_stem;

use crate::format;

/// Addresses of the node that commands reach without `--server`.
const DEFAULT_ORIGINS: [&str; 2] = ["http://127.0.0.1:7070", "http://localhost:7070"];

/// What happens with a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Purpose {
    Deploy,
    Import,
    /// Only a command takes it, or nothing.
    Skip(WrongFile),
}

impl Purpose {
    /// Decides by the first bytes. If they say nothing, the name decides, and the server gives the reason for a refusal.
    pub fn of(file_name: &str, head: &[u8]) -> Self {
        match FileKind::of(head) {
            None if head.is_empty() => Self::Skip(WrongFile {
                reason: "the file is empty".to_owned(),
                remedy: "copy, build or export it again",
            }),
            Some(FileKind::Component | FileKind::CoreModule) => Self::Deploy,
            // The server reads more formats of traces than the first bytes show.
            Some(FileKind::Traces | FileKind::Gzip) => Self::Import,
            Some(other) => Self::Skip(other.instead_of("a component or a trace file")),
            None if wasm_stem(file_name).is_some() => Self::Deploy,
            None => Self::Import,
        }
    }
}

/// State of an offer.
#[derive(Debug, Clone, PartialEq)]
pub enum Stage {
    /// It needs the user's confirmation.
    Offered,
    Sending,
    Compiling,
    Deployed(Box<Handler>),
    Failed(Problem),
}

/// A file in the dialog.
#[derive(Debug, Clone, PartialEq)]
pub struct Offer {
    pub id: u32,
    pub file_name: String,
    pub size_bytes: u64,
    /// Content of the field for the handler's name.
    pub name: String,
    pub stage: Stage,
}

impl Offer {
    pub fn deployed(&self) -> Option<&Handler> {
        match &self.stage {
            Stage::Deployed(handler) => Some(handler),
            _ => None,
        }
    }

    /// Returns true if the next confirmation deploys it.
    pub fn is_pending(&self) -> bool {
        matches!(self.stage, Stage::Offered | Stage::Failed(_))
    }

    /// Returns the name of its handler, or the reason why it cannot have that name. `all` includes this offer.
    pub fn handler(&self, all: &[Self]) -> Result<HandlerName, String> {
        let text = self.name.trim();
        if text.is_empty() {
            return Err("Enter a name.".to_owned());
        }

        let name = HandlerName::parse(text).map_err(|error| format!("{error}."))?;
        if name.is_reserved() {
            return Err(format!("`{name}` is a reserved name. Choose another one."));
        }

        let mut others = all.iter().filter(|other| other.id != self.id);
        match others.find(|other| other.name.trim() == text) {
            Some(other) => Err(format!(
                "`{}` has this name too. Choose another one, or remove a file.",
                other.file_name
            )),
            None => Ok(name),
        }
    }
}

/// Returns the ids and handlers of all pending offers, or nothing if one of them has no valid name.
pub fn plan(offers: &[Offer]) -> Vec<(u32, HandlerName)> {
    let pending = offers.iter().filter(|offer| offer.is_pending());
    let named = pending.map(|offer| Some((offer.id, offer.handler(offers).ok()?)));
    named.collect::<Option<_>>().unwrap_or_default()
}

/// Returns the label of the button that confirms `count` deployments, of which `replacing` replace a handler.
pub fn confirmation(count: usize, replacing: usize) -> String {
    match (count.saturating_sub(replacing), replacing) {
        (0 | 1, 0) => "Deploy".to_owned(),
        (0, 1) => "Replace".to_owned(),
        (new, 0) => format!("Deploy {new}"),
        (0, _) => format!("Replace {replacing}"),
        (new, _) => format!("Deploy {new}, replace {replacing}"),
    }
}

/// Says what a deployment does to the handler of the same name.
pub fn replacement(existing: &Handler) -> String {
    let Handler { name, version, .. } = existing;
    if let Some(whole) = &existing.part_of {
        format!("`{name}` is a part of `{whole}`. To replace it, deploy the whole file as `{whole}`.")
    } else if version.is_empty() {
        format!("Replaces the file of `{name}`, which is not running.")
    } else if let Some(canary) = &existing.dependents.canary {
        format!("Replaces version `{version}` of `{name}`, and ends its canary, version `{canary}`.")
    } else if existing.is_apart() {
        format!("Replaces version `{version}` of `{name}` and its parts. The new file is taken apart too.")
    } else {
        format!("Replaces version `{version}` of `{name}`. Calls in progress finish on that version.")
    }
}

/// Says where a deployed handler runs.
pub fn outcome(handler: &Handler) -> String {
    let Handler { name, version, .. } = handler;
    if handler.stopped {
        return format!("Version `{version}` of `{name}` is deployed. The handler stays stopped.");
    }

    let compiled = match handler.compile_ms {
        0 => "compiled code was cached".to_owned(),
        ms => format!("compiled in {}", format::duration(ms * 1_000_000)),
    };
    format!(
        "Version `{version}` of `{name}` is running on {} ({compiled}).",
        format::list(&handler.nodes)
    )
}

/// Returns the warnings of a handler that its next steps do not repeat.
pub fn other_warnings(handler: &Handler) -> impl Iterator<Item = &String> {
    let is_step = |warning: &String| handler.next_steps.iter().any(|step| step.text == *warning);
    handler.warnings.iter().filter(move |warning| !is_step(warning))
}

/// Returns the code of a step. A command gets the address of this page, so that it reaches the same node.
pub fn step_code(step: &NextStep, origin: &str) -> Option<String> {
    let code = step.code.as_deref()?.trim_end();
    if step.kind != NextStepKind::Command || DEFAULT_ORIGINS.contains(&origin) {
        return Some(code.to_owned());
    }

    let server = format::shell_word(origin);
    let lines = code.lines().map(|line| format!("{line} --server {server}"));
    Some(Vec::from_iter(lines).join("\n"))
}

/// Returns the stage of the file that shows why a deployment of this many files has failed.
pub fn failed(mut problem: Problem, files: usize) -> Stage {
    if files > 1 && rejected_handler(&problem).is_some() {
        problem.detail = format!("no file was deployed, because of this one: {}", problem.detail);
    }
    Stage::Failed(problem)
}

/// Returns the command that installs a first handler. The folder of a temporary node is deleted with all files that the
/// user has put there, so it is not named.
pub fn install_command(handlers_folder: &str, is_temporary: bool) -> String {
    if is_temporary {
        return "cleave deploy my-handler.wasm".to_owned();
    }
    let folder = format::shell_word(&format!("{handlers_folder}/"));
    format!("cp my-handler.wasm {folder}")
}

/// Returns the last cancelled deployment of each handler, unless another file or a deletion has followed. Events are
/// newest first.
pub fn cancellations(events: &[LifecycleEvent]) -> Vec<LifecycleEvent> {
    let mut seen = BTreeSet::new();
    events
        .iter()
        .filter(|event| {
            matches!(
                event.kind,
                EventKind::DeploymentCancelled
                    | EventKind::HandlerServes
                    | EventKind::HandlerRefused
                    | EventKind::CanaryStarted
                    | EventKind::HandlerGone
            )
        })
        .filter(|event| seen.insert(event.handler.clone()) && event.kind == EventKind::DeploymentCancelled)
        .cloned()
        .collect()
}

/// Returns the question before a stop or a deletion. It names the version, so a replacement changes it.
pub fn withdrawal_question(withdrawal: Withdrawal, name: &HandlerName, all: &[Handler]) -> String {
    let handler = all.iter().find(|handler| handler.name == *name);
    let version = handler.map_or("", |handler| handler.version.as_str());
    let action = withdrawal_action(withdrawal, name.as_str(), version);
    format!("{action} {}", withdrawal.question(name, all))
}

/// `version` is empty if no file of the handler could serve.
fn withdrawal_action(withdrawal: Withdrawal, name: &str, version: &str) -> String {
    let verb = match withdrawal {
        Withdrawal::Stop => "Stop",
        Withdrawal::Deletion => "Delete",
    };
    if version.is_empty() {
        format!("{verb} `{name}`?")
    } else {
        format!("{verb} version {version} of `{name}`?")
    }
}

#[cfg(test)]
mod tests {
    use cleave_protocol::api::handlers::HandlerState;

    use super::*;

    #[test]
    fn replacement_names_the_canary_that_it_ends() {
        let mut cart = crate::headlines::tests::handler("cart", HandlerState::Serving);
        cart.version = "a1".to_owned();
        cart.dependents.canary = Some("b2".to_owned());
        assert_eq!(
            replacement(&cart),
            "Replaces version `a1` of `cart`, and ends its canary, version `b2`."
        );
    }

    #[test]
    fn withdrawal_names_the_version() {
        for (withdrawal, version, text) in [
            (Withdrawal::Stop, "0a1b", "Stop version 0a1b of `cart`?"),
            (Withdrawal::Deletion, "2c3d", "Delete version 2c3d of `cart`?"),
            (Withdrawal::Deletion, "", "Delete `cart`?"),
        ] {
            assert_eq!(withdrawal_action(withdrawal, "cart", version), text);
        }
    }

    fn offers(names: &[&str]) -> Vec<Offer> {
        let offer = |(id, name): (u32, &&str)| Offer {
            id,
            file_name: format!("{id}.wasm"),
            size_bytes: 1,
            name: (*name).to_owned(),
            stage: Stage::Offered,
        };
        (0..).zip(names).map(offer).collect()
    }

    #[test]
    fn content_decides_before_the_name() {
        assert_eq!(Purpose::of("a.json", b"\0asm\x0d\0\x01\0"), Purpose::Deploy);
        assert_eq!(
            Purpose::of("a.wasm", br#"{"resourceSpans": []}"#),
            Purpose::Import
        );
        assert!(matches!(Purpose::of("a.wasm", b"<html>"), Purpose::Skip(_)));
        assert!(matches!(Purpose::of("a.wasm", b""), Purpose::Skip(_)));
        assert_eq!(Purpose::of("a.wasm", b"notes"), Purpose::Deploy);
        assert_eq!(Purpose::of("a.json", b"notes"), Purpose::Import);
    }

    #[test]
    fn one_bad_name_stops_all_deployments() {
        assert_eq!(plan(&offers(&["a", " b "])).len(), 2);
        for (name, reason) in [
            ("a ", "`0.wasm` has this name too"),
            ("", "Enter"),
            ("My_App", "not a handler name"),
            ("db:orders", "reserved"),
        ] {
            let all = offers(&["a", name]);
            assert!(all[1].handler(&all).unwrap_err().contains(reason), "{name}");
            assert_eq!(plan(&all), []);
        }
    }

    #[test]
    fn the_button_says_what_is_replaced() {
        let labels = [(1, 0), (1, 1), (2, 0), (2, 2), (3, 1)].map(|(all, old)| confirmation(all, old));
        assert_eq!(
            labels,
            [
                "Deploy",
                "Replace",
                "Deploy 2",
                "Replace 2",
                "Deploy 2, replace 1"
            ]
        );
    }

    #[test]
    fn rejection_of_one_file_says_that_the_others_were_not_deployed() {
        let json = r#"{"title": "", "status": 422, "code": "", "detail": "it traps", "pointer": "/till"}"#;
        let problem: Problem = serde_json::from_str(json).unwrap();
        let detail = |files| match failed(problem.clone(), files) {
            Stage::Failed(problem) => problem.detail,
            _ => String::new(),
        };

        assert_eq!(detail(1), "it traps");
        assert_eq!(detail(2), "no file was deployed, because of this one: it traps");
    }

    #[test]
    fn only_commands_for_another_address_name_their_server() {
        let code = |kind, origin| {
            let step = NextStep {
                kind,
                text: String::new(),
                code: Some("a".to_owned()),
            };
            step_code(&step, origin).unwrap()
        };
        assert_eq!(code(NextStepKind::Command, DEFAULT_ORIGINS[0]), "a");
        assert_eq!(code(NextStepKind::Configure, "https://shop"), "a");
        assert_eq!(
            code(NextStepKind::Command, "https://shop"),
            "a --server https://shop"
        );
    }

    #[test]
    fn cancellation_is_shown_until_its_handler_is_deployed_or_deleted() {
        let event = |(number, handler, kind): (u64, &str, EventKind)| LifecycleEvent {
            number,
            unix_ms: 0,
            kind,
            node: None,
            handler: handler.parse().ok(),
            text: String::new(),
        };
        let events = [
            (6, "cart", EventKind::HandlerServes),
            (5, "email", EventKind::FaultStarted),
            (4, "email", EventKind::DeploymentCancelled),
            (3, "email", EventKind::DeploymentCancelled),
            (2, "cart", EventKind::DeploymentCancelled),
            (1, "email", EventKind::HandlerServes),
        ]
        .map(event);

        assert_eq!(cancellations(&events), [events[2].clone()]);

        for later in [
            EventKind::HandlerRefused,
            EventKind::CanaryStarted,
            EventKind::HandlerGone,
        ] {
            assert!(cancellations(&[event((7, "email", later)), events[2].clone()]).is_empty());
        }
    }

    #[test]
    fn folder_of_a_temporary_node_is_not_named() {
        assert_eq!(
            install_command("/srv/handlers", false),
            "cp my-handler.wasm /srv/handlers/"
        );
        assert_eq!(
            install_command("/tmp/handlers", true),
            "cleave deploy my-handler.wasm"
        );
    }
}
