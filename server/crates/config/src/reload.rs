//! The part of a changed `cleave.toml` that the deployment of one handler applies, and the part that needs a restart.
//!
//! Not here: reading the file and applying it (`handlers/section.rs`).

use std::collections::BTreeMap;

use cleave_protocol::{DatabaseName, HandlerName};

use super::{Config, Database};

impl Config {
    /// Returns true if the settings come from a file.
    pub fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Returns what the file says now, with the same cluster. Keeps everything if it cannot be read.
    pub fn read_again(self) -> Self {
        let file = self.reloaded_file.as_deref().filter(|file| file.is_file());
        match file.map(Self::load) {
            Some(Ok(now)) => Self {
                store: self.store,
                cluster: self.cluster,
                otlp: self.otlp,
                reloaded_file: self.reloaded_file,
                ..now
            },
            Some(Err(error)) => {
                tracing::warn!("the configuration of this node's start stays in effect: {error}");
                self
            }
            None => self,
        }
    }

    /// Names the file for a user, who may be in another directory than the node.
    pub fn describe_file(&self) -> String {
        let read = self.file.as_ref();
        let Some(path) = read.or(self.reloaded_file.as_ref()) else {
            return "cleave.toml".to_owned();
        };

        let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
        let prefix = if path.exists() { "" } else { "a new file " };
        format!("{prefix}`{}`", path.display())
    }

    /// Puts the path of the file into a hint of the runtime, which does not know it.
    pub fn locate_hint(&self, hint: &str) -> String {
        match hint.split_once("cleave.toml and deploy") {
            Some((before, after)) => format!("{before}{} and deploy{after}", self.describe_file()),
            None => hint.to_owned(),
        }
    }

    /// Drops the sections of other handlers, so that their secrets and folders cannot fail this deployment. Databases in
    /// `open` keep their settings. Returns the keys and sections whose changes since `started` need a restart.
    pub fn narrow_to(
        &mut self,
        handler: &HandlerName,
        started: &Self,
        open: &BTreeMap<DatabaseName, Database>,
    ) -> Vec<String> {
        let mut waiting = self.keys_for_restart(handler, started);
        self.handlers.retain(|name, _| name == handler);
        self.settings.retain(|name, _| name == handler);
        self.files.retain(|name, _| name == handler);
        self.tls.clone_from(&started.tls);

        let grants = self.grants(handler);
        self.databases.retain(|name, _| grants.databases.contains(name));
        for (name, database) in &mut self.databases {
            if let Some(former) = open.get(name).filter(|former| !former.is_same(database)) {
                database.clone_from(former);
                waiting.push(format!("[database.{name}]"));
            }
        }

        for topic in &grants.topics {
            let is_in = |config: &Self| config.queue.options.topics.contains_key(topic.as_str());
            if is_in(self) && !is_in(started) {
                waiting.push(format!("[topic.{topic}]"));
            }
        }
        waiting
    }

    fn keys_for_restart(&self, handler: &HandlerName, started: &Self) -> Vec<String> {
        let replicas = |config: &Self| config.placement.replicas.get(handler).copied();
        let affinity = |config: &Self| config.affinities.get(handler).map(|found| found.value.clone());
        let machines = |config: &Self| config.machines.get(handler).cloned();
        let keeps_prefix = |config: &Self| config.ingress.keep_prefix.contains(handler);
        let is_private = |config: &Self| config.ingress.private.contains(handler);
        let keys = [
            ("replicas", replicas(self) != replicas(started)),
            ("affinity", affinity(self) != affinity(started)),
            ("machines", machines(self) != machines(started)),
            ("keep_prefix", keeps_prefix(self) != keeps_prefix(started)),
            ("private", is_private(self) != is_private(started)),
        ];

        let changed = keys.into_iter().filter(|(_, is_changed)| *is_changed);
        changed.map(|(key, _)| format!("`{key}`")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_changes_that_need_a_restart() {
        let name = HandlerName::parse("a").unwrap();
        let started = Config::parse("[database.moved]\n[database.changed]\n").unwrap();
        let text = "[handler.a]\nkeep_prefix = true\ndatabases = ['moved', 'changed', 'new']\n\
                    [handler.b]\nreplicas = 2\nsecrets = { key = 'file:missing' }\n\
                    [database.moved]\n[database.changed]\nconnections = 2\n[database.new]\n";
        let mut config = Config::parse(text).unwrap();

        let waiting = config.narrow_to(&name, &started, &started.databases);
        assert_eq!(waiting, ["`keep_prefix`", "[database.changed]"]);
        let changed = DatabaseName::parse("changed").unwrap();
        assert_eq!(config.databases[&changed], started.databases[&changed]);
        assert!(config.read_settings().is_ok());
    }
}
