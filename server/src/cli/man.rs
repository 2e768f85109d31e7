//! `cleave man DIR`: writes a manual page for the program and for each command, with the texts of `--help`.
//!
//! Packages use it; no node is needed. Pages have no date, so that equal binaries write equal pages. `clap_mangen`
//! renders everything except the text below the options, which it would join into one paragraph.

use std::path::PathBuf;

use clap::{Args, Command};
use clap_mangen::Man;

use super::error::{Error, failed};
use super::help;
use super::output::write_file;

/// Arguments of `cleave man`.
#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave man ~/.local/share/man/man1    then `man cleave`, `man cleave-up`")]
pub(super) struct ManArgs {
    /// Output directory
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub(super) fn run(args: &ManArgs) -> Result<(), Error> {
    std::fs::create_dir_all(&args.directory).map_err(Error::writing(&args.directory))?;
    for (name, page) in pages()? {
        write_file(&args.directory.join(name), page)?;
    }
    Ok(())
}

/// Returns file names and contents.
fn pages() -> Result<Vec<(String, Vec<u8>)>, Error> {
    let mut program = help::command().disable_help_subcommand(true);
    program.build();
    let mut pages = Vec::new();
    add(&program, &mut pages).map_err(|error| failed!("cannot render a manual page: {error}"))?;
    Ok(pages)
}

/// Adds the page of a command and those of its subcommands.
fn add(command: &Command, pages: &mut Vec<(String, Vec<u8>)>) -> std::io::Result<()> {
    let man = Man::new(command.clone())
        .source(concat!("cleave ", env!("CARGO_PKG_VERSION")))
        .manual("Cleave");
    let mut page = Vec::new();
    man.render_title(&mut page)?;
    man.render_name_section(&mut page)?;
    man.render_synopsis_section(&mut page)?;
    man.render_description_section(&mut page)?;
    man.render_options_section(&mut page)?;
    let visible = |command: &&Command| !command.is_hide_set();
    let subcommands: Vec<&Command> = command.get_subcommands().filter(visible).collect();
    if !subcommands.is_empty() {
        man.render_subcommands_section(&mut page)?;
    }
    let after = command.get_after_long_help();
    page.extend(
        after
            .iter()
            .flat_map(|text| sections(&text.to_string()).into_bytes()),
    );
    pages.push((man.get_filename(), page));
    subcommands
        .into_iter()
        .try_for_each(|command| add(command, pages))
}

/// Converts the text below the options to roff. It keeps its lines, and a heading such as `EXAMPLES:` starts a section.
fn sections(text: &str) -> String {
    let mut page = String::from(".SH NOTES\n.nf\n");
    for line in text.lines() {
        page += &match line.split_once(':').filter(|(words, _)| is_heading(words)) {
            Some((words, "")) => format!(".SH {words}\n.nf\n"),
            Some((words, rest)) => format!(".SH {words}\n.nf\n{}\n", escaped(rest.trim_start())),
            None => escaped(line.strip_prefix("  ").unwrap_or(line)) + "\n",
        };
    }
    // A text that starts with a heading has no notes.
    page.replace(".SH NOTES\n.nf\n.SH ", ".SH ")
}

/// Returns true for section headings such as `EXAMPLES` or `EXIT CODES`.
fn is_heading(words: &str) -> bool {
    words.len() > 1 && !words.starts_with(' ') && words.chars().all(|c| c.is_ascii_uppercase() || c == ' ')
}

/// Escapes characters that are special in roff: backslashes, hyphens, quotes, and a dot at the start of a line.
fn escaped(line: &str) -> String {
    let text = line
        .replace('\\', "\\e")
        .replace('-', "\\-")
        .replace('\'', "\\(aq");
    if text.starts_with('.') { format!("\\&{text}") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_visible_command_has_a_page() {
        let pages = pages().unwrap();
        let names: Vec<_> = pages.iter().map(|(name, _)| name.as_str()).collect();
        for name in [
            "cleave.1",
            "cleave-up.1",
            "cleave-node-restart.1",
            "cleave-queue-retry.1",
            "cleave-completions.1",
        ] {
            assert!(names.contains(&name), "{name} is not in {names:?}");
        }
        for name in ["cleave-drain.1", "cleave-man.1", "cleave-help.1"] {
            assert!(!names.contains(&name), "{name}");
        }
    }

    #[test]
    fn examples_keep_their_lines() {
        let text = "Ends with Ctrl-C.\n\nEXAMPLES:\n  cleave up\n  .hidden \\ 'x'\n\nEXIT CODES: 0 ok";
        let expected = ".SH NOTES\n.nf\nEnds with Ctrl\\-C.\n\n.SH EXAMPLES\n.nf\ncleave up\n\\&.hidden \\e \\(aqx\\(aq\n\n\
                        .SH EXIT CODES\n.nf\n0 ok\n";
        assert_eq!(sections(text), expected);
        assert_eq!(sections("EXAMPLES:\n  a\n    b"), ".SH EXAMPLES\n.nf\na\n  b\n");
    }
}
