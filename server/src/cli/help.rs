//! The layout of the help: commands in groups, and notes and examples within 80 columns.
//!
//! `-h` fits one screen: it has no notes, and of a command with many options only the usual ones. `--help` has all.
//!
//! A command writes its `after_help` without regard to width: paragraphs, and indented examples with an explanation
//! behind two or more blanks. Help, manual pages and the reference all start from [`command`].

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, CommandFactory, arg};
use cleave_protocol::suggest;
use cleave_report::document::wrap;

use super::Cli;

/// Width of all help.
pub(super) const COLUMNS: usize = 80;
/// Most arguments and lines of examples together with which `-h` still shows the examples.
const SHORT_LINES_MAX: usize = 10;
/// Indentation of lines that continue or explain an example.
const INDENT: &str = "      ";

/// Headings with their commands. Each visible command is in one group.
pub(super) const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Start (drop in modules, watch their traces, measure a split)",
        &[
            "demo", "up", "deploy", "call", "trace", "place", "compare", "status",
        ],
    ),
    ("Develop", &["new", "dev", "check", "run", "logs", "proto", "wit"]),
    ("Measure more", &["load", "record", "predict", "scale"]),
    (
        "Manage (each has `ls` and `show`; most have `rm`)",
        &[
            "handler", "node", "edge", "queue", "topic", "schedule", "canary", "policy", "fault", "machine",
            "token",
        ],
    ),
    (
        "Operate",
        &[
            "manifests",
            "join",
            "doctor",
            "backup",
            "restore",
            "accept-loss",
            "audit",
        ],
    ),
    ("Connect tools", &["mcp", "completions"]),
];

/// Commands that only repeat others. The help names them last; completions and the manual leave them out.
const ALIASES: [&str; 3] = ["ls", "drain", "work"];

/// Words that users try instead of a command, and what they mean.
const OTHER_WORDS: [(&str, &str); 5] = [
    ("split", "place --split"),
    ("merge", "place together"),
    ("upload", "deploy"),
    ("list", "ls"),
    ("remove", "rm"),
];

/// A name in a list of commands, with its description.
type Entry = (String, String);

/// Returns the definition of the command line, with its help laid out.
pub(super) fn command() -> Command {
    let program = with_layout(Cli::command()).max_term_width(COLUMNS);
    let groups = GROUPS
        .into_iter()
        .chain([("Aliases", &ALIASES[..])])
        .map(|(heading, names)| {
            let commands = names.iter().filter_map(|name| program.find_subcommand(name));
            (Some(heading), commands.map(entry).collect())
        });
    let long = section(&program, &Vec::from_iter(groups));
    let names = GROUPS.map(|(heading, names)| {
        let heading = heading.split(" (").next().unwrap_or_default();
        (heading.to_owned(), names.join(", "))
    });
    with_section(program, &[(None, names.into())]).before_long_help(long)
}

/// Returns the function for `mut_args` that leaves out all options but these from `-h`.
pub(super) fn short_help_has(options: &'static str) -> impl Fn(Arg) -> Arg {
    move |arg| {
        let is_other = |long| options.split(' ').all(|option| option != long);
        let is_hidden = arg.get_long().is_some_and(is_other);
        arg.hide_short_help(is_hidden)
    }
}

/// Gives the error about an unknown command one suggestion. Clap also names commands that only share some letters.
/// The error about a second `--target` gets one too.
pub(super) fn with_suggestion(mut error: clap::Error) -> clap::Error {
    let [given, similar] = [ContextKind::InvalidSubcommand, ContextKind::SuggestedSubcommand]
        .map(|kind| error.get(kind).map(ToString::to_string).unwrap_or_default());
    let [argument, prior] = [ContextKind::InvalidArg, ContextKind::PriorArg]
        .map(|kind| error.get(kind).map(ToString::to_string).unwrap_or_default());
    if argument == prior && argument.starts_with("--target ") {
        let tip = "for several requests, write a scenario file and use '--scenario <FILE>'";
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }

    let known = OTHER_WORDS.into_iter().find(|(word, _)| *word == given);
    match known
        .map(|(_, command)| command)
        .or_else(|| suggest(&given, similar.split(", ")))
    {
        Some(meant) => error.insert(
            ContextKind::SuggestedSubcommand,
            ContextValue::String(meant.to_owned()),
        ),
        None => error.remove(ContextKind::SuggestedSubcommand),
    };
    error
}

fn entry(command: &Command) -> Entry {
    let about = command.get_about().map(ToString::to_string);
    (command.get_name().to_owned(), about.unwrap_or_default())
}

/// Returns the list of these groups of commands. Clap has neither headings nor lines for aliases there.
/// All are in one section `Commands:` without empty lines, because programs read it to find the commands.
fn section(command: &Command, groups: &[(Option<&str>, Vec<Entry>)]) -> String {
    let styles = command.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let entries = groups.iter().flat_map(|(_, entries)| entries);
    let width = entries.map(|(name, _)| name.len()).max().unwrap_or_default();
    let mut list = format!("{header}Commands:{header:#}");
    for (heading, entries) in groups {
        list.extend(heading.map(|heading| format!("\n {header}{heading}{header:#}")));
        for (name, about) in entries {
            let about = wrap(about, COLUMNS - width - 4).join(&format!("\n    {:width$}", ""));
            list.push_str(&format!("\n  {literal}{name:width$}{literal:#}  {about}"));
        }
    }
    list
}

/// Replaces clap's list of commands.
fn with_section(command: Command, groups: &[(Option<&str>, Vec<Entry>)]) -> Command {
    let header = *command.get_styles().get_header();
    let section = section(&command, groups);
    command.before_help(section).help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{{before-help}}{header}Options:{header:#}\n\
         {{options}}{{after-help}}"
    ))
}

/// Lists the aliases of subcommands after them, if there are any.
fn with_aliases(command: Command) -> Command {
    let aliases: Vec<Entry> = command
        .get_subcommands()
        .flat_map(|verb| {
            let about = move || format!("The same as `{}`", verb.get_name());
            verb.get_aliases().map(move |alias| (alias.to_owned(), about()))
        })
        .collect();
    if aliases.is_empty() {
        return command;
    }
    let verbs = command.get_subcommands().map(entry).collect();
    with_section(command, &[(None, verbs), (Some("Aliases"), aliases)])
}

fn with_layout(command: Command) -> Command {
    let mut command = with_aliases(command.mut_subcommands(with_layout));
    if command.get_name() == "ls" {
        command = command.arg(arg!(--wide "Show all columns, even if the terminal is too narrow"));
    }
    let Some(notes) = command.get_after_help().map(ToString::to_string) else {
        return command;
    };
    let paragraphs: Vec<String> = notes.split("\n\n").map(paragraph).collect();
    let room = SHORT_LINES_MAX.saturating_sub(command.get_arguments().count());
    let examples = paragraphs
        .iter()
        .find(|text| text.starts_with("EXAMPLES") && text.lines().count() <= room);
    command
        .after_help(examples.cloned().unwrap_or_default())
        .after_long_help(paragraphs.join("\n\n"))
}

/// Lays out a text with the examples that follow it. Explanations become comments, so a shell accepts every line.
/// They stand beside their examples if all of them fit there, and otherwise below.
fn paragraph(text: &str) -> String {
    let (prose, examples) = text.split_once("\n  ").unwrap_or((text, ""));
    let examples: Vec<(&str, &str)> = examples
        .lines()
        .map(str::trim)
        .map(|line| line.split_once("  ").unwrap_or((line, "")))
        .map(|(example, explanation)| (example, explanation.trim_start()))
        .collect();
    let explained = || examples.iter().filter(|(_, explanation)| !explanation.is_empty());
    let width = explained()
        .map(|(example, _)| example.chars().count())
        .max()
        .unwrap_or_default();
    let beside = |example: &str, explanation: &str| format!("  {example:width$}  # {explanation}");
    let has_room =
        explained().all(|(example, explanation)| beside(example, explanation).chars().count() <= COLUMNS);
    let mut lines = wrap(&prose.replace('\n', " "), COLUMNS);
    for (example, explanation) in &examples {
        if has_room && !explanation.is_empty() {
            lines.push(beside(example, explanation));
            continue;
        }
        let is_continued = lines.last().is_some_and(|line| line.ends_with('\\'));
        lines.push(format!("{}{example}", if is_continued { INDENT } else { "  " }));
        if !explanation.is_empty() {
            let below = wrap(explanation, COLUMNS - INDENT.len() - 2);
            lines.extend(below.iter().map(|part| format!("{INDENT}# {part}")));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests;
