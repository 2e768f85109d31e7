//! Generates the references of commands and keys, and checks that `docs/reference` has them.
//!
//! `CLEAVE_UPDATE_DOCS=1` writes the pages instead.

use std::fmt::Write as _;
use std::path::Path;

use clap::{Arg, Command};

use super::help;

const EXAMPLE: &str = include_str!("../../../examples/cleave.toml");

#[test]
fn reference_of_commands_is_current() {
    let mut program = help::command().disable_help_subcommand(true);
    program.build();
    let mut page = String::from("# Commands\n\nThis page is generated from `cleave COMMAND --help`.\n");
    page.push_str("\n| group | commands |\n|---|---|\n");
    for (heading, names) in help::GROUPS {
        let links: Vec<String> = names
            .iter()
            .map(|name| format!("[{name}](#cleave-{name})"))
            .collect();
        writeln!(page, "| {heading} | {} |", links.join(", ")).unwrap();
    }
    add_command(&mut program, &mut page);
    check("cli.md", &page);
}

#[test]
fn reference_of_keys_is_current() {
    let (head, sections) = EXAMPLE.split_once("\n\n").unwrap();
    let (_, units) = head.split_once("\n#\n").unwrap();
    let mut page = format!(
        "# Keys of cleave.toml\n\nThis page is generated from [examples/cleave.toml](../../examples/cleave.toml). A value \
         is the default, unless it is a\nname, an address or a rate, or its text names another default.\n\n{}\n",
        units.replace("# ", "")
    );
    let mut comment: Vec<&str> = Vec::new();
    let mut row = Row::default();
    for line in sections.lines() {
        let setting = line.strip_prefix('#').unwrap_or(line);
        if setting.is_empty() || setting.starts_with(' ') {
            row.end(&mut page);
            comment.extend(setting.strip_prefix(' '));
        } else if setting.starts_with('[') {
            row.end(&mut page);
            let text = std::mem::take(&mut comment).join("\n");
            let text = if text.is_empty() { text } else { text + "\n\n" };
            write!(
                page,
                "\n## `{setting}`\n\n{text}| key and value | meaning |\n|---|---|\n"
            )
            .unwrap();
        } else {
            row.settings.push(setting);
            row.comment.append(&mut comment);
        }
    }
    row.end(&mut page);
    check("config.md", &page);
}

/// Keys that follow one comment.
#[derive(Default)]
struct Row<'a> {
    settings: Vec<&'a str>,
    comment: Vec<&'a str>,
}

impl Row<'_> {
    fn end(&mut self, page: &mut String) {
        let Self { settings, comment } = std::mem::take(self);
        if settings.is_empty() {
            return;
        }
        // A line such as `fresh: each call gets a new instance` explains one choice.
        let is_choice = |line: &str| {
            let choice = line.split_once(": ").map(|(choice, _)| choice);
            let is_value = |text: &str| text.starts_with(char::is_lowercase) && !text.contains(' ');
            choice.is_some_and(|choice| choice.contains("://") || choice.split(" or ").all(is_value))
        };
        let mut text = String::new();
        let mut follows_choice = false;
        for line in comment {
            let is_new_line =
                is_choice(line) || follows_choice && line.starts_with(|c: char| !c.is_lowercase());
            if !text.is_empty() {
                text.push_str(if is_new_line { "<br>" } else { " " });
            }
            text.push_str(&cell(line));
            follows_choice = is_choice(line);
        }
        writeln!(page, "| `{}` | {text} |", settings.join("`<br>`")).unwrap();
    }
}

fn add_command(command: &mut Command, page: &mut String) {
    let name = command.get_bin_name().unwrap_or("cleave").to_owned();
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    let usage = command.render_usage().to_string();
    let usage: Vec<&str> = usage
        .trim_start_matches("Usage:")
        .lines()
        .map(str::trim)
        .collect();
    write!(
        page,
        "\n## {name}\n\n{about}.\n\n```text\n{}\n```\n",
        usage.join("\n")
    )
    .unwrap();
    let is_shown = |arg: &&Arg| !arg.is_hide_set() && !matches!(arg.get_id().as_str(), "help" | "version");
    let arguments: String = command
        .get_arguments()
        .filter(is_shown)
        .map(argument_row)
        .collect();
    if !arguments.is_empty() {
        write!(page, "\n| argument | meaning |\n|---|---|\n{arguments}").unwrap();
    }
    if let Some(notes) = command.get_after_long_help() {
        write!(page, "\n```text\n{notes}\n```\n").unwrap();
    }
    for subcommand in command
        .get_subcommands_mut()
        .filter(|command| !command.is_hide_set())
    {
        add_command(subcommand, page);
    }
}

fn argument_row(arg: &Arg) -> String {
    let help = arg.get_long_help().or_else(|| arg.get_help());
    let mut text = cell(&help.map(ToString::to_string).unwrap_or_default());
    if arg.get_action().takes_values() {
        let values: Vec<String> = (arg.get_possible_values().iter())
            .map(|value| value.get_name().to_owned())
            .collect();
        if !values.is_empty() {
            write!(text, " [values: `{}`]", values.join("`, `")).unwrap();
        }
        for default in arg
            .get_default_values()
            .iter()
            .filter(|_| !arg.is_hide_default_value_set())
        {
            write!(text, " [default: `{}`]", default.to_string_lossy()).unwrap();
        }
    }
    let short = arg
        .get_short()
        .map(|short| format!("`-{short}`, "))
        .unwrap_or_default();
    format!("| {short}`{}` | {text} |\n", cell(&arg.to_string()))
}

/// Returns a text for a cell of a table, in which `|` and line breaks have a meaning.
fn cell(text: &str) -> String {
    text.split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
        .replace('|', "\\|")
}

fn check(name: &str, page: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs/reference")
        .join(name);
    if std::env::var_os("CLEAVE_UPDATE_DOCS").is_some() {
        std::fs::write(&path, page).unwrap();
    }
    assert!(
        std::fs::read_to_string(&path).is_ok_and(|stored| stored == page),
        "docs/reference/{name} is outdated: run this test with CLEAVE_UPDATE_DOCS=1"
    );
}
