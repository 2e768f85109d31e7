//! Result of `cleave check` as text and as JSON. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use cleave_config::Config;
use cleave_grpc::public::PublicApi;
use cleave_node::next_steps::NextSteps;
use cleave_node::quoted;
use cleave_placement::plan::ineffective_groups;
use cleave_protocol::api::handlers::{
    Engine, Export, Import, ImportKind, MissingImport, NextStep, Remotability, describe_unsupported,
};
use cleave_protocol::api::next_steps::describe_steps;
use cleave_protocol::control::InstancePolicy;
use cleave_protocol::format::plural;
use cleave_protocol::{HandlerName, InterfaceName, QueueName};
use cleave_runtime::message_consumer::{consumer_problem, is_consumer};
use cleave_runtime::{HandlerPolicy, grants};
use cleave_wiring::{Resolution, describe};
use serde_json::{Value, json};

use super::{Checked, ValidComponent};
use crate::cli::output::{list, size, to_safe};

/// Input of a report.
#[derive(Clone, Copy)]
pub(super) struct Report<'a> {
    pub(super) checked: &'a [Checked],
    pub(super) resolution: &'a Resolution,
    pub(super) config: &'a Config,
    pub(super) public: &'a PublicApi,
}

impl<'a> Report<'a> {
    pub(super) fn text(self) -> String {
        let parts = self.checked.iter().map(|checked| match &checked.outcome {
            Ok(good) => self.component_text(checked, good),
            Err(rejection) => to_safe(&format!(
                "{}  rejected\n  reason    {}\n  remedy    {}\n",
                checked.file.display(),
                rejection.reason,
                rejection.remedy
            )),
        });
        let count = self.checked.len();
        let rejected = count - super::valid(self.checked).count();
        let served = super::valid(self.checked)
            .filter(|good| !good.crash.as_ref().is_some_and(|crash| crash.is_certain));
        let mut sum = format!(
            "{} of {count} can be served ({} with missing imports), {rejected} rejected\n",
            served.count(),
            self.resolution.missing.len(),
        );
        for (interface, affected) in self.affected() {
            sum.push_str(&format!("missing: {interface}, imported by {}\n", list(affected)));
        }
        for (queue, handler) in self.missing_consumers() {
            sum.push_str(&format!(
                "missing: {handler}, which receives the messages of the queue {queue}\n"
            ));
        }
        for unused in self.config.unused_services(self.resolution) {
            sum.push_str(&format!("note: {unused}\n"));
        }
        if let Some(note) = ineffective_groups(&self.config.placement) {
            sum.push_str(&format!("note: {note}\n"));
        }
        parts.chain([sum]).collect::<Vec<_>>().join("\n")
    }

    /// Returns the queues whose handler is not among the given files.
    fn missing_consumers(self) -> impl Iterator<Item = (&'a QueueName, &'a HandlerName)> {
        self.config
            .queue
            .consumers
            .iter()
            .filter_map(|(queue, consumer)| Some((queue, consumer.handler.as_ref()?)))
            .filter(move |(_, handler)| super::valid(self.checked).all(|good| good.name != **handler))
    }

    /// Returns the handlers that miss something of each interface.
    fn affected(self) -> BTreeMap<InterfaceName, BTreeSet<HandlerName>> {
        let mut affected = BTreeMap::<_, BTreeSet<_>>::new();
        for (name, missing) in &self.resolution.missing {
            for missing in missing {
                affected
                    .entry(missing.interface.clone())
                    .or_default()
                    .insert(name.clone());
            }
        }
        affected
    }

    fn component_text(self, checked: &Checked, good: &ValidComponent) -> String {
        let Self { resolution, .. } = self;
        let mut text = format!(
            "{}  {}  {}, compiled in {} ms\n  handler   {}\n",
            checked.file.display(),
            self.verdict(good),
            size(checked.size_bytes),
            good.accepted.compile_ms,
            good.name
        );
        let engine = good.accepted.artifact.engine;
        if engine == Engine::Concurrent {
            text.push_str(&format!(
                "  runs      {}, on the {} engine: it has async functions\n",
                good.policy().as_str(),
                engine.as_str()
            ));
        }
        if good.accepted.artifact.http {
            text.push_str("  exports   HTTP (wasi:http/incoming-handler)\n");
        }
        if good.terms.limits.policy.is_none()
            && good.accepted.artifact.default_policy() == InstancePolicy::Fresh
        {
            text.push_str("  runs      fresh: each call gets a new instance, because the file is not marked for reuse\n");
        }
        for export in good.exports(resolution) {
            let is_public = self.public_interfaces(good).contains(&&export.interface);
            let public = if is_public { "  public" } else { "" };
            text.push_str(&format!("  exports   {}{public}\n", export.interface));
            for function in export.functions {
                let bound = match function.reach {
                    Remotability::Routable => "",
                    Remotability::LocalOnly if is_consumer(&export.interface) => "   [called by queues]",
                    Remotability::LocalOnly => "   [only within one process]",
                };
                text.push_str(&format!(
                    "              {}: {}{bound}\n",
                    function.name, function.signature
                ));
            }
        }
        for import in good.imports(resolution) {
            let by = match (import.kind, &import.served_by) {
                (ImportKind::Types | ImportKind::Unsupported, _) => continue,
                (ImportKind::Capability, _) => "the host".to_owned(),
                (ImportKind::BuiltIn, _) => "Cleave".to_owned(),
                (ImportKind::Handler, Some(handler)) => handler.to_string(),
                (ImportKind::Handler, None) => "no file given here".to_owned(),
            };
            text.push_str(&format!("  needs     {}  from {by}\n", import.interface));
        }
        for folder in &good.accepted.artifact.files.folders {
            let files = plural(folder.files, "file", "files");
            let bytes = size(folder.size_bytes);
            text.push_str(&format!("  files     {}  {files}, {bytes}\n", folder.path));
        }
        let unsupported = describe_unsupported(&good.imports(resolution));
        if let Some(unsupported) = &unsupported {
            text.push_str(&format!("  note      {unsupported}\n"));
        }
        let pairs =
            |pairs: &[(&str, String)]| list(pairs.iter().map(|(key, value)| format!("{key} {value}")));
        let HandlerPolicy { limits, grants } = &good.terms;
        text.push_str(&format!("  limits    {}\n", pairs(&limits.to_config_values())));
        text.push_str(&format!("  granted   {}\n", pairs(&grants.to_config_values())));
        let warnings = self.warnings(good);
        for warning in &warnings {
            text.push_str(&format!("  warning   {warning}\n"));
        }

        let mut steps = self.next_steps(good);
        steps.retain(|step| !warnings.contains(&step.text) && unsupported.as_ref() != Some(&step.text));
        let file = quoted(&checked.file);
        steps.extend(
            good.composition
                .iter()
                .map(|composition| composition.step(&good.name, &file)),
        );
        text + &format!("after `cleave deploy {file}`\n{}", describe_steps(&steps, ""))
    }

    /// Returns the result for a component that a deployment accepts.
    fn verdict(self, good: &ValidComponent) -> &'static str {
        if let Some(crash) = &good.crash {
            if crash.is_certain {
                "crashes at a request"
            } else {
                "fails in a check, which has no state, callees or grants"
            }
        } else if self.resolution.missing.contains_key(&good.name) {
            "ok, with missing imports"
        } else {
            "ok"
        }
    }

    fn next_steps(self, good: &ValidComponent) -> Vec<NextStep> {
        // A node on another address also listens on loopback.
        let listen = self.config.ingress.listen;
        let ip = if listen.ip().is_loopback() { listen.ip() } else { Ipv4Addr::LOCALHOST.into() };
        let path = self.config.ingress_routes().path_to(&good.name);
        let steps = NextSteps {
            name: &good.name,
            section: &good.name,
            artifact: &good.accepted.artifact,
            imports: &good.imports(self.resolution),
            missing: &self.missing(good),
            resolution: self.resolution,
            grants: &good.terms.grants,
            config: self.config,
            path: path.as_deref(),
            ingress_url: &format!("http://{}", SocketAddr::new(ip, listen.port())),
            is_on_kubernetes: false,
        };
        steps.list()
    }

    pub(super) fn json(self) -> Value {
        let resolution = self.resolution;
        let files = self.checked.iter().map(|checked| match &checked.outcome {
            Ok(good) => {
                let missing = self.missing(good);
                json!({
                    "file": checked.file.display().to_string(),
                    "size_bytes": checked.size_bytes,
                    "accepted": true,
                    "handler": good.name,
                    "compile_ms": good.accepted.compile_ms,
                    "http": good.accepted.artifact.http,
                    "engine": good.accepted.artifact.engine,
                    "policy": good.policy(),
                    "exports": good.exports(resolution),
                    "public": self.public_interfaces(good),
                    "imports": good.imports(resolution),
                    "waiting": missing.iter().map(|missing| &missing.interface).collect::<Vec<_>>(),
                    "missing": missing,
                    "files": good.folders(),
                    "composition": good.composition,
                    "limits": good.terms.limits,
                    "grants": good.terms.grants,
                    "warnings": self.warnings(good),
                    "next_steps": self.next_steps(good),
                })
            }
            Err(rejection) => json!({
                "file": checked.file.display().to_string(),
                "size_bytes": checked.size_bytes,
                "accepted": false,
                "reason": rejection.reason,
                "remedy": rejection.remedy,
            }),
        });
        Value::Array(files.collect())
    }

    fn public_interfaces(self, good: &ValidComponent) -> Vec<&'a InterfaceName> {
        self.public
            .interfaces
            .iter()
            .filter(|interface| interface.handler == good.name)
            .map(|interface| &interface.wit.name)
            .collect()
    }

    /// Returns the imports that no file among the given ones serves.
    fn missing(self, good: &ValidComponent) -> Vec<MissingImport> {
        let is_queued = |interface: &InterfaceName| self.config.is_queued(&good.name, interface);
        describe::missing(&good.name, self.resolution, is_queued)
    }

    fn warnings(self, good: &ValidComponent) -> Vec<String> {
        let warnings = self.resolution.warnings.get(&good.name).into_iter().flatten();
        let missing = self.missing(good);
        let missing = missing.iter().map(describe::describe_missing);
        let denied = grants::import_warnings(&good.accepted.artifact, &good.name, &good.terms.grants);
        let queues = self
            .config
            .queue
            .consumers
            .iter()
            .filter(|(_, consumer)| consumer.handler.as_ref() == Some(&good.name));
        let unprocessed = queues.filter_map(|(queue, _)| {
            let problem = consumer_problem(&good.name, Some(&good.accepted.artifact))?;
            Some(format!("messages in `{queue}` cannot be processed: {problem}"))
        });
        let warnings = warnings.map(|warning| self.config.locate_hint(warning));
        let warnings = warnings.chain(missing).chain(denied);
        let left_out = self.public.notes(&good.name).cloned();
        let crash = good
            .crash
            .iter()
            .map(|crash| format!("the test request `GET /` failed: {}", crash.reason));
        warnings.chain(left_out).chain(unprocessed).chain(crash).collect()
    }
}

impl ValidComponent {
    fn policy(&self) -> InstancePolicy {
        self.accepted.artifact.policy(self.terms.limits)
    }

    fn folders(&self) -> Vec<Value> {
        self.accepted
            .artifact
            .files
            .folders
            .iter()
            .map(
                |folder| json!({"path": folder.path, "files": folder.files, "size_bytes": folder.size_bytes}),
            )
            .collect()
    }

    fn exports(&self, resolution: &Resolution) -> Vec<Export> {
        describe::exports(
            &self.name,
            &self.accepted.artifact,
            &self.accepted.docs,
            resolution,
        )
    }

    fn imports(&self, resolution: &Resolution) -> Vec<Import> {
        describe::imports(&self.name, &self.accepted.artifact, resolution)
    }
}
