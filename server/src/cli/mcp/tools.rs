//! `Tool`: the definitions of all tools: name, description and parameters.

use std::sync::Arc;

use cleave_protocol::api::logs::LINES_MAX;
use cleave_protocol::api::placement::Mode;
use cleave_protocol::{InvalidInput, invalid};
use rmcp::model::ToolAnnotations;
use serde_json::{Map, Value, json};

/// A tool.
#[derive(Debug)]
pub(super) struct Tool {
    pub(super) name: &'static str,
    description: &'static str,
    /// True if it calls a function or changes the node.
    pub(super) writes: bool,
    parameters: &'static [Parameter],
}

/// A parameter of a tool.
#[derive(Debug)]
pub(super) struct Parameter {
    pub(super) name: &'static str,
    kind: Kind,
    description: &'static str,
    pub(super) is_required: bool,
}

/// Type of a parameter.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Text,
    /// Any number from 0 on.
    Number,
    /// Length of a page of traces or log lines.
    Limit,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// A word for one of these modes.
    Placement(&'static [Mode]),
    /// List of names.
    Names,
    /// List of groups, each a list of names.
    Groups,
    /// Any JSON value.
    Any,
}

const fn required(name: &'static str, kind: Kind, description: &'static str) -> Parameter {
    Parameter {
        name,
        kind,
        description,
        is_required: true,
    }
}

const fn optional(name: &'static str, kind: Kind, description: &'static str) -> Parameter {
    Parameter {
        name,
        kind,
        description,
        is_required: false,
    }
}

const HANDLER: Parameter = required("handler", Kind::Text, "Name of the handler, such as `cart`");
const ONLY_HANDLER: Parameter = optional("handler", Kind::Text, "Only those of this handler");
const SINCE: Parameter = optional("since_minutes", Kind::Number, "Only those of the last minutes");
const LIMIT: Parameter = optional("limit", Kind::Limit, "Maximum number of results, by default 20");

/// All tools. `requests.rs` runs them by their names.
pub(super) static ALL: [Tool; 11] = [
    Tool {
        name: "list_handlers",
        description: "Lists all handlers: their state, exported and imported interfaces, nodes, calls and failures.",
        writes: false,
        parameters: &[],
    },
    Tool {
        name: "show_handler",
        description: "Shows a handler with its WIT, which has the signature and documentation of each function.",
        writes: false,
        parameters: &[HANDLER],
    },
    Tool {
        name: "search_traces",
        description: "Searches stored traces, the newest first. A trace is one request with all calls that it caused.",
        writes: false,
        parameters: &[
            optional(
                "query",
                Kind::Text,
                "Only traces with such spans, e.g. `{ handler = \"cart\" && duration > 50ms }` or `{ status = error }`",
            ),
            ONLY_HANDLER,
            optional(
                "status",
                Kind::Choice(&["ok", "error"]),
                "Only traces with a failed span (error), or without one (ok)",
            ),
            optional("min_ms", Kind::Number, "Minimum duration in milliseconds"),
            optional(
                "sort",
                Kind::Choice(&["newest", "duration", "errors", "spans"]),
                "Order, highest first",
            ),
            SINCE,
            LIMIT,
        ],
    },
    Tool {
        name: "show_trace",
        description: "Shows a trace: its spans as a tree with times in ns, errors and log lines.",
        writes: false,
        parameters: &[required(
            "trace",
            Kind::Text,
            "Id of the trace, 32 hexadecimal digits",
        )],
    },
    Tool {
        name: "search_logs",
        description: "Searches the lines that handlers log or print, the newest first.",
        writes: false,
        parameters: &[
            optional("text", Kind::Text, "Only lines that contain this text"),
            ONLY_HANDLER,
            optional(
                "level",
                Kind::Choice(&["trace", "debug", "info", "warn", "error", "critical"]),
                "Minimum severity",
            ),
            optional("trace", Kind::Text, "Only lines of this trace"),
            SINCE,
            LIMIT,
        ],
    },
    Tool {
        name: "list_edges",
        description: "Lists which handler calls which interface of another one, database (db:NAME) or server \
                      (tcp:HOST:PORT), with counts, transport and latency.",
        writes: false,
        parameters: &[],
    },
    Tool {
        name: "edge_costs",
        description: "Shows where the time of calls between handlers goes, and what each call would cost on other \
                      transports.",
        writes: false,
        parameters: &[SINCE],
    },
    Tool {
        name: "compare_placements",
        description: "Predicts the latency of requests if handlers ran in other processes, from stored requests. Also \
                      returns the stored load tests, which measured placements. Changes nothing.",
        writes: false,
        parameters: &[
            optional(
                "placement",
                Kind::Placement(&[Mode::Together, Mode::Apart]),
                "Placement to predict",
            ),
            optional(
                "split",
                Kind::Names,
                "Handlers that would get a process of their own",
            ),
            optional(
                "since_minutes",
                Kind::Number,
                "Maximum age of the stored requests, by default 10",
            ),
        ],
    },
    Tool {
        name: "call_function",
        description: "Calls a function of a handler. The call has all effects that it would have in production.",
        writes: true,
        parameters: &[
            required(
                "interface",
                Kind::Text,
                "Interface, such as `shop:catalog/catalog`",
            ),
            required("function", Kind::Text, "Function, as in WIT"),
            optional(
                "arguments",
                Kind::Any,
                "Array of the arguments by position, or object by parameter name",
            ),
        ],
    },
    Tool {
        name: "place",
        description: "Changes which handlers share a process, while calls run. Returns when the change is applied.",
        writes: true,
        parameters: &[
            required(
                "placement",
                Kind::Placement(&Mode::ALL),
                "One process for all handlers (together, monolith), one for each (apart, split), or one for each group",
            ),
            optional(
                "groups",
                Kind::Groups,
                "For `groups`: handlers that share a process, as [[\"cart\", \"checkout\"]]",
            ),
        ],
    },
    Tool {
        name: "control_handler",
        description: "Restarts, stops or starts a handler. A restart fails no call; calls to a stopped handler fail.",
        writes: true,
        parameters: &[
            HANDLER,
            required(
                "action",
                Kind::Choice(&["restart", "stop", "start"]),
                "What to do",
            ),
        ],
    },
];

impl Tool {
    /// Returns the description in the protocol's form.
    pub(super) fn describe(&self) -> rmcp::model::Tool {
        let annotations = ToolAnnotations::new()
            .read_only(!self.writes)
            .destructive(self.writes)
            // A function can send requests to other hosts.
            .open_world(self.name == "call_function");
        rmcp::model::Tool::new(self.name, self.description, Arc::new(self.schema()))
            .with_annotations(annotations)
    }

    /// Returns the first problem of the arguments: an unknown name or a missing one.
    pub(super) fn check(&self, arguments: &Map<String, Value>) -> Result<(), InvalidInput> {
        let names = || self.parameters.iter().map(|parameter| parameter.name);
        if let Some(unknown) = arguments.keys().find(|name| !names().any(|known| known == *name)) {
            let known: Vec<_> = names().collect();
            return Err(invalid!(
                "`{}` has no parameter `{unknown}`, only: {}",
                self.name,
                known.join(", ")
            ));
        }
        let mut required = self.parameters.iter().filter(|parameter| parameter.is_required);
        match required.find(|parameter| !arguments.contains_key(parameter.name)) {
            Some(missing) => Err(invalid!(
                "`{}` needs `{}`: {}",
                self.name,
                missing.name,
                missing.description
            )),
            None => Ok(()),
        }
    }

    /// Returns the JSON Schema of the arguments.
    fn schema(&self) -> Map<String, Value> {
        let properties = self.parameters.iter().map(|parameter| {
            let mut schema = parameter.kind.schema();
            schema["description"] = parameter.description.into();
            (parameter.name.to_owned(), schema)
        });
        let required: Vec<_> = self
            .parameters
            .iter()
            .filter(|parameter| parameter.is_required)
            .map(|parameter| parameter.name)
            .collect();
        Map::from_iter([
            ("type".to_owned(), "object".into()),
            ("properties".to_owned(), Value::Object(properties.collect())),
            ("required".to_owned(), json!(required)),
            ("additionalProperties".to_owned(), false.into()),
        ])
    }
}

impl Kind {
    fn schema(self) -> Value {
        let names = || json!({ "type": "array", "items": { "type": "string" } });
        match self {
            Self::Text => json!({ "type": "string" }),
            Self::Number => json!({ "type": "number", "minimum": 0 }),
            Self::Limit => json!({ "type": "integer", "minimum": 1, "maximum": LINES_MAX }),
            Self::Choice(words) => json!({ "type": "string", "enum": words }),
            Self::Placement(modes) => {
                let words = Mode::WORDS.iter().filter(|(_, mode)| modes.contains(mode));
                json!({ "type": "string", "enum": Vec::from_iter(words.map(|(word, _)| word)) })
            }
            Self::Names => names(),
            Self::Groups => json!({ "type": "array", "items": names() }),
            Self::Any => json!({}),
        }
    }
}
