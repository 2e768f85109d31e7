//! The project of `cleave new --app`: the web service `web`, the handler `greeter` that it calls, and a scenario.
//!
//! Both handlers are those of `--add`. The templates in `app/` and `LANGUAGE/app/` add the files that they share, and
//! replace those that make the call.

use std::collections::BTreeMap;
use std::path::Path;

use cleave_common::command_error::{Error, usage};
use cleave_protocol::{HandlerName, InterfaceName};

use super::language::Language;
use super::scaffold::{Kind, Place, Scaffold};
use super::templates::Templates;
use super::{ensure_free, write_files};
use crate::CONFIG;
use crate::schema_file::DIRECTIVE;
use crate::wit_packages::WitPackages;

const INTERFACE: &str = "local:greeter/greeter";

/// Files of a handler's template that the project has only once, in its own directory.
const SHARED_FILES: [&str; 3] = ["README.md", ".gitignore", "requirements.txt"];

/// Writes the project into a directory that must be new or empty. Returns the paths of its files.
pub fn create(directory: &Path, name: &HandlerName, language: Language) -> Result<Vec<String>, Error> {
    let templates = Templates::new(vec![
        ("name", name.to_string()),
        ("language", language.title().to_owned()),
        ("test_commands", test_commands(language)?.to_owned()),
    ]);
    ensure_free(directory)?;

    let function = Kind {
        language,
        is_http: false,
        is_websocket: false,
    };
    let greeter = Member::new("greeter", function, WitPackages::embedded(), &[])?;
    write_files(directory, &greeter.files)?;

    let mut packages = WitPackages::embedded();
    packages
        .add_folder(&greeter.name, &directory.join("greeter/wit"))
        .map_err(Error::Failed)?;
    let service = Kind {
        is_http: true,
        ..function
    };
    let interface = InterfaceName::parse(INTERFACE).expect("the constant is an interface name");
    let web = Member::new("web", service, packages, &[interface])?;

    let mut files: BTreeMap<_, _> = greeter.files.into_iter().chain(web.files).collect();
    files.extend(templates.files(&["app/".to_owned(), format!("{}/app/", language.name())]));
    files.insert(
        CONFIG.to_owned(),
        format!("{DIRECTIVE}{}\n{}", greeter.sections, web.sections),
    );
    let files: Vec<_> = files.into_iter().collect();
    write_files(directory, &files)?;

    Ok(files.into_iter().map(|(path, _)| path).collect())
}

/// Describes the new project, and the commands that lead to its first measurement.
pub fn summary(name: &HandlerName, language: Language) -> String {
    format!(
        "Created an application in {} in {name}/: web calls greeter. Next:\n\n  \
         cd {name} && cleave dev\n\n\
         When it serves, in a second terminal in {name}/:\n\n  \
         cleave load --split greeter\n",
        language.title()
    )
}

/// Returns the commands that run the unit tests of both handlers. Fails for a language without such a project.
fn test_commands(language: Language) -> Result<&'static str, Error> {
    match language {
        Language::Rust => Ok("cargo test"),
        Language::Js | Language::Ts => Ok("npm test"),
        Language::Python => Ok(".venv/bin/python -m unittest discover greeter/src\n\
                                .venv/bin/python -m unittest discover web/src"),
        Language::C | Language::Go => Err(usage!(
            "there is no template with --app for {}; choose python, js, ts or rust, or run in an empty directory:\n  \
             cleave new --add greeter --lang {language}\n  \
             cleave new --add web --lang {language} --http --import {INTERFACE}",
            language.title(),
            language = language.name()
        )),
    }
}

/// One of the two handlers.
struct Member {
    name: HandlerName,
    /// Its files, with their paths in the project.
    files: Vec<(String, String)>,
    /// Its part of `cleave.toml`.
    sections: String,
}

impl Member {
    fn new(name: &str, kind: Kind, packages: WitPackages, imports: &[InterfaceName]) -> Result<Self, Error> {
        let name = HandlerName::parse(name).expect("the constant is a handler name");
        let place = Place {
            is_added: true,
            shares_tools: true,
            sections: &[],
        };

        let mut files = Vec::new();
        let mut sections = String::new();
        for (path, text) in Scaffold::new(&name, kind, place, packages, imports)?.files() {
            if path == CONFIG {
                sections = text;
            } else if !SHARED_FILES.contains(&path.as_str()) {
                files.push((format!("{name}/{path}"), text));
            }
        }
        Ok(Self {
            name,
            files,
            sections,
        })
    }
}
