//! `Scaffold`: the files of a new handler, rendered from the embedded templates.

use cleave_common::command_error::{Error, failed};
use cleave_embedded as embedded;
use cleave_protocol::builtin::websocket;
use cleave_protocol::{HandlerName, InterfaceName};

use super::language::Language;
use super::names::snake_case;
use super::templates::Templates;
use crate::schema_file::DIRECTIVE;
use crate::wit_packages::{HTTP_HANDLER, Interface, WitPackages, is_wasi_0_3};

/// Address of the ingress of `cleave dev`, if its port is free.
const INGRESS: &str = "http://127.0.0.1:8080";

/// Interface with the error of a failed call.
const CALL_TYPES: &str = "cleave:call/types";

/// The template of a handler.
#[derive(Clone, Copy)]
pub struct Kind {
    pub language: Language,
    pub is_http: bool,
    /// True for the template of a function, with the files of `websocket/` in place of its own.
    pub is_websocket: bool,
}

impl Kind {
    /// Returns the interfaces that the template uses itself.
    fn own_imports(self) -> Vec<&'static str> {
        if self.is_http {
            return self.language.http_imports().to_vec();
        }

        let mut imports = self.language.function_imports().to_vec();
        imports.extend(self.is_websocket.then_some(websocket::INTERFACE));
        imports
    }
}

/// The project of a handler. The default is a new one with only this handler.
#[derive(Clone, Copy, Default)]
pub struct Place<'p> {
    /// True if the handler is in a directory below the project's `cleave.toml`.
    pub is_added: bool,
    /// True if its tools and packages are in the project's directory, for several handlers.
    pub shares_tools: bool,
    /// Headers of the sections that this file has already.
    pub sections: &'p [String],
}

/// A handler that is not written yet.
pub struct Scaffold {
    kind: Kind,
    templates: Templates,
    /// Files below `wit`, with their paths.
    dependencies: Vec<(String, String)>,
}

impl Scaffold {
    /// Creates a handler that imports the given interfaces. `packages` must have them.
    pub fn new(
        name: &HandlerName,
        kind: Kind,
        place: Place<'_>,
        mut packages: WitPackages,
        imports: &[InterfaceName],
    ) -> Result<Self, Error> {
        let language = kind.language;
        if kind.is_websocket && matches!(language, Language::C | Language::Go) {
            return Err(failed!(
                "there is no template with --websocket for {}; use `--import {}`, and export `{}` in `wit/world.wit`",
                language.title(),
                websocket::INTERFACE,
                websocket::EVENTS
            ));
        }
        if let Some(patch) = language.wasi_patch() {
            packages.set_wasi_patch(patch);
        }
        let own: Vec<_> = kind
            .own_imports()
            .iter()
            .map(|name| InterfaceName::parse(name).expect("the constant is an interface name"))
            .collect();
        let mut roots = Vec::new();
        for import in imports.iter().chain(&own) {
            let found = packages.find(import);
            let id = found.ok_or_else(|| failed!("the interface `{import}` was not found"))?;
            if !roots.contains(&id) {
                roots.push(id);
            }
        }
        let imported = roots.len();
        roots.push(packages.builtin(if kind.is_http { HTTP_HANDLER } else { CALL_TYPES }));
        let interfaces: Vec<_> = roots[..imported]
            .iter()
            .map(|id| packages.describe(*id, &roots))
            .collect();
        let newer = interfaces.iter().find(|interface| is_wasi_0_3(&interface.id));
        if let Some(interface) = newer.filter(|_| kind.is_http || !language.has_async_imports()) {
            return Err(failed!(
                "`{}` needs async functions, which only the templates for Rust, Python and C without --http have; choose \
                 one of them, or import an interface of WASI 0.2",
                interface.id
            ));
        }
        let mut values = values(name, kind, place, &interfaces);
        values.push(("wasi_version", packages.wasi_version()));
        values.push(("rust_async", newer.map_or("", |_| ", \"async\"").to_owned()));
        Ok(Self {
            kind,
            templates: Templates::new(values),
            dependencies: packages.files(&roots),
        })
    }

    /// Returns the files of the handler with their paths.
    pub fn files(&self) -> Vec<(String, String)> {
        let kind = if self.kind.is_http { "http" } else { "function" };
        let language = self.kind.language.name();
        let mut folders = vec![
            format!("{kind}/"),
            format!("{language}/shared/"),
            format!("{language}/{kind}/"),
        ];
        if self.kind.is_websocket {
            folders.extend(["websocket/".to_owned(), format!("{language}/websocket/")]);
        }
        let mut files = self.templates.files(&folders);
        let dependencies = self.dependencies.iter();
        files.extend(dependencies.map(|(path, text)| (format!("wit/{path}"), text.clone())));
        files.into_iter().collect()
    }

    /// Describes the handler for people.
    pub fn description(&self) -> String {
        let title = self.kind.language.title();
        if self.kind.is_http {
            format!("a web service in {title}")
        } else {
            format!("a handler in {title}")
        }
    }

    /// Returns the commands of the README, one on each line.
    pub fn steps(&self) -> String {
        let files = self.files();
        let readme = files
            .iter()
            .find(|(path, _)| path == "README.md")
            .map_or("", |(_, text)| text.as_str());
        let commands = readme
            .split_once("```sh\n")
            .and_then(|(_, rest)| rest.split_once("```"))
            .map_or("", |(commands, _)| commands)
            .lines();
        commands.map(|command| format!("  {command}\n")).collect()
    }
}

fn values(
    name: &HandlerName,
    kind: Kind,
    place: Place<'_>,
    interfaces: &[Interface],
) -> Vec<(&'static str, String)> {
    let Kind {
        language, is_http, ..
    } = kind;
    let is_root = is_http && place.sections.iter().all(|section| section != "[ingress]");
    let snake = snake_case(name.as_str());
    let imports: String = interfaces
        .iter()
        .map(|interface| format!("import {};\n", interface.id))
        .collect();
    let needs_shop = interfaces
        .iter()
        .any(|interface| embedded::is_shop_interface(&interface.id));
    let dev_options = if needs_shop { " --shop" } else { "" };
    let try_it = match is_http {
        true if needs_shop || !is_root => format!("The page is at <{INGRESS}/~{name}/>."),
        true => format!("The page is at <{INGRESS}>."),
        false if kind.is_websocket => format!(
            "In other terminals, connect and type a name:\n`pipx run websockets {}/~{name}/`.",
            INGRESS.replace("http", "ws")
        ),
        false => {
            format!("In another terminal, call it:\n`cleave call local:{name}/greeter greet '[\"Ada\"]'`.")
        }
    };
    let settings = if is_root {
        format!("\n[ingress]\nroot = \"{name}\"\n")
    } else {
        String::new()
    };
    let (dev_section, to_project, config) = if place.is_added {
        (format!("[dev.{name}]"), "cd .. && ", "../cleave.toml")
    } else {
        (
            format!("{DIRECTIVE}[dev]\nhandler = \"{name}\""),
            "",
            "cleave.toml",
        )
    };
    // Those that the template uses itself need no example, and are the last ones.
    let is_own = |interface: &Interface| kind.own_imports().iter().any(|own| interface.id.starts_with(own));
    let last = interfaces.iter().rposition(|interface| !is_own(interface));
    let usage = last.map_or_else(String::new, |last| {
        usage_section(name, language, &interfaces[..=last], needs_shop)
    });
    let go_package = if is_http { "service" } else { "greeting" };
    let shared = if place.shares_tools { "../" } else { "" };
    let rust_workspace = if place.shares_tools { ", \"../Cargo.toml\"" } else { "" };
    vec![
        ("name", name.to_string()),
        ("snake", snake),
        ("wit_imports", imports),
        ("dev_section", dev_section),
        ("dev_command", format!("{to_project}cleave dev{dev_options}")),
        ("config", config.to_owned()),
        ("shared", shared.to_owned()),
        ("rust_workspace", rust_workspace.to_owned()),
        ("try_it", try_it),
        ("settings", settings),
        ("usage", usage),
        ("go_package", go_package.to_owned()),
    ]
}

/// Returns the section of the README about the imported interfaces.
fn usage_section(
    name: &HandlerName,
    language: Language,
    interfaces: &[Interface],
    needs_shop: bool,
) -> String {
    let place = language.component_file().map_or_else(String::new, |file| {
        format!(
            " Use them only in `{file}`, and pass them or their results to other files. So the tests run without \
             Cleave."
        )
    });
    let shop = if needs_shop {
        " `cleave dev --shop` also runs the demo shop, which provides the interfaces `shop:…`."
    } else {
        ""
    };
    format!(
        "\n## Calls to other handlers\n\n`wit/world.wit` imports these functions. `wit/deps` declares them.{place}{shop}\n\n{}",
        language.example_calls(name.as_str(), interfaces)
    )
}
