//! Names and values of OpenTelemetry's semantic conventions 1.44 that are not attribute keys.
//!
//! The attribute keys are constants of `telemetry::fields` and `cleave_protocol::external`.
//! `docs/reference/span-attributes.md` explains all of them, and a test compares the two.

/// Schema that defines the version of the semantic conventions.
pub const SCHEMA_URL: &str = "https://opentelemetry.io/schemas/1.44.0";
/// Scope of spans that Cleave recorded. It identifies them when they are read again.
pub const SCOPE: &str = "cleave";
/// Value of `rpc.system.name` and `messaging.system`.
pub const SYSTEM: &str = "cleave";
/// Name of the event that represents a log line.
pub const LOG_EVENT: &str = "log";
/// Name of the event that represents an exception.
pub const EXCEPTION: &str = "exception";
/// Level of log lines that represent other events.
pub const EVENT_LEVEL: &str = "event";

#[cfg(test)]
mod tests {
    use cleave_protocol::outcome::{OUTCOME, RETURNED_ERROR};
    use cleave_protocol::profile::PROFILE;
    use cleave_protocol::span::{CONNECT_NS, FAULT_NS, STACKTRACE, UNSAMPLED};

    use super::SCHEMA_URL;

    const FIELDS: &str = include_str!("../../../call/src/telemetry/fields.rs");
    const EXTERNAL: &str = include_str!("../../../protocol/src/external.rs");
    const DOCS: &str = include_str!("../../../../../docs/reference/span-attributes.md");

    #[test]
    fn document_has_every_key() {
        let is_key = |line: &&str| line.starts_with("pub const DB_") || line.starts_with("pub const RPC_");
        let external = EXTERNAL.lines().filter(is_key);
        let keys = FIELDS
            .lines()
            .chain(external)
            .filter_map(|line| line.strip_prefix("pub const ")?.split('"').nth(1))
            .chain([
                CONNECT_NS,
                FAULT_NS,
                OUTCOME,
                PROFILE,
                RETURNED_ERROR,
                STACKTRACE,
                UNSAMPLED,
            ]);
        let rows = DOCS
            .lines()
            .filter_map(|line| line.strip_prefix("| `")?.split('|').next())
            .flat_map(|cell| cell.split("`, `").filter_map(|key| key.split('`').next()));
        let (mut keys, mut rows): (Vec<&str>, Vec<&str>) = (keys.collect(), rows.collect());
        keys.sort_unstable();
        rows.sort_unstable();
        // Calls to gRPC services have a table of their own.
        rows.dedup();
        assert!(keys.len() > 40);
        assert_eq!(keys, rows);
        assert!(DOCS.contains(SCHEMA_URL));
    }
}
