//! The file name after an option that writes a report.
//!
//! If the name is forgotten, as in `--html *.wasm`, the option takes the next argument, and the report would replace an input.

use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};

/// The ends of the names of inputs, databases and backups. No report has such a name.
const OTHER_KINDS: [&str; 9] = [
    ".wasm", ".toml", ".csv", ".har", ".proto", ".wit", ".db", ".tgz", ".tar.gz",
];

pub(super) fn parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(refuse_other_kind)
}

fn refuse_other_kind(path: PathBuf) -> Result<PathBuf, String> {
    let name = path.to_string_lossy().to_lowercase();
    match OTHER_KINDS.iter().find(|kind| name.ends_with(**kind)) {
        Some(kind) if path.is_file() => Err(format!(
            "the report would replace this {kind} file; put the name of the report directly after the option"
        )),
        _ => Ok(path),
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, CommandFactory};

    use crate::cli::Cli;

    /// Returns the options of all commands that write a report to a file.
    fn report_options(command: &Command) -> Vec<Arg> {
        let names = ["html", "markdown", "junit", "json", "export", "save-baseline"];
        let is_report = |option: &&Arg| {
            option.get_long().is_some_and(|long| names.contains(&long))
                && option.get_value_names().is_some_and(|values| values[0] == "FILE")
        };
        let own = command.get_arguments().filter(is_report).cloned();
        own.chain(command.get_subcommands().flat_map(report_options))
            .collect()
    }

    #[test]
    fn no_report_replaces_a_file_of_another_kind() {
        let folder = tempfile::tempdir().unwrap();
        let cases = [
            ("app.wasm", false),
            ("Shop.TOML", false),
            ("queue.db", false),
            ("backup.tar.gz", false),
            ("report.html", true),
            ("summary", true),
        ];
        for (name, _) in cases {
            std::fs::write(folder.path().join(name), "content").unwrap();
        }

        let options = report_options(&Cli::command());
        assert!(options.len() > 10);
        for option in options {
            let alone =
                Command::new("cleave").arg(Arg::new("file").value_parser(option.get_value_parser().clone()));
            for (name, is_accepted) in cases {
                let parsed = alone
                    .clone()
                    .try_get_matches_from(["cleave".into(), folder.path().join(name)]);
                assert_eq!(parsed.is_ok(), is_accepted, "{} {name}", option.get_id());
            }
        }
    }
}
