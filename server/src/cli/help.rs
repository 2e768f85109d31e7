//! The layout of `--help`: commands in groups, and notes and examples within 80 columns.
//!
//! A command writes its `after_help` without regard to width: paragraphs, and indented examples with an explanation
//! behind two or more blanks. Help, manual pages and the reference all start from [`command`].

use clap::{Command, CommandFactory};

use super::Cli;

/// Width of all help.
pub(super) const COLUMNS: usize = 80;
/// Indentation of lines that continue or explain an example.
const INDENT: &str = "      ";

/// Headings with their commands. Each visible command is in one group.
pub(super) const GROUPS: [(&str, &[&str]); 6] = [
    ("Start", &["demo", "up", "join", "status"]),
    (
        "Develop",
        &["new", "dev", "check", "deploy", "call", "run", "proto", "wit"],
    ),
    (
        "Split and measure",
        &["place", "scale", "predict", "load", "trace", "logs"],
    ),
    (
        "Manage (each has `ls` and `show`; most have `rm`)",
        &[
            "handler", "node", "edge", "queue", "topic", "schedule", "canary", "policy", "fault", "machine",
            "token",
        ],
    ),
    ("Operate", &["doctor", "backup", "restore", "audit"]),
    ("Connect tools", &["mcp", "completions"]),
];

/// Returns the definition of the command line, with its help laid out.
pub(super) fn command() -> Command {
    let program = with_layout(Cli::command()).max_term_width(COLUMNS);
    // Clap has headings for options, but not for commands.
    let (header, literal) = (
        program.get_styles().get_header(),
        program.get_styles().get_literal(),
    );
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        template.push_str(&format!("\n{header}{heading}:{header:#}\n"));
        for name in names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            template.push_str(&format!("  {literal}{name:<11}{literal:#}  {about}\n"));
        }
    }
    template.push_str(&format!(
        "\n{header}Options:{header:#}\n{{options}}{{after-help}}"
    ));
    program.help_template(template)
}

fn with_layout(command: Command) -> Command {
    let command = command.mut_subcommands(with_layout);
    let Some(notes) = command.get_after_help().map(ToString::to_string) else {
        return command;
    };
    let paragraphs: Vec<String> = notes.split("\n\n").map(paragraph).collect();
    command.after_help(paragraphs.join("\n\n"))
}

/// Lays out a text with the examples that follow it. Explanations become comments, so a shell accepts every line.
/// They stand beside their examples if all of them fit there, and otherwise below.
fn paragraph(text: &str) -> String {
    let (prose, examples) = text.split_once("\n  ").unwrap_or((text, ""));
    let examples: Vec<(&str, &str)> = (examples.lines().map(str::trim))
        .map(|line| line.split_once("  ").unwrap_or((line, "")))
        .map(|(example, explanation)| (example, explanation.trim_start()))
        .collect();
    let explained = || examples.iter().filter(|(_, explanation)| !explanation.is_empty());
    let width = explained().map(|(example, _)| example.chars().count()).max();
    let width = width.unwrap_or_default();
    let beside = |example: &str, explanation: &str| format!("  {example:width$}  # {explanation}");
    let has_room =
        explained().all(|(example, explanation)| beside(example, explanation).chars().count() <= COLUMNS);
    let mut lines = wrap(prose, COLUMNS);
    for (example, explanation) in &examples {
        if has_room && !explanation.is_empty() {
            lines.push(beside(example, explanation));
            continue;
        }
        let is_continued = lines.last().is_some_and(|line| line.ends_with('\\'));
        lines.push(format!("{}{example}", if is_continued { INDENT } else { "  " }));
        let below = wrap(explanation, COLUMNS - INDENT.len() - 2);
        lines.extend(below.iter().map(|part| format!("{INDENT}# {part}")));
    }
    lines.join("\n")
}

/// Breaks a text between words into lines of at most `width` characters.
fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < width => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

#[cfg(test)]
mod tests;
