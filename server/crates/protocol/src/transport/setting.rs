//! `TransportSetting`: the values of the setting `transport`.

use serde::{Deserialize, Serialize};

use super::TransportChoice;
use crate::{InvalidInput, did_you_mean, invalid};

/// Value of the setting `transport`, which is written as its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(try_from = "String", into = "String")]
pub enum TransportSetting {
    /// One transport. It has no effect on the other kind of calls.
    Only(TransportChoice),
    /// The fastest transport for each call: `direct` within a process, `uds` to other processes of the machine, and
    /// `quic` to other machines.
    Fastest,
}

impl TransportSetting {
    /// All values.
    pub const ALL: [Self; 6] = [
        Self::Only(TransportChoice::Direct),
        Self::Only(TransportChoice::Codec),
        Self::Only(TransportChoice::Uds),
        Self::Only(TransportChoice::Tcp),
        Self::Only(TransportChoice::Quic),
        Self::Fastest,
    ];

    /// Returns the name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Only(transport) => transport.as_str(),
            Self::Fastest => "fastest",
        }
    }

    /// Parses a name. The error lists all names.
    pub fn parse(name: &str) -> Result<Self, InvalidInput> {
        let setting = Self::ALL.into_iter().find(|setting| setting.as_str() == name);
        setting.ok_or_else(|| {
            let names = Self::ALL.map(Self::as_str);
            let suggestion = did_you_mean(name, names);
            invalid!("not a transport; write one of {}{suggestion}", names.join(", "))
        })
    }

    /// Returns the transport for calls within a process. `None` if the setting has no effect on them.
    pub fn in_process(self) -> Option<TransportChoice> {
        match self {
            Self::Only(transport) => (!transport.is_between_nodes()).then_some(transport),
            Self::Fastest => Some(TransportChoice::Direct),
        }
    }

    /// Returns the transport for calls between nodes. `None` if the setting has no effect on them. Callers replace `uds`
    /// by `quic` for nodes on other machines.
    pub fn between_nodes(self) -> Option<TransportChoice> {
        match self {
            Self::Only(transport) => transport.is_between_nodes().then_some(transport),
            Self::Fastest => Some(TransportChoice::Uds),
        }
    }
}

impl From<TransportChoice> for TransportSetting {
    fn from(transport: TransportChoice) -> Self {
        Self::Only(transport)
    }
}

impl TryFrom<String> for TransportSetting {
    type Error = InvalidInput;
    fn try_from(name: String) -> Result<Self, InvalidInput> {
        Self::parse(&name)
    }
}

impl From<TransportSetting> for String {
    fn from(setting: TransportSetting) -> Self {
        setting.as_str().to_owned()
    }
}
