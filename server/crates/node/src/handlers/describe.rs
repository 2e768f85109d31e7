//! Describes the handlers for the API.

use std::collections::{BTreeMap, BTreeSet};

use cleave_protocol::api::attention::Concern;
use cleave_protocol::api::handlers::{Caller, Handler, HandlerState, RefusedFile};
use cleave_protocol::{HandlerName, InterfaceName};
use cleave_runtime::{HandlerPolicy, grants};
use cleave_wiring::{Resolution, describe};

use super::file_names::file_name;
use super::{Entry, Handlers, Version};

impl Handlers {
    /// Returns all handlers for the API, without nodes and metrics. Files that are rejected for their names come last.
    pub(crate) fn list(&self) -> Vec<Handler> {
        self.list_with_callers(|_, _| true)
    }

    /// Returns one item of [`Self::list`].
    pub(crate) fn describe(&self, name: &HandlerName) -> Option<Handler> {
        let mut listed = self.list_with_callers(|other, _| other == name).into_iter();
        listed.find(|handler| handler.name == *name)
    }

    /// Lists the selected handlers, their callers and the misnamed files. Only the selected ones have all their `callers`.
    pub(super) fn list_with_callers(
        &self,
        is_selected: impl Fn(&HandlerName, &Entry) -> bool,
    ) -> Vec<Handler> {
        let table = self.table.read();
        let selected = table
            .entries
            .iter()
            .filter(|(name, entry)| is_selected(name, entry));
        let selected = BTreeSet::from_iter(selected.map(|(name, _)| name));
        let callers = describe::callers_of(&selected, &table.resolution);

        let mut listed: Vec<Handler> = table
            .entries
            .iter()
            .filter(|(name, _)| selected.contains(name) || callers.contains(name))
            .map(|(name, entry)| self.to_api_handler(name, entry, &table.resolution))
            .collect();
        self.add_callers(&mut listed);
        for (name, path, rejection) in table.misnamed_files() {
            let entry = Entry {
                rejection: Some(rejection.clone()),
                ..Entry::default()
            };
            listed.push(Handler {
                file: Some(file_name(path)),
                source_file: None,
                ..describe_entry(&name, &entry, &table.resolution, HandlerPolicy::default())
            });
        }
        listed
    }

    fn to_api_handler(&self, name: &HandlerName, entry: &Entry, resolution: &Resolution) -> Handler {
        let is_queued = |interface: &InterfaceName| self.is_queued(name, interface);
        let missing = describe::missing(name, resolution, is_queued);
        let section = self.sections.of(name, entry.version.as_ref());
        let terms = entry
            .version
            .as_ref()
            .map_or_else(|| section.terms.clone(), Version::terms);
        let listed = describe_entry(name, entry, resolution, terms);
        let descriptions = missing.iter().map(describe::describe_missing);
        let mut handler = Handler {
            warnings: listed.warnings.into_iter().chain(descriptions).collect(),
            missing,
            policy: entry.policy(section.terms.limits),
            ..listed
        };
        for warning in &mut handler.warnings {
            *warning = self.config.locate_hint(warning);
        }
        handler.warnings.extend(match &entry.part_of {
            Some(whole) => self.ignored_section_warning(name, whole),
            None => section.warning.clone(),
        });
        handler.warnings.extend(self.public.api().notes(name).cloned());
        let artifact = entry.version.as_ref().map(Version::artifact);
        if let Some(artifact) = artifact {
            handler
                .warnings
                .extend(self.grpc_services.warnings(name, artifact, resolution));
        }
        handler
    }

    /// Returns a warning for each part that has limits or grants in a section of its own.
    pub(crate) fn ignored_sections(&self) -> Vec<Concern> {
        let table = self.table.read();
        let warning = |(name, entry): (_, &Entry)| {
            let text = self.ignored_section_warning(name, entry.part_of.as_ref()?)?;
            Some(Concern::new("handler", name, text))
        };
        table.entries.iter().filter_map(warning).collect()
    }

    fn ignored_section_warning(&self, part: &HandlerName, whole: &HandlerName) -> Option<String> {
        self.config.with_terms.contains(part).then(|| {
            format!("the limits and grants in [handler.{part}] have no effect; a part has those of [handler.{whole}]")
        })
    }

    /// Adds to each handler the callers that depend on it.
    fn add_callers(&self, listed: &mut [Handler]) {
        let mut callers: BTreeMap<HandlerName, Vec<Caller>> = BTreeMap::new();
        for caller in listed.iter() {
            for import in &caller.imports {
                let missing = caller
                    .missing
                    .iter()
                    .find(|missing| missing.interface == import.interface);
                let stopped = missing.and_then(|missing| missing.stopped_provider.as_ref());
                let Some(callee) = import.served_by.as_ref().or(stopped) else {
                    continue;
                };
                callers.entry(callee.clone()).or_default().push(Caller {
                    handler: caller.name.clone(),
                    interface: import.interface.clone(),
                    functions: import.functions.clone(),
                    queued: self.is_queued(&caller.name, &import.interface),
                });
            }
        }
        for handler in listed {
            handler.callers = callers.remove(&handler.name).unwrap_or_default();
        }
    }
}

fn describe_entry(
    name: &HandlerName,
    entry: &Entry,
    resolution: &Resolution,
    terms: HandlerPolicy,
) -> Handler {
    let state = match (&entry.version, &entry.rejection) {
        (None, Some(rejection)) if entry.loading.is_none() => HandlerState::Rejected {
            reason: rejection.reason.clone(),
            remedy: rejection.remedy.clone(),
        },
        (None, _) => HandlerState::Loading,
        (Some(_), _) if entry.is_stopped => HandlerState::Down {
            reason: "it is stopped".to_owned(),
        },
        (Some(_), _) => HandlerState::Serving,
    };
    let mut warnings = resolution.warnings.get(name).cloned().unwrap_or_default();
    if let (Some(_), Some(rejection)) = (&entry.version, &entry.rejection) {
        warnings.insert(
            0,
            format!("a newer file was rejected, and the previous version is still active: {rejection}"),
        );
    }
    let section = entry.part_of.as_ref().unwrap_or(name);
    if let Some(version) = &entry.version {
        warnings.extend(grants::import_warnings(
            version.artifact(),
            section,
            &terms.grants,
        ));
    }
    let refused = entry
        .rejection
        .as_ref()
        .filter(|_| entry.version.is_some())
        .map(|rejection| RefusedFile {
            version: entry
                .pending_version
                .as_ref()
                .map(|newer| newer.short_hash().to_owned()),
            reason: rejection.reason.clone(),
            remedy: rejection.remedy.clone(),
        });
    let compiling = entry
        .loading
        .as_ref()
        .and_then(|loading| loading.compiling.as_ref());
    let version = entry.version.as_ref();
    let accepted = version.map(|version| &version.accepted);
    let artifact = version.map(Version::artifact);
    Handler {
        name: name.clone(),
        file: None,
        source_file: Some(entry.file.clone()).filter(|file| *file != name.default_file_name()),
        composition: version.and_then(|version| version.composition.clone()),
        part_of: entry.part_of.clone(),
        state,
        version: version
            .map(|version| version.short_hash().to_owned())
            .unwrap_or_default(),
        size_bytes: accepted.map_or(0, |accepted| accepted.size_bytes),
        compile_ms: accepted.map_or(0, |accepted| accepted.compile_ms),
        compiling: compiling.map(|progress| progress.snapshot()),
        stopped: entry.is_stopped,
        refused,
        since_unix_ms: version
            .filter(|_| !entry.is_stopped)
            .map(|version| version.since_unix_ms),
        http: artifact.is_some_and(|artifact| artifact.http),
        exports: accepted
            .map(|accepted| describe::exports(name, &accepted.artifact, &accepted.docs, resolution))
            .unwrap_or_default(),
        policy: None,
        engine: artifact.map(|artifact| artifact.engine),
        imports: artifact
            .map(|artifact| describe::imports(name, artifact, resolution))
            .unwrap_or_default(),
        missing: Vec::new(),
        callers: Vec::new(),
        dependents: Default::default(),
        limits: terms.limits,
        grants: terms.grants,
        uses_sqlite: version.is_some_and(|version| version.section.config.uses_embedded_database(section)),
        nodes: Vec::new(),
        stats: Default::default(),
        warnings,
        next_steps: Vec::new(),
        applied_migrations: Vec::new(),
        pending_migrations: Vec::new(),
    }
}
