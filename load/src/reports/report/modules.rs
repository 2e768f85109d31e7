//! `ModuleVersion`: which code a report is about, and when it was measured.

use std::time::{Duration, UNIX_EPOCH};

use cleave_protocol::api::handlers::Handler;
use cleave_protocol::api::load_runs::ChosenCut;
use cleave_protocol::control::InstancePolicy;
use serde::{Deserialize, Serialize};

use super::Report;

/// End of the year 9999. A later time has no date in RFC 3339.
const UNIX_MS_MAX: u64 = 253_402_300_799_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ModuleVersion {
    pub name: String,
    /// Its version, as `cleave handler ls` shows it.
    pub version: String,
    /// True if it needs a new instance for each call, as a JavaScript web service does.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub instance_per_call: bool,
}

impl From<Handler> for ModuleVersion {
    fn from(handler: Handler) -> Self {
        Self {
            name: handler.name.to_string(),
            instance_per_call: handler.policy == Some(InstancePolicy::Fresh),
            version: handler.version,
        }
    }
}

impl Report {
    /// Returns the modules in the traces of the run. Without traces, any may have run.
    pub fn used_modules(&self) -> impl Iterator<Item = &ModuleVersion> {
        let traced = || {
            self.placements
                .iter()
                .filter_map(|placement| placement.calls.as_ref())
        };
        let is_used = move |module: &&ModuleVersion| {
            traced().count() == 0 || traced().any(|calls| calls.nodes.contains_key(&module.name))
        };
        self.modules.iter().filter(is_used)
    }

    /// Returns the cut that a ranking has chosen, with the versions for which that holds. A split that changes
    /// answers is not offered.
    pub(super) fn chosen_cut(&self) -> Option<ChosenCut> {
        let chosen = self.ranking.as_ref()?.chosen();
        let chosen = chosen.filter(|_| self.changed_answers.is_empty())?;
        let version = |module: &ModuleVersion| (module.name.clone(), module.version.clone());
        Some(ChosenCut {
            handlers: chosen.cut.handlers().to_vec(),
            versions: self.modules.iter().map(version).collect(),
        })
    }

    /// Says when the run was measured, and with which versions.
    pub(super) fn provenance(&self) -> Vec<String> {
        let unix_ms = self
            .started_unix_ms
            .or_else(|| Some(self.run.as_ref()?.ended_unix_ms));
        let date = unix_ms.filter(|ms| *ms <= UNIX_MS_MAX).map(|ms| {
            let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms)).to_string();
            format!("Measured on {}.", time.replace('T', " at ").replace('Z', " UTC"))
        });

        let versions = Vec::from_iter(
            self.used_modules()
                .map(|module| format!("{} `{}`", module.name, module.version)),
        );
        let versions = (!versions.is_empty()).then(|| format!("Versions: {}.", versions.join(", ")));
        date.into_iter().chain(versions).collect()
    }
}
