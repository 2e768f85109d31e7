//! `NextStep`: what a user can do with a handler that was just deployed, and its text for terminals.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

/// Kind of a [`NextStep`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum NextStepKind {
    /// The code is a URL that reaches the handler.
    Open,
    /// The code is a command line for a shell. It has no `--server`.
    Command,
    /// The code has lines for `cleave.toml`.
    Configure,
    /// Something is missing, such as the provider of an import.
    Provide,
}

/// A way to reach a handler, or something that it lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NextStep {
    pub kind: NextStepKind,
    /// Description in lower case, without a full stop.
    pub text: String,
    /// Text to copy, as the kind says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
}

/// Returns indented lines for a terminal. Each command ends with `server_option`, such as ` --server URL`.
pub fn describe_steps<'a>(steps: impl IntoIterator<Item = &'a NextStep>, server_option: &str) -> String {
    let mut lines = String::new();
    for NextStep { kind, text, code } in steps {
        let Some(code) = code else {
            let _ = writeln!(lines, "  {text}");
            continue;
        };

        let end = if *kind == NextStepKind::Command { server_option } else { "" };
        let _ = writeln!(lines, "  {text}:");
        for line in code.lines() {
            let _ = writeln!(lines, "    {line}{end}");
        }
    }
    lines
}
