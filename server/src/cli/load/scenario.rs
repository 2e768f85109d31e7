//! `cleave load scenario`: converts a recording, or the requests that a node proposes, into a scenario.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use cleave_common::{file_head, text};
use cleave_load::node::api::Api;
use cleave_load_model::scenario::convert::{Converted, convert};
use cleave_load_model::scenario::printable;
use cleave_protocol::api::load_requests::{Proposal, ProposalSource};
use cleave_protocol::file_kind::FileKind;
use cleave_protocol::format::shell_word;

use crate::cli::client;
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
    /// HAR file of Chrome, Firefox or Safari, or a file of `curl` commands; `-` is standard input [default: the
    /// requests that the node proposes]
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,

    /// The node's address [default: CLEAVE_SERVER, or this project's node]
    #[arg(long, value_name = "URL", default_value = client::default_server(), hide_default_value = true, value_parser = client::server, conflicts_with = "from")]
    server: String,

    /// Host of the application, with or without its port [default: the one with the most requests]
    #[arg(long, value_name = "HOST", requires = "from")]
    host: Option<String>,

    /// New file for the scenario [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl ScenarioArgs {
    pub(super) async fn run(&self) -> Result<(), Error> {
        match &self.from {
            Some(from) => self.convert_file(from),
            None => self.write_proposals().await,
        }
    }

    /// Writes what the node has served lately, or else examples.
    async fn write_proposals(&self) -> Result<(), Error> {
        let mut proposals = Api::new(&client::for_server(&self.server)).proposals(&[]).await?;
        let is_recent =
            |proposal: &Proposal| matches!(proposal.source, ProposalSource::Served | ProposalSource::Called);
        if proposals.iter().any(is_recent) {
            proposals.retain(is_recent);
        }
        if proposals.is_empty() {
            return Err(usage!(
                "the node has nothing to call; deploy a handler, or name a recording with --from"
            ));
        }

        let lines: Result<Vec<_>, _> = proposals
            .iter()
            .map(|proposal| proposal.request.parse())
            .collect();
        self.write(&printable::of_requests(&lines?))?;
        eprint_line("delete the operations that must not be repeated; then pass the file with --scenario");
        Ok(())
    }

    fn write(&self, scenario: &str) -> Result<(), Error> {
        match &self.output {
            Some(path) => write_new(path, scenario),
            None => output::print(scenario),
        }
    }

    fn convert_file(&self, from: &Path) -> Result<(), Error> {
        let file = from.display();
        let is_piped = from == Path::new("-");
        let (head, recording) = file_head::peek(input::open(from)?)
            .map_err(|error| usage!("cannot read the recording `{file}`: {error}"))?;
        let explain = |error| match FileKind::Recording.mismatch(&head) {
            Some(wrong) => usage!("`{file}`: {wrong}"),
            None => error,
        };

        let text = text::read(recording, RECORDING_BYTES_MAX)
            .map_err(|error| explain(usage!("cannot read the recording `{file}`: {error}")))?;
        let name = from
            .file_stem()
            .filter(|_| !is_piped)
            .map_or_else(|| "recorded".into(), |stem| stem.to_string_lossy());
        let converted = convert(&text, &name, self.host.as_deref())
            .map_err(|problem| explain(usage!("`{file}`: {problem}")))?;
        self.write(&converted.toml)?;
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
