//! `Limits` in the notation of `[handler.NAME]`.
//!
//! The type itself is in `control`, because it is sent with the routes.

use crate::control::Limits;

impl Limits {
    /// Returns each key of `cleave.toml` with its value in TOML, `-` for an unset one.
    pub fn to_config_values(&self) -> [(&'static str, String); 8] {
        let timeout = self
            .timeout_ms
            .map_or_else(|| "-".to_owned(), |ms| format!("{ms}ms"));
        [
            ("memory", format_size(self.memory_bytes_max)),
            ("tables", self.table_elements_max.to_string()),
            ("host_call_bytes", format_size(self.host_call_bytes_max)),
            ("instances", self.instances_max.to_string()),
            ("concurrency", self.calls_max.to_string()),
            ("instance_calls", self.instance_calls_max.to_string()),
            ("warm", self.warm.to_string()),
            ("timeout", timeout),
        ]
    }
}

/// Formats a size in the largest binary unit that divides it.
pub fn format_size(bytes: u64) -> String {
    let units = [
        ("TiB", 1 << 40),
        ("GiB", 1 << 30),
        ("MiB", 1 << 20),
        ("KiB", 1 << 10),
    ];
    let largest = units
        .into_iter()
        .find(|(_, unit)| bytes >= *unit && bytes.is_multiple_of(*unit));
    let (name, unit) = largest.unwrap_or(("B", 1));
    format!("{}{name}", bytes / unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_use_config_file_syntax() {
        let values = Limits {
            timeout_ms: Some(300),
            host_call_bytes_max: 1_000,
            ..Limits::default()
        }
        .to_config_values();
        let values = values.map(|(key, value)| format!("{key} {value}")).join(", ");
        let expected = "memory 64MiB, tables 100000, host_call_bytes 1000B, instances 64, concurrency 4096, \
                        instance_calls 64, warm 1, timeout 300ms";
        assert_eq!(values, expected);
    }
}
