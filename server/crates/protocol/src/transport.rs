//! Transports between callers and callees, and network emulation between nodes.
//!
//! `direct` and `codec` apply to calls within a process, `uds`, `tcp` and `quic` to calls between nodes. A setting
//! names one transport and has no effect on the other kind of calls, or `fastest`, which selects one for each call.
//! Delay, jitter, loss and bandwidth apply between nodes, in each direction. All quantities are written as text with a
//! unit.

mod quantity;
mod setting;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{InvalidInput, invalid};

pub use quantity::{Bandwidth, Delay, Loss};
pub use setting::TransportSetting;

/// Transport of a call. Stored spans have these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[repr(u8)]
pub enum Transport {
    /// Within the process, without encoding.
    Direct = 0,
    /// To another node over QUIC.
    Quic = 1,
    /// Through a queue.
    Queue = 2,
    /// Within the process, but encoded as on the wire.
    Codec = 3,
    /// To another node over a Unix socket.
    Uds = 4,
    /// To another node over TCP with TLS.
    Tcp = 5,
    /// To a database or another server, from the node of the caller. No placement changes it.
    External = 6,
}

crate::enum_names!(Transport {
    Direct => "direct",
    Quic => "quic",
    Queue => "queue",
    Codec => "codec",
    Uds => "uds",
    Tcp => "tcp",
    External => "external",
});

impl Transport {
    /// Returns the transport with this stored number.
    pub fn from_number(number: i64) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|transport| *transport as i64 == number)
    }

    /// Returns true if the call went to another node.
    pub fn is_between_nodes(self) -> bool {
        matches!(self, Self::Quic | Self::Uds | Self::Tcp)
    }
}

/// Transport that a setting can choose, from the lowest to the highest overhead.
///
/// It is not a [`Transport`] for two reasons: the setting `via` selects the queue, so `queue` is not a choice here, and
/// control messages depend on the order of these variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum TransportChoice {
    /// Within the process, without encoding.
    Direct,
    /// Within the process, but encoded as on the wire.
    Codec,
    /// Over a Unix socket.
    Uds,
    /// Over TCP with TLS.
    Tcp,
    /// Over QUIC.
    Quic,
}

impl TransportChoice {
    /// All transports, by increasing overhead.
    pub const ALL: [Self; 5] = [Self::Direct, Self::Codec, Self::Uds, Self::Tcp, Self::Quic];

    /// Returns the name.
    pub fn as_str(self) -> &'static str {
        self.transport().as_str()
    }

    /// Returns true if it connects nodes.
    pub fn is_between_nodes(self) -> bool {
        self.transport().is_between_nodes()
    }

    /// Returns the transport as recorded in spans.
    pub fn transport(self) -> Transport {
        match self {
            Self::Direct => Transport::Direct,
            Self::Codec => Transport::Codec,
            Self::Uds => Transport::Uds,
            Self::Tcp => Transport::Tcp,
            Self::Quic => Transport::Quic,
        }
    }
}

/// Optional transport settings. Unset ones come from less specific settings or the defaults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct TransportOptions {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transport: Option<TransportSetting>,
    /// Delay added to each packet, in each direction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Delay>,
    /// Maximum random delay on top of `delay`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jitter: Option<Delay>,
    /// Share of lost packets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// Bandwidth limit in each direction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bandwidth>,
}

impl TransportOptions {
    /// Returns true if nothing is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Fills unset settings from `other`.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        Self {
            transport: self.transport.or(other.transport),
            delay: self.delay.or(other.delay),
            jitter: self.jitter.or(other.jitter),
            loss: self.loss.or(other.loss),
            bandwidth: self.bandwidth.or(other.bandwidth),
        }
    }

    /// Adds one part of a placement's suffix, such as `apart+uds+2ms+~500us+1%+100Mbit/s`: a transport, a delay, a
    /// jitter after `~`, a loss or a bandwidth.
    pub fn with_suffix_part(mut self, part: &str) -> Result<Self, InvalidInput> {
        let duplicate = |kind: &str| Err(invalid!("`{part}` is a second {kind}"));
        if let Some(jitter) = part.strip_prefix('~') {
            match self.jitter.replace(jitter.parse()?) {
                Some(_) => return duplicate("jitter"),
                None => return Ok(self),
            }
        }
        if part.ends_with('%') {
            return match self.loss.replace(part.parse()?) {
                Some(_) => duplicate("loss"),
                None => Ok(self),
            };
        }
        if part.ends_with("bit/s") {
            return match self.bandwidth.replace(part.parse()?) {
                Some(_) => duplicate("bandwidth"),
                None => Ok(self),
            };
        }
        if part.starts_with(|c: char| c.is_ascii_digit()) {
            return match self.delay.replace(part.parse()?) {
                Some(_) => duplicate("delay"),
                None => Ok(self),
            };
        }
        match self.transport.replace(TransportSetting::parse(part)?) {
            Some(_) => duplicate("transport"),
            None => Ok(self),
        }
    }

    /// Returns true if the options emulate a network.
    pub fn has_emulation(self) -> bool {
        !self.resolve().emulation.is_none()
    }

    /// Replaces unset settings by the defaults.
    pub fn resolve(self) -> TransportConfig {
        let defaults = TransportConfig::default();
        TransportConfig {
            in_process: self
                .transport
                .and_then(TransportSetting::in_process)
                .unwrap_or(defaults.in_process),
            between_nodes: self
                .transport
                .and_then(TransportSetting::between_nodes)
                .unwrap_or(defaults.between_nodes),
            emulation: NetworkEmulation {
                delay: self.delay.unwrap_or_default(),
                jitter: self.jitter.unwrap_or_default(),
                loss: self.loss.unwrap_or_default(),
                bandwidth: self.bandwidth,
            },
        }
    }
}

/// Formats the settings as the suffix of a placement, such as `uds+2ms`. Empty if nothing is set.
impl fmt::Display for TransportOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            self.transport.map(|transport| transport.as_str().to_owned()),
            self.delay.map(|delay| delay.to_string()),
            self.jitter.map(|jitter| format!("~{jitter}")),
            self.loss.map(|loss| loss.to_string()),
            self.bandwidth.map(|bandwidth| bandwidth.to_string()),
        ];
        f.write_str(&parts.into_iter().flatten().collect::<Vec<_>>().join("+"))
    }
}

/// Resolved transport settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct TransportConfig {
    /// Transport within a process: `direct` or `codec`.
    pub in_process: TransportChoice,
    /// Transport between nodes: `uds`, `tcp` or `quic`.
    pub between_nodes: TransportChoice,
    /// Network emulation between nodes.
    pub emulation: NetworkEmulation,
}

impl Default for TransportConfig {
    fn default() -> Self {
        Self {
            in_process: TransportChoice::Direct,
            between_nodes: TransportChoice::Quic,
            emulation: NetworkEmulation::default(),
        }
    }
}

/// Network emulation between nodes, in each direction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NetworkEmulation {
    /// Delay added to each packet.
    pub delay: Delay,
    /// Maximum random delay on top of `delay`.
    pub jitter: Delay,
    /// Share of lost packets.
    pub loss: Loss,
    /// Bandwidth limit. `None` means unlimited.
    pub bandwidth: Option<Bandwidth>,
}

impl NetworkEmulation {
    /// Returns true if nothing is emulated.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(suffix: &str) -> Result<TransportOptions, InvalidInput> {
        suffix
            .split('+')
            .try_fold(TransportOptions::default(), TransportOptions::with_suffix_part)
    }

    #[test]
    fn suffix_round_trips_and_rejects_duplicates() {
        for suffix in [
            "uds",
            "2ms",
            "tcp+2ms+~500us+1%+100Mbit/s",
            "quic+0.5%",
            "codec",
            "fastest+1ms",
        ] {
            assert_eq!(options(suffix).unwrap().to_string(), suffix);
        }
        for (suffix, reason) in [
            ("uds+tcp", "`tcp` is a second transport"),
            ("2ms+1ms", "`1ms` is a second delay"),
            ("~2ms+~1ms", "`~1ms` is a second jitter"),
            (
                "tpc",
                "not a transport; write one of direct, codec, uds, tcp, quic, fastest; did you mean `tcp`?",
            ),
            (
                "2",
                "not a delay; write a number and its unit, such as `2ms` or `500us`",
            ),
        ] {
            assert_eq!(options(suffix).unwrap_err(), reason.into());
        }
    }

    #[test]
    fn edge_options_fall_back_to_global_then_default() {
        let all = options("tcp+2ms").unwrap();
        let edge = options("uds").unwrap().or(all);
        assert_eq!(edge, options("uds+2ms").unwrap());
        let config = edge.resolve();
        assert_eq!(
            (config.in_process, config.between_nodes),
            (TransportChoice::Direct, TransportChoice::Uds)
        );
        assert_eq!(config.emulation.delay, "2ms".parse().unwrap());
        let none = options("uds+0ms").unwrap().or(all).resolve();
        assert!(none.emulation.is_none());
        let codec = options("codec").unwrap().resolve();
        assert_eq!(
            (codec.in_process, codec.between_nodes),
            (TransportChoice::Codec, TransportChoice::Quic)
        );
        let fastest = options("fastest").unwrap().resolve();
        assert_eq!(
            (fastest.in_process, fastest.between_nodes),
            (TransportChoice::Direct, TransportChoice::Uds)
        );
        assert_eq!(TransportOptions::default().resolve(), TransportConfig::default());
    }

    #[test]
    fn options_serialize_as_text_and_omit_unset_fields() {
        let settings = options("uds+2ms+1%").unwrap();
        let json = serde_json::to_string(&settings).unwrap();
        assert_eq!(json, r#"{"transport":"uds","delay":"2ms","loss":"1%"}"#);
        assert_eq!(serde_json::from_str::<TransportOptions>(&json).unwrap(), settings);
        for (json, reason) in [
            (r#"{"delay":"2h"}"#, "not a delay"),
            (r#"{"transport":"fast"}"#, "not a transport"),
        ] {
            let refused = serde_json::from_str::<TransportOptions>(json).unwrap_err();
            assert!(refused.to_string().contains(reason), "{refused}");
        }
    }

    #[test]
    fn config_round_trips_in_postcard() {
        let config = options("tcp+2ms+~1ms+1%+10Mbit/s").unwrap().resolve();
        let bytes = postcard::to_vec(&config).unwrap();
        assert_eq!(postcard::from_bytes::<TransportConfig>(&bytes).unwrap(), config);
    }
}
