//! Checks that the stored schema is current, and that it agrees with the reader. `CLEAVE_UPDATE_DOCS=1` writes it.

mod generator;

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::JSON_SCHEMA;
use crate::Config;
use crate::tests::example_with_everything;

#[test]
fn reference_of_keys_for_editors_is_current() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("cleave.schema.json");
    let schema = format!("{:#}\n", generator::generate());
    if std::env::var_os("CLEAVE_UPDATE_DOCS").is_some() {
        fs::write(path, schema).unwrap();
        return;
    }
    assert!(
        JSON_SCHEMA == schema,
        "cleave.schema.json is outdated: run this test with CLEAVE_UPDATE_DOCS=1"
    );
}

#[test]
#[ignore = "needs git"]
fn schema_accepts_the_files_of_the_repository_and_the_manual() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let mut git = Command::new("git");
    git.current_dir(&root).args(["ls-files", "*cleave.toml", "*.md"]);
    let paths = String::from_utf8(git.output().unwrap().stdout).unwrap();
    assert!(paths.lines().any(|path| path == "cleave.toml"));

    let schema = generator::generate();
    for path in paths.lines() {
        let text = fs::read_to_string(root.join(path)).unwrap();
        if path.ends_with(".md") {
            let blocks = text.split("```").filter_map(|block| block.strip_prefix("toml\n"));
            for block in blocks.filter(|block| Config::parse(block).is_ok()) {
                assert!(accepts(&schema, block), "{path}:\n{block}");
            }
        } else {
            let text = text
                .replace("{{dev_section}}", "[dev]")
                .replace("{{settings}}", "");
            assert!(
                accepts(&schema, &text.replace("{{rust_workspace}}", "")),
                "{path}"
            );
        }
    }
}

#[test]
fn schema_and_reader_agree() {
    let schema = generator::generate();
    for (text, is_valid) in [
        (example_with_everything().as_str(), true),
        (
            "[edge.'a -> b:c/d']\nbreaker = { failures = 2 }\nidempotent = true",
            true,
        ),
        (
            "[edge.'a -> b:c/d']\nrate_limit = { rate = '1/s', burst = 2 }\nfallback = 'e'",
            true,
        ),
        (
            "[ingress.routes]\n'/a' = 'a'\n'/b' = { handler = 'b', rate_limit = '1/s' }",
            true,
        ),
        ("[handler.a]\ntemp_folder = { size = '1MiB', path = '/a' }", true),
        ("[placement]\nmode = 'groups'\ngroups = [['a', 'b']]", true),
        ("[traces.keep]\nshare = 1", true),
        ("[dev.files]\nbuild = ['make']", true),
        ("[dev.files]\n'/app' = 'src'", true),
        ("[handlers.a]", false),
        ("[handler.a]\nmemroy = '1MiB'", false),
        ("[edge.'a -> b:c/d']\nbreaker = { failure = 2 }", false),
        ("[queue]\nengin = 'sqlite'", false),
        ("[queue.a.b]", false),
        ("[dev.a]\nhandler = 'a'", false),
        ("[placement]\nmode = 'appart'", false),
        ("[placement]\ngroups = ['a']", false),
        ("[handler.a]\nreplicas = 0", false),
        ("[handler.a]\nmemory = 64", false),
    ] {
        assert_eq!(Config::parse(text).is_ok(), is_valid, "reader: {text}");
        assert_eq!(accepts(&schema, text), is_valid, "schema: {text}");
    }
}

fn accepts(schema: &Value, text: &str) -> bool {
    fits(schema, &json!(text.parse::<toml::Table>().unwrap()))
}

/// Validates a value with the keywords that the generator writes.
fn fits(schema: &Value, value: &Value) -> bool {
    let Some(keywords) = schema.as_object() else {
        return schema == true;
    };
    keywords.iter().all(|(keyword, argument)| {
        let one_or_many = argument
            .as_array()
            .map_or_else(|| std::slice::from_ref(argument), Vec::as_slice);
        let mut fields = value.as_object().into_iter().flatten();
        match keyword.as_str() {
            "type" => one_or_many.iter().any(|name| has_type(value, name)),
            "enum" => one_or_many.contains(value),
            "anyOf" => one_or_many.iter().any(|choice| fits(choice, value)),
            "required" => one_or_many
                .iter()
                .all(|key| value.get(key.as_str().unwrap()).is_some()),
            "minimum" => value.as_i64() >= argument.as_i64(),
            "maximum" => value.as_i64() <= argument.as_i64(),
            "items" => value
                .as_array()
                .into_iter()
                .flatten()
                .all(|item| fits(argument, item)),
            "additionalProperties" => {
                fields.all(|(key, field)| fits(schema["properties"].get(key).unwrap_or(argument), field))
            }
            "properties" | "$schema" | "title" | "description" => true,
            _ => panic!("unknown keyword `{keyword}`"),
        }
    })
}

fn has_type(value: &Value, name: &Value) -> bool {
    match value {
        Value::Number(number) => name == "number" || name == "integer" && number.is_i64(),
        Value::String(_) => name == "string",
        Value::Bool(_) => name == "boolean",
        Value::Array(_) => name == "array",
        Value::Object(_) => name == "object",
        Value::Null => false,
    }
}
