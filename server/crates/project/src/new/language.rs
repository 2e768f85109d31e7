//! `Language`: the programming languages of `cleave new`, and how their code calls imported interfaces.

use clap::ValueEnum;

use super::names::{camel_case, pascal_case, snake_case};
use crate::wit_packages::Interface;

/// A programming language.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Language {
    Rust,
    #[value(alias = "javascript")]
    Js,
    #[value(alias = "typescript")]
    Ts,
    Python,
    C,
    Go,
}

impl Language {
    pub const ALL: [Self; 6] = [Self::Rust, Self::Js, Self::Ts, Self::Python, Self::C, Self::Go];

    /// Returns the name on the command line, which is also the folder of the templates.
    pub fn name(self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::Js => "js",
            Self::Ts => "ts",
            Self::Python => "python",
            Self::C => "c",
            Self::Go => "go",
        }
    }

    /// Returns the name for people.
    pub fn title(self) -> &'static str {
        match self {
            Self::Rust => "Rust",
            Self::Js => "JavaScript",
            Self::Ts => "TypeScript",
            Self::Python => "Python",
            Self::C => "C",
            Self::Go => "Go",
        }
    }

    /// Returns the tools that a project needs.
    pub fn tools(self) -> &'static str {
        match self {
            Self::Rust => "cargo",
            Self::Js | Self::Ts => "Node.js; npm installs jco, and Hono with --http",
            Self::Python => "Python; pip installs componentize-py, and Flask with --http",
            Self::C => "clang, wasi-libc, make, wit-bindgen",
            Self::Go => "Go, make, wit-bindgen",
        }
    }

    /// Returns the patch number of the only WASI version 0.2 that the tools support, if there is such a limit.
    pub fn wasi_patch(self) -> Option<u64> {
        match self {
            // The event `fetch` needs exactly this version.
            Self::Js | Self::Ts => Some(10),
            _ => None,
        }
    }

    /// Returns the interfaces that the template of a web service uses itself.
    pub fn http_imports(self) -> &'static [&'static str] {
        match self {
            Self::Js | Self::Ts => &["wasi:cli/environment", "wasi:filesystem/preopens"],
            Self::Python => &["wasi:http/outgoing-handler"],
            Self::Rust => &["wasi:logging/logging"],
            _ => &[],
        }
    }

    /// Returns the interfaces that the template of a function uses itself.
    pub fn function_imports(self) -> &'static [&'static str] {
        match self {
            // For `console`, and for panics.
            Self::Js | Self::Ts | Self::Rust => &["wasi:logging/logging"],
            _ => &[],
        }
    }

    /// Returns true if the tools of the templates can import async functions.
    pub fn has_async_imports(self) -> bool {
        matches!(self, Self::Rust | Self::Python | Self::C)
    }

    /// Returns the only file that can use imported interfaces, because the tests load the others without Cleave. In Go,
    /// every file can import them.
    pub fn component_file(self) -> Option<&'static str> {
        match self {
            Self::Rust => Some("src/component.rs"),
            Self::Js => Some("src/component.js"),
            Self::Ts => Some("src/component.ts"),
            Self::Python => Some("src/component.py"),
            Self::C => Some("src/component.c"),
            Self::Go => None,
        }
    }

    /// Returns code that imports the interfaces, and a call of each function. It is part of the project's README.
    pub fn example_calls(self, project: &str, interfaces: &[Interface]) -> String {
        let imports: String = interfaces
            .iter()
            .map(|interface| self.import(project, interface))
            .collect();
        let calls: String = interfaces
            .iter()
            .flat_map(|interface| {
                interface.functions.iter().map(move |(function, parameters)| {
                    let arguments = if *parameters == 0 { "" } else { "…" };
                    format!(
                        "{}({arguments}){}\n",
                        self.function(interface, function),
                        self.end()
                    )
                })
            })
            .collect();
        let separator = if imports.is_empty() || calls.is_empty() { "" } else { "\n" };
        format!("```{}\n{imports}{separator}{calls}```", self.name())
    }

    /// Returns the line that imports an interface, or nothing if the language needs none.
    fn import(self, project: &str, interface: &Interface) -> String {
        match self {
            Self::Rust => format!("use {};\n", path(interface, "::")),
            Self::Js | Self::Ts => format!(
                "import * as {} from \"{}\";\n",
                js_module(interface),
                interface.id
            ),
            Self::Python => format!("from wit_world.imports import {}\n", python_module(interface)),
            Self::C => String::new(),
            Self::Go => format!(
                "import {} \"example.com/{project}/bindings/{}\"\n",
                snake_case(&interface.name),
                path(interface, "_")
            ),
        }
    }

    /// Returns the expression that names a function.
    fn function(self, interface: &Interface, function: &str) -> String {
        let module = snake_case(&interface.name);
        match self {
            Self::Rust => format!("{module}::{}", snake_case(function)),
            Self::Js | Self::Ts => format!("{}.{}", js_module(interface), camel_case(function)),
            Self::Python => format!("{}.{}", python_module(interface), snake_case(function)),
            Self::C => format!("{}_{}", path(interface, "_"), snake_case(function)),
            Self::Go => format!("{module}.{}", pascal_case(function)),
        }
    }

    fn end(self) -> &'static str {
        match self {
            Self::Python | Self::Go => "",
            _ => ";",
        }
    }
}

/// Returns the name for an imported interface in JavaScript. `greeter` is taken by the export of the template.
fn js_module(interface: &Interface) -> String {
    if interface.is_ambiguous || interface.name == "greeter" {
        camel_case(&format!("{}-{}", interface.package, interface.name))
    } else {
        camel_case(&interface.name)
    }
}

/// Returns the module that `componentize-py` creates for an imported interface. It is named after the interface alone,
/// unless another one has the same name.
fn python_module(interface: &Interface) -> String {
    if interface.is_ambiguous {
        path(interface, "_")
    } else {
        snake_case(&interface.name)
    }
}

/// Joins namespace, package and name of an interface.
fn path(interface: &Interface, separator: &str) -> String {
    [&interface.namespace, &interface.package, &interface.name]
        .map(|part| snake_case(part))
        .join(separator)
}
