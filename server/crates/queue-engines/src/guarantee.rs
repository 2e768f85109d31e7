//! `Guarantee`: what an engine promises, as read from its settings.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{Error, Result};

/// Kind of an engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EngineKind {
    Sqlite,
    Redis,
    Postgres,
    Nats,
    #[serde(rename = "zookeeper")]
    ZooKeeper,
}

impl fmt::Display for EngineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Sqlite => "SQLite",
            Self::Redis => "Redis",
            Self::Postgres => "Postgres",
            Self::Nats => "NATS JetStream",
            Self::ZooKeeper => "ZooKeeper",
        })
    }
}

/// Fault that an accepted message survives. Ordered from weak to strong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Durability {
    /// None: the engine keeps messages only in memory.
    Memory,
    /// The end of the engine's process. A power cut can lose the newest messages.
    Process,
    /// A power cut: the message is on disk before its sender gets an answer.
    Disk,
}

impl Durability {
    /// Returns the value in `cleave.toml`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Process => "process",
            Self::Disk => "disk",
        }
    }
}

/// Promise of a connected engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Guarantee {
    pub engine: EngineKind,
    /// Address without user name and password, or the name of the file.
    pub address: String,
    /// Version of the server or library.
    pub version: String,
    pub durability: Durability,
    /// Settings that decide about the durability, with their current values.
    pub settings: Vec<(String, String)>,
    /// Setting to change for a stronger guarantee, if there is one.
    pub advice: Option<String>,
    /// True if done messages can stay visible. Every engine supports all other settings.
    pub keeps_done: bool,
}

impl Guarantee {
    /// Returns true for a Redis without its log. Snapshots do not count, because they can be minutes old or never made.
    pub fn is_volatile(&self) -> bool {
        let mut settings = self.settings.iter();
        self.engine == EngineKind::Redis
            && settings.any(|(name, value)| name == "appendonly" && value == "no")
    }

    /// Returns the promise itself, or an error with the setting to change if it is weaker than `required`.
    pub(crate) fn require(self, required: Durability) -> Result<Self> {
        if self.durability >= required {
            return Ok(self);
        }
        Err(Error::TooWeak {
            engine: self.engine,
            address: self.address,
            promised: self.durability,
            required,
            advice: self.advice.unwrap_or_default(),
        })
    }
}
