//! Reads a scenario, with the files and environment variables that it names.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use cleave_common::{environment, text};
use cleave_config::CONFIG_BYTES_MAX;
use cleave_load_model::scenario::{Inputs, Problems, Scenario};
use cleave_protocol::file_kind::FileKind;
use cleave_protocol::{InvalidInput, invalid};

use crate::cli::input::{read_text, wrong_file};

/// Largest CSV file or body of a scenario.
const INPUT_BYTES_MAX: u64 = 16 << 20;

/// Reads a scenario file.
pub(super) fn read_scenario(path: &Path) -> Result<Scenario, InvalidInput> {
    parse_file(path).map_err(|error| wrong_file(path, FileKind::Scenario).unwrap_or(error))
}

fn parse_file(path: &Path) -> Result<Scenario, InvalidInput> {
    let text = read_text(path, CONFIG_BYTES_MAX)
        .map_err(|error| invalid!("cannot read the scenario `{}`: {error}", path.display()))?;
    let folder = Folder(path.parent().unwrap_or(path));
    let mut scenario = Scenario::parse_with(&text, &folder)
        .map_err(|problems| describe(&format!("`{}`", path.display()), &text, problems))?;
    scenario.file_name = path.file_name().map(|name| name.to_string_lossy().into_owned());
    Ok(scenario)
}

/// Parses a scenario from another person. It gets no files and no environment.
pub(super) fn parse_untrusted(text: &str) -> Result<Scenario, InvalidInput> {
    let text = text::read(text.as_bytes(), CONFIG_BYTES_MAX)
        .map_err(|error| invalid!("cannot read the scenario: {error}"))?;
    Scenario::parse(&text).map_err(|problems| match FileKind::Scenario.mismatch(text.as_bytes()) {
        Some(wrong) => invalid!("{wrong}"),
        None => describe("the scenario", &text, problems),
    })
}

fn describe(name: &str, text: &str, mut problems: Problems) -> InvalidInput {
    let lines: Vec<&str> = text.lines().collect();
    for problem in &mut problems.0 {
        let line = lines.get(problem.line.saturating_sub(1));
        if let Some(hint) = line.and_then(|line| text::lookalike(line)) {
            problem.reason.push_str(&format!("; {hint}"));
        }
    }
    invalid!("{name}:\n{problems}")
}

/// The folder of a scenario, to which its names of files are relative.
struct Folder<'p>(&'p Path);

impl Inputs for Folder<'_> {
    fn bytes(&self, file: &str) -> Result<Vec<u8>, InvalidInput> {
        let mut bytes = Vec::new();
        File::open(self.0.join(file))
            .and_then(|file| file.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes))
            .map_err(|error| format!("{error}; the name is relative to the folder of the scenario"))?;
        if bytes.len() as u64 <= INPUT_BYTES_MAX {
            Ok(bytes)
        } else {
            Err(invalid!(
                "it has more than {} MiB; use a smaller file",
                INPUT_BYTES_MAX >> 20
            ))
        }
    }

    fn text(&self, file: &str) -> Result<String, InvalidInput> {
        let bytes = self.bytes(file)?;
        if bytes.starts_with(b"PK\x03\x04") {
            return Err("it is a workbook or an archive; save the sheet as CSV".into());
        }
        text::decode(&bytes).map_err(|error| invalid!("{error}; in Excel, choose the type `CSV UTF-8`"))
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.join(file)
    }

    fn environment(&self, name: &str) -> Result<String, InvalidInput> {
        environment::read(name)
    }
}
