//! Tests of all templates, for both kinds of projects: WIT, README and placeholders.

use cleave_protocol::InterfaceName;
use wit_parser::{Resolve, Type, TypeDefKind};

use super::language::Language;
use super::scaffold::{Kind, Place, Scaffold};
use super::*;
use crate::Project;
use crate::wit_packages::{self, WitPackages};

fn project(language: Language, is_http: bool, imports: &[&str]) -> Vec<(String, String)> {
    let imports: Vec<_> = imports
        .iter()
        .map(|name| InterfaceName::parse(name).unwrap())
        .collect();
    let name = HandlerName::parse("my-store").unwrap();
    Scaffold::new(
        &name,
        Kind {
            language,
            is_http,
            is_websocket: false,
        },
        Place::default(),
        WitPackages::embedded(),
        &imports,
    )
    .unwrap()
    .files()
}

fn text<'f>(files: &'f [(String, String)], path: &str) -> &'f str {
    let file = files.iter().find(|(other, _)| other == path);
    &file.unwrap_or_else(|| panic!("no `{path}`")).1
}

#[test]
fn every_template_is_complete() {
    let imports = [
        "shop:catalog/catalog",
        "cleave:state/store",
        "wasi:logging/logging",
    ];
    for language in Language::ALL {
        for is_http in [false, true] {
            let files = project(language, is_http, &imports);
            let directory = tempfile::tempdir().unwrap();
            write(directory.path(), &files).unwrap();

            let mut resolve = Resolve::new();
            let (package, _) = resolve.push_dir(directory.path().join("wit")).unwrap();
            let world = resolve.select_world(&[package], Some("handler")).unwrap();
            assert_eq!(resolve.worlds[world].exports.len(), 1, "{language:?}");

            let readme = text(&files, "README.md");
            let commands = readme.split("```").nth(1).unwrap();
            assert_eq!(commands.lines().count(), 4, "`sh` and three commands:\n{readme}");
            // The shop has an imported interface.
            assert!(commands.ends_with("cleave dev --shop\n"), "{readme}");
            assert!(text(&files, ".gitignore").contains("/data/\n"), "{language:?}");
            cleave_config::Config::parse(text(&files, "cleave.toml")).unwrap();
            for (path, text) in &files {
                let is_rendered =
                    !text.contains("{{name") && !text.contains("{{snake") && !path.contains('{');
                assert!(is_rendered, "{language:?}: {path}:\n{text}");
                assert!(!path.contains("template"), "{path}");
            }
        }
    }
}

#[test]
fn websocket_templates_export_the_events() {
    for language in Language::ALL {
        let kind = Kind {
            language,
            is_http: false,
            is_websocket: true,
        };
        let name = HandlerName::parse("chat").unwrap();
        let scaffold = Scaffold::new(&name, kind, Place::default(), WitPackages::embedded(), &[]);
        if matches!(language, Language::C | Language::Go) {
            assert!(
                scaffold
                    .err()
                    .unwrap()
                    .to_string()
                    .contains("--import cleave:websocket/connections")
            );
            continue;
        }
        let files = scaffold.unwrap().files();
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), &files).unwrap();
        Resolve::new().push_dir(directory.path().join("wit")).unwrap();
        assert!(text(&files, "wit/world.wit").contains("export cleave:websocket/events"));
        assert!(text(&files, language.component_file().unwrap()).contains("broadcast("));
        assert!(text(&files, "README.md").contains("ws://127.0.0.1:8080/~chat/"));
    }
}

#[test]
fn new_projects_point_editors_to_their_schema() {
    let parent = tempfile::tempdir().unwrap();
    let mut roots = vec![parent.path().join("app")];
    application::create(&roots[0], &HandlerName::parse("app").unwrap(), Language::Js).unwrap();
    for language in Language::ALL {
        let root = parent.path().join(language.name());
        write(&root, &project(language, false, &[])).unwrap();
        roots.push(root);
    }

    for root in roots {
        let config = fs::read_to_string(root.join(CONFIG)).unwrap();
        let path = config.lines().next().unwrap().strip_prefix("#:schema ").unwrap();
        assert!(fs::read_to_string(root.join(path)).unwrap() == cleave_config::JSON_SCHEMA);
        assert_eq!(config.matches("#:schema").count(), 1, "{config}");
    }
}

/// `cleave load --verify` reports a function without this case as soon as another process calls it.
#[test]
fn functions_of_templates_can_report_failed_calls() {
    for language in Language::ALL {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), &project(language, false, &[])).unwrap();
        let mut resolve = Resolve::new();
        let (package, _) = resolve.push_dir(directory.path().join("wit")).unwrap();
        let kind = |ty: Option<Type>| match ty {
            Some(Type::Id(id)) => &resolve.types[id].kind,
            other => panic!("{language:?}: {other:?} is no error type"),
        };
        let greeter = &resolve.interfaces[resolve.packages[package].interfaces["greeter"]];
        assert!(!greeter.functions.is_empty());
        for function in greeter.functions.values() {
            let TypeDefKind::Result(result) = kind(function.result) else {
                panic!("{language:?}: `{}` returns no result", function.name);
            };
            let reports = matches!(kind(result.err), TypeDefKind::Variant(fault)
                if fault.cases.iter().any(|case| case.name == "call-failed"));
            assert!(reports, "{language:?}: {}", function.name);
        }
    }
}

#[test]
fn projects_contain_only_the_wit_they_need() {
    let packages = |files: &[(String, String)]| {
        let paths = files
            .iter()
            .filter_map(|(path, _)| path.strip_prefix("wit/deps/"));
        paths.map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(
        packages(&project(Language::Rust, false, &[])),
        [
            "cleave-call-0.1.0/package.wit",
            "wasi-logging-0.1.0-draft/package.wit"
        ]
    );
    let files = project(Language::Rust, false, &["shop:catalog/catalog"]);
    assert_eq!(
        packages(&files),
        [
            "cleave-call-0.1.0/package.wit",
            "shop-catalog-0.1.0/package.wit",
            "shop-currency-0.1.0/package.wit",
            "wasi-logging-0.1.0-draft/package.wit",
        ]
    );
    // The project can also export interfaces of these packages.
    let files = project(Language::Rust, false, &["cleave:queue/queue"]);
    assert!(text(&files, "wit/deps/cleave-queue-0.1.0/package.wit").contains("interface consumer"));
    let files = project(Language::Rust, true, &[]);
    let http = text(&files, "wit/deps/wasi-http-0.2.12/package.wit");
    assert!(!http.contains("outgoing-handler {"), "{http}");
    let files = project(Language::Js, true, &[]);
    assert!(
        text(&files, "wit/world.wit").contains("export wasi:http/incoming-handler@0.2.10;"),
        "{files:?}"
    );
    assert!(
        packages(&files).iter().all(|path| path.contains("-0.2.10/")),
        "{files:?}"
    );
}

#[test]
fn readme_shows_calls_in_the_language() {
    for (language, line) in [
        (Language::Rust, "catalog::get_product(…);"),
        (
            Language::Js,
            "import * as catalog from \"shop:catalog/catalog@0.1.0\";",
        ),
        (Language::Ts, "catalog.listProducts();"),
        (Language::Python, "from wit_world.imports import catalog"),
        (Language::C, "shop_catalog_catalog_list_products();"),
        (
            Language::Go,
            "import catalog \"example.com/my-store/bindings/shop_catalog_catalog\"",
        ),
    ] {
        let files = project(language, false, &["shop:catalog/catalog"]);
        let readme = text(&files, "README.md");
        assert!(readme.lines().any(|other| other == line), "{line}:\n{readme}");
    }
    let readme = project(Language::Js, true, &["shop:catalog/catalog"]);
    let readme = text(&readme, "README.md");
    assert!(readme.contains("<http://127.0.0.1:8080/~my-store/>"), "{readme}");
    let readme = project(Language::Js, true, &[]);
    let readme = text(&readme, "README.md");
    assert!(
        readme.contains("<http://127.0.0.1:8080>") && readme.contains("\ncleave dev\n"),
        "{readme}"
    );
}

#[test]
fn interfaces_of_a_running_node_are_added() {
    // The API returns the world first. It refers to interfaces of WASI that the text does not contain.
    let wit = "package root:component;\n\nworld root {\n  import wasi:io/poll@0.2.9;\n  \
               export acme:bank/account@1.2.0;\n}\n\
               package acme:bank@1.2.0 {\n  interface account {\n    balance: func(owner: string) -> u64;\n  }\n}\n";
    let mut packages = WitPackages::embedded();
    packages.add(wit).unwrap();
    let account = InterfaceName::parse("acme:bank/account").unwrap();
    let name = HandlerName::parse("teller").unwrap();
    let kind = Kind {
        language: Language::Python,
        is_http: false,
        is_websocket: false,
    };
    let project = Scaffold::new(&name, kind, Place::default(), packages, &[account]).unwrap();
    let files = project.files();
    assert!(text(&files, "wit/deps/acme-bank-1.2.0/package.wit").contains("balance"));
    assert!(text(&files, "wit/world.wit").contains("import acme:bank/account@1.2.0;"));
}

#[test]
fn applications_have_two_connected_handlers_and_a_scenario() {
    let placeholder = regex::Regex::new(r"\{\{[a-z_]+\}\}").unwrap();
    for language in Language::ALL {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("hello");
        let name = HandlerName::parse("hello").unwrap();
        let created = application::create(&root, &name, language);
        if matches!(language, Language::C | Language::Go) {
            let error = created.unwrap_err().to_string();
            assert!(error.contains("cleave new --add greeter"), "{error}");
            assert!(!root.exists());
            continue;
        }

        let read = |path: &str| fs::read_to_string(root.join(path)).unwrap();
        for path in created.unwrap() {
            assert!(!placeholder.is_match(&read(&path)), "{language:?}: {path}");
        }
        cleave_load_model::scenario::Scenario::parse(&read("scenario.toml")).unwrap();

        let project = Project::load(&root.join(CONFIG)).unwrap();
        let exports: Vec<_> = project
            .builds
            .iter()
            .flat_map(|build| wit_packages::exports(build).unwrap())
            .collect();
        let exports: Vec<_> = exports.iter().map(InterfaceName::unversioned).collect();
        assert_eq!(exports, ["local:greeter/greeter", wit_packages::HTTP_HANDLER]);
        assert_eq!(project.config.ingress.root.as_str(), "web");
        assert!(read("web/wit/world.wit").contains("import local:greeter/greeter@0.1.0;"));
        assert!(read("web/wit/deps/local-greeter-0.1.0/package.wit").contains("`cleave dev` renews"));

        let error = application::create(&root, &name, language).unwrap_err();
        assert!(error.to_string().contains("already exists"), "{error}");
    }
}

#[test]
fn all_templates_with_quickjs_have_a_console() {
    for language in [Language::Js, Language::Ts] {
        for is_websocket in [false, true] {
            let kind = Kind {
                language,
                is_http: false,
                is_websocket,
            };
            let name = HandlerName::parse("chat").unwrap();
            let scaffold = Scaffold::new(&name, kind, Place::default(), WitPackages::embedded(), &[]);
            let files = scaffold.unwrap().files();

            let entry = format!("src/entry.{}", language.name());
            assert!(text(&files, "package.json").contains(&entry));
            assert!(text(&files, &entry).contains("./console.js"));
            for path in ["src/console.js", "wit/world.wit"] {
                assert!(
                    text(&files, path).contains("wasi:logging/logging@0.1.0-draft"),
                    "{path}"
                );
            }
        }
    }
}

#[test]
fn existing_files_are_kept() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("notes.txt"), "mine").unwrap();
    let error = write(directory.path(), &[("notes.txt".into(), "new".into())]).unwrap_err();
    assert!(error.to_string().contains("already exists"), "{error}");
    assert_eq!(
        fs::read_to_string(directory.path().join("notes.txt")).unwrap(),
        "mine"
    );
}

#[test]
fn names_that_the_tools_cannot_use_are_rejected() {
    for name in ["type", "u8", "error-context", "cart-2", "home", "Cart"] {
        assert!(project_name(name).is_err(), "{name}");
    }
    assert!(project_name("my-store2").is_ok());
}
