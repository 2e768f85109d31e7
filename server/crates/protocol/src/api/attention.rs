//! `attention`: what an operator has to look at.

use serde::{Deserialize, Serialize};

use super::handlers::Handler;

/// A problem, or a temporary state that is easy to forget.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Concern {
    /// One of `store`, `disk`, `machine`, `database`, `migration`, `placement`, `node`, `handler`, `public`, `calls`,
    /// `instances`, `queue`, `fault` and `canary`. Later versions can have more.
    pub kind: String,
    /// Name of the machine, the queue or what else it is about.
    pub name: String,
    /// What is wrong, with the next step.
    pub text: String,
}

impl Concern {
    pub fn new(kind: &str, name: impl ToString, text: impl ToString) -> Self {
        Self {
            kind: kind.to_owned(),
            name: name.to_string(),
            text: text.to_string(),
        }
    }

    /// Returns the state of a handler that does not serve all of its calls.
    pub fn about_handler(handler: &Handler) -> Option<Self> {
        (!handler.serves_fully()).then(|| {
            let state = handler.state_text();
            let text = format!("{state}; see `cleave handler show {}`", handler.name);
            Self::new("handler", handler.display_name(), text)
        })
    }
}

impl std::fmt::Display for Concern {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "{} {}: {}", self.kind, self.name, self.text)
    }
}

/// A store whose loss is accepted: the node continues without its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AcceptedLoss {
    /// The `name` of its entry in the list of what needs attention.
    pub store: String,
}
