//! Decides whether a component can run beside the stable version of a handler, and adds it as a canary.
//!
//! Any call can reach either version. So the canary needs every function of the stable version, even if no handler
//! imports it. It has the routes of the stable version, so these must also lead to the providers of its own imports.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cleave_call::rejection::Rejection;
use cleave_protocol::HandlerName;
use cleave_protocol::api::canaries::{CanarySettings, CanaryState};
use cleave_protocol::canary::{CanaryRoute, StickyKey};
use cleave_runtime::artifact::Artifact;
use cleave_runtime::grants;
use cleave_wiring::changes::{Changes, Contract};
use cleave_wiring::{Artifacts, compat};

use super::{Candidate, Release};
use crate::affinity::affinity_routes;
use crate::handlers::{Entry, HandlerTable, Handlers, Version};

const DEPLOY_INSTEAD: &str = "deploy it without a canary";

impl Handlers {
    /// Loads a component and adds it as a canary with a share of 0.
    pub(crate) async fn add_canary(
        &self,
        folder: &Path,
        name: &HandlerName,
        file: Bytes,
        settings: &CanarySettings,
    ) -> Result<(), Rejection> {
        let rule = settings
            .rule()
            .map_err(|reason| Rejection::new(reason, "correct the rule"))?;
        // Before the compilation, and again after it and after the migrations, because the handler can change meanwhile.
        let stable = self.stable_version(&self.table.read(), name)?;
        self.sticky_key(name, stable.artifact(), settings.sticky.as_deref())?;
        // Both versions run with the same grants.
        let section = Arc::clone(&stable.section);
        let prepared = async {
            let (version, _) = self.load_bytes(folder, name, section, &file).await?;
            self.check_canary(&self.table.read(), name, &version)?;
            self.migrate(name, &version, false).await?;
            Ok::<_, Rejection>(version)
        };
        let prepared = Box::pin(prepared).await;
        if prepared.is_err() {
            self.note_refusal(name, &blake3::hash(&file).to_hex()).await;
        }
        let version = prepared?;

        // A stop or a deletion has checked its precondition either before this canary, or with it.
        let _idle = self.between_deployments().await;
        // The lock for writing keeps a second canary out.
        let table = self.table.write();
        let stable = self.check_canary(&table, name, &version)?;
        let (sticky, key) = self.sticky_key(name, stable.artifact(), settings.sticky.as_deref())?;
        let release = Release {
            route: CanaryRoute {
                handler: name.clone(),
                id: rand::random(),
                artifact: version.artifact().hash.clone(),
                share_ppm: 0,
                key,
            },
            state: CanaryState::Running,
            reason: None,
            sticky,
            rule,
            started_unix_ms: self.clock.now_ms(),
            stable_version: stable.short_hash().to_owned(),
            canary_version: version.short_hash().to_owned(),
            notes: Self::canary_notes(name, &version),
            reports: BTreeMap::new(),
            earlier: Default::default(),
            candidate: Some(Candidate {
                version,
                file,
                is_promoting: false,
            }),
        };
        self.canaries.lock().insert(name.clone(), release);
        self.switched.notify_one();
        Ok(())
    }

    /// Returns the stable version if a canary can run beside it.
    fn check_canary(
        &self,
        table: &HandlerTable,
        name: &HandlerName,
        canary: &Version,
    ) -> Result<Version, Rejection> {
        let stable = self.stable_version(table, name)?;
        check_is_whole(name, canary)?;
        check_exports(stable.artifact(), canary.artifact())?;
        self.check_imports(table, name, canary.artifact())?;
        self.grpc_services
            .check_numbers(name, &stable.accepted, &canary.accepted)?;
        Ok(stable)
    }

    /// Returns the active version of a handler that can get a canary.
    fn stable_version(&self, table: &HandlerTable, name: &HandlerName) -> Result<Version, Rejection> {
        table.check_is_no_part(name, "deploy")?;
        let active = table.entries.get(name).and_then(|entry| entry.version.as_ref());
        active.map_or(Ok(()), |active| check_is_whole(name, active))?;
        if active.is_some_and(|active| active.grants().data_folder.is_some()) {
            let reason = format!("`{name}` has a data folder, which only one version can use at a time");
            return Err(Rejection::new(reason, DEPLOY_INSTEAD));
        }
        if self
            .canaries
            .lock()
            .get(name)
            .is_some_and(|release| release.candidate.is_some())
        {
            let reason = format!("`{name}` has a canary already");
            return Err(Rejection::new(reason, "promote it or roll it back first"));
        }
        table
            .entries
            .get(name)
            .and_then(Entry::serving)
            .cloned()
            .ok_or_else(|| Rejection::new(format!("`{name}` is not in service"), "see `cleave handler ls`"))
    }

    /// Returns the key that selects the version, as text and for the nodes.
    fn sticky_key(
        &self,
        name: &HandlerName,
        stable: &Artifact,
        asked: Option<&str>,
    ) -> Result<(String, StickyKey), Rejection> {
        let affinity = self.config.affinities.get(name);
        let default = affinity.map_or_else(
            || "none".to_owned(),
            |affinity| format!("parameter:{}", affinity.value),
        );
        let text = asked.map_or(default, str::to_owned);
        let is_token = |key: &str| http::HeaderName::from_bytes(key.as_bytes()).is_ok();
        let key = match text.split_once(':') {
            None if text == "none" => StickyKey::None,
            Some(("parameter", parameter)) => {
                let functions = affinity_routes(name, stable, parameter);
                if functions.is_empty() {
                    let reason = format!("no function of `{name}` has the parameter `{parameter}`");
                    return Err(Rejection::new(reason, "see its functions with `cleave check`"));
                }
                StickyKey::Parameter(functions)
            }
            Some((kind @ ("header" | "cookie"), _)) if !stable.http => {
                let reason = format!("`{name}` does not serve HTTP, so its calls have no {kind}");
                return Err(Rejection::new(reason, "write `parameter:NAME`"));
            }
            Some(("header", header)) if is_token(header) => StickyKey::Header(header.to_owned()),
            Some(("cookie", cookie)) if is_token(cookie) => StickyKey::Cookie(cookie.to_owned()),
            _ => {
                let remedy = "write `parameter:NAME`, `header:NAME`, `cookie:NAME` or `none`";
                return Err(Rejection::new(format!("`{text}` is not a sticky key"), remedy));
            }
        };
        Ok((text, key))
    }

    /// Checks that the current routes lead to the providers that a canary would have after its promotion.
    pub(super) fn check_imports(
        &self,
        table: &HandlerTable,
        name: &HandlerName,
        canary: &Arc<Artifact>,
    ) -> Result<(), Rejection> {
        let newer = Artifacts::from([(name.clone(), Arc::clone(canary))]);
        let mut artifacts = table.serving();
        let wiring = table.wiring(&self.config);
        let mut refused =
            compat::incompatible_versions(&artifacts, &newer, &wiring, &self.config.ingress.root);
        if let Some(rejection) = refused.remove(name) {
            return Err(rejection);
        }
        artifacts.extend(newer);
        let promoted = cleave_wiring::resolve(&artifacts, &wiring).served_by;
        for (edge, provider) in promoted.iter().filter(|((importer, _), _)| importer == name) {
            let mut routes = table.resolution.interfaces.iter();
            let route = routes.find(|route| route.interface.is_compatible_with(&edge.1));
            let first = route.and_then(|route| route.providers.iter().find(|other| *other != name));
            if table.resolution.served_by.get(edge).or(first) != Some(provider) {
                let reason = format!(
                    "it needs `{}` from `{provider}`, where the stable version has no route",
                    edge.1
                );
                return Err(Rejection::new(reason, DEPLOY_INSTEAD));
            }
        }
        Ok(())
    }

    fn canary_notes(name: &HandlerName, canary: &Version) -> Vec<String> {
        let granted = canary.grants();
        let config = &canary.section.config;
        let migrated = granted
            .databases
            .iter()
            .filter(|database| config.migrations_folder(database).is_some())
            .map(|database| format!("a rollback does not undo the migrations of the database `{database}`"));
        migrated
            .chain(grants::import_warnings(canary.artifact(), name, granted))
            .collect()
    }
}

/// The calls of one request could otherwise reach parts of both versions.
fn check_is_whole(name: &HandlerName, version: &Version) -> Result<(), Rejection> {
    if version.parts.is_empty() {
        return Ok(());
    }
    let reason = format!("the parts of `{name}` change their version together");
    Err(Rejection::new(reason, DEPLOY_INSTEAD))
}

fn check_exports(stable: &Artifact, canary: &Artifact) -> Result<(), Rejection> {
    if stable.hash == canary.hash {
        let reason = format!("the file is version {}, which serves already", stable.version());
        return Err(Rejection::new(reason, "pass the file of the new version"));
    }
    let breaking = Changes::between(&Contract::of(stable), &Contract::of(canary)).breaking;
    if breaking.is_empty() {
        return Ok(());
    }
    Err(Rejection::new(
        format!(
            "it is not compatible with the stable version: {}",
            breaking.join("; ")
        ),
        format!("keep what the stable version offers, or {DEPLOY_INSTEAD}"),
    ))
}
