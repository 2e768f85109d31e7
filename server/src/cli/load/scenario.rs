//! `cleave load scenario`: converts a recording of requests into a scenario.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use cleave_common::{file_head, text};
use cleave_load_model::scenario::convert::{Converted, convert};
use cleave_protocol::file_kind::FileKind;
use cleave_protocol::format::shell_word;

use crate::cli::error::{Error, usage};
use crate::cli::input;
use crate::cli::output;
use crate::cli::output::eprint_line;

/// Largest recording. A HAR file has the content of all pictures and scripts.
const RECORDING_BYTES_MAX: u64 = 256 << 20;

/// Arguments of `cleave load scenario`.
#[derive(Debug, Args)]
#[command(after_help = "\
EXAMPLES:
  cleave load scenario --from session.har --output scenario.toml
  cleave load scenario --from requests.sh > scenario.toml

To record a HAR file, open the network tab of the browser's developer tools, use the application, and export the
requests, in Chrome with sensitive data. Static files and other hosts are left out. A value that an earlier response
contained becomes a capture, a login becomes the setup, and secrets are read from environment variables.")]
pub(super) struct ScenarioArgs {
    /// HAR file of Chrome, Firefox or Safari, or a file of `curl` commands; `-` is standard input
    #[arg(long, value_name = "FILE")]
    from: PathBuf,

    /// Host of the application, with or without its port [default: the one with the most requests]
    #[arg(long, value_name = "HOST")]
    host: Option<String>,

    /// New file for the scenario [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl ScenarioArgs {
    pub(super) fn run(&self) -> Result<(), Error> {
        let file = self.from.display();
        let is_piped = self.from == Path::new("-");
        let (head, recording) = file_head::peek(input::open(&self.from)?)
            .map_err(|error| usage!("cannot read the recording `{file}`: {error}"))?;
        let explain = |error| match FileKind::Recording.mismatch(&head) {
            Some(wrong) => usage!("`{file}`: {wrong}"),
            None => error,
        };

        let text = text::read(recording, RECORDING_BYTES_MAX)
            .map_err(|error| explain(usage!("cannot read the recording `{file}`: {error}")))?;
        let name = self
            .from
            .file_stem()
            .filter(|_| !is_piped)
            .map_or_else(|| "recorded".into(), |stem| stem.to_string_lossy());
        let converted = convert(&text, &name, self.host.as_deref())
            .map_err(|problem| explain(usage!("`{file}`: {problem}")))?;
        match &self.output {
            Some(path) => write_new(path, &converted.toml)?,
            None => output::print(&converted.toml)?,
        }
        self.describe(&converted);
        Ok(())
    }

    /// Prints what was left out, and the command that runs the scenario.
    fn describe(&self, converted: &Converted) {
        converted.notes.iter().for_each(|note| eprint_line(note));
        let file = self
            .output
            .as_ref()
            .map_or_else(|| "FILE".into(), |path| path.to_string_lossy());
        let variables: String = converted
            .environment
            .iter()
            .map(|name| format!("{name}=… "))
            .collect();
        let target = if converted.origin.contains('$') { "URL" } else { &converted.origin };
        eprint_line(&format!(
            "read the scenario, then try it; without --once, this is a load test:\n  {variables}cleave load --scenario {} --target {} --once",
            shell_word(&file),
            shell_word(target)
        ));
    }
}

/// Writes a file that does not exist yet, because a user edits a scenario after its conversion.
fn write_new(path: &Path, text: &str) -> Result<(), Error> {
    let written = File::create_new(path).and_then(|mut file| {
        // A part of a scenario can be valid, and would block the next conversion.
        file.write_all(text.as_bytes())
            .inspect_err(|_| drop(std::fs::remove_file(path)))
    });
    written.map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => usage!("`{}` exists; delete it, or choose another name", path.display()),
        _ => Error::writing(path)(error),
    })
}
