//! `cleave:state/settings`: the settings and secrets of a handler, with their encoding.
//!
//! Nodes load them from home before they start a handler. The call has no arguments, because every handler gets only
//! its own. Types with secrets have no `Debug` output.

use bytes::Bytes;

use crate::value::{Reader, Value, ValueError};
use crate::{FunctionPath, InterfaceName, impl_value};

/// Name of the interface.
pub const INTERFACE: &str = "cleave:state/settings@0.1.0";
/// Name of its only function.
pub const LOAD: &str = "load";

/// Returns the path of [`LOAD`].
pub fn load_function() -> FunctionPath {
    FunctionPath::new(
        InterfaceName::parse(INTERFACE).expect("the constant is an interface name"),
        LOAD,
    )
}

/// What `cleave.toml` sets for one handler or gRPC service.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct HandlerSettings {
    /// Settings and secrets, sorted by name.
    pub settings: Vec<Setting>,
    /// Authorities that the handler trusts in outgoing requests.
    pub roots: RootCertificates,
    /// The granted databases, in the order of the grant.
    pub databases: Vec<DatabaseSettings>,
    /// Absolute path of the data folder on home's machine, or empty.
    pub data_folder: String,
}

/// How a node reaches a database.
#[derive(Clone, PartialEq, Eq)]
pub struct DatabaseSettings {
    pub name: String,
    /// The URL of a Postgres database, or the absolute path of a SQLite file on home's machine.
    pub address: String,
    /// Maximum number of connections that one handler uses at a time on one node.
    pub connections_max: u32,
    /// Maximum size of the result of one statement in bytes.
    pub result_bytes_max: u64,
    /// Maximum size of a SQLite file in bytes.
    pub file_bytes_max: u64,
    /// True if the Postgres role may have access to the server's files and to Cleave's own tables.
    pub is_privileged: bool,
}

impl_value!(record DatabaseSettings {
    name, address, connections_max, result_bytes_max, file_bytes_max, is_privileged,
});

/// A setting or a secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Setting {
    pub name: String,
    pub value: String,
    /// True if the value must not appear in texts for people.
    pub is_secret: bool,
}

impl_value!(record Setting { name, value, is_secret });

/// Certificates of trusted authorities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootCertificates {
    /// True if the authorities of the operating system are trusted.
    pub system: bool,
    /// Further authorities, as X.509 certificates in DER.
    pub others: Vec<Bytes>,
}

impl_value!(record RootCertificates { system, others });

impl Default for RootCertificates {
    fn default() -> Self {
        Self {
            system: true,
            others: Vec::new(),
        }
    }
}

impl HandlerSettings {
    /// Encodes the result of the call.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        self.settings.write(&mut out);
        self.roots.write(&mut out);
        // Nodes that do not know the rest refuse it, and can still run handlers that need none of it.
        if !self.databases.is_empty() || !self.data_folder.is_empty() {
            self.databases.write(&mut out);
            self.data_folder.write(&mut out);
        }
        out.into()
    }

    /// Decodes the result of the call.
    pub fn decode(value: &[u8]) -> Result<Self, ValueError> {
        let mut reader = Reader::new(value);
        let mut decoded = Self {
            settings: reader.value()?,
            roots: reader.value()?,
            ..Self::default()
        };
        if !reader.rest().is_empty() {
            decoded.databases = reader.value()?;
            decoded.data_folder = reader.value()?;
        }
        reader.finish()?;
        Ok(decoded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_round_trip() {
        let setting = |name: &str, value: &str, is_secret| Setting {
            name: name.to_owned(),
            value: value.to_owned(),
            is_secret,
        };
        let settings = HandlerSettings {
            settings: vec![setting("greeting", "Hello", false), setting("key", "", true)],
            roots: RootCertificates {
                system: false,
                others: vec![Bytes::from_static(b"\x30\x00")],
            },
            ..HandlerSettings::default()
        };
        let bytes = settings.encode();
        assert_eq!(
            &bytes[..],
            b"\x02\x08greeting\x05Hello\x00\x03key\x00\x01\x00\x01\x02\x30\x00"
        );
        assert!(HandlerSettings::decode(&bytes) == Ok(settings));
        for cut in 0..bytes.len() {
            assert!(HandlerSettings::decode(&bytes[..cut]).is_err(), "cut at {cut}");
        }
        let with_storage = HandlerSettings {
            databases: vec![DatabaseSettings {
                name: "orders".to_owned(),
                address: "/data/orders.db".to_owned(),
                connections_max: 1,
                result_bytes_max: 2,
                file_bytes_max: 3,
                is_privileged: true,
            }],
            data_folder: "/data/files".to_owned(),
            ..HandlerSettings::default()
        };
        assert_eq!(
            &with_storage.encode()[..],
            b"\x00\x01\x00\x01\x06orders\x0f/data/orders.db\x01\x02\x03\x01\x0b/data/files"
        );
        assert!(HandlerSettings::decode(&with_storage.encode()) == Ok(with_storage));
    }
}
