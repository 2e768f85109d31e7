//! `ProbeService`: puts probes into the files that the Node.js tracer sends.
//!
//! `require` cannot wait for a socket, and a process for each file would take too long. So the tracer writes the file
//! `NAME.source`, sends the line `NAME` through a named pipe, and waits until `NAME.result` exists. Both have JSON.

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::fs::DirBuilderExt as _;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use cleave_common::command_error::{Error, failed};
use serde_json::json;

use crate::Say;

/// The parser is recursive, and generated code has long chains of operators. Only the used part takes memory.
const STACK_BYTES: usize = 1 << 30;

/// Serves until it is dropped.
pub struct ProbeService {
    pub folder: PathBuf,
    /// Without a writer, the pipe would end after each request.
    _pipe: File,
}

impl ProbeService {
    /// Creates `folder`, which only this user can enter.
    pub fn start(folder: &Path, say: Say) -> Result<Self, Error> {
        Self::try_start(folder, say).map_err(|error| {
            failed!(
                "cannot create a named pipe in `{}`: {error}; put `mkfifo` on PATH, or set TMPDIR to another folder",
                folder.display()
            )
        })
    }

    fn try_start(folder: &Path, say: Say) -> io::Result<Self> {
        DirBuilder::new().mode(0o700).create(folder)?;
        let pipe = folder.join("requests");
        let status = Command::new("mkfifo").arg(&pipe).status()?;
        if !status.success() {
            return Err(io::Error::other(status.to_string()));
        }

        let served = pipe.clone();
        thread::Builder::new()
            .name("probes".into())
            .stack_size(STACK_BYTES)
            .spawn(move || {
                if let Err(error) = serve(&served) {
                    say(&format!("no further file of Node.js is instrumented: {error}"));
                }
            })?;
        Ok(Self {
            folder: folder.to_owned(),
            _pipe: File::options().write(true).open(pipe)?,
        })
    }
}

fn serve(pipe: &Path) -> io::Result<()> {
    for name in BufReader::new(File::open(pipe)?).lines() {
        let file = pipe.with_file_name(name?).with_extension("source");
        let result =
            instrument(&fs::read(&file)?).map_or_else(|error| json!({ "error": error }), |done| json!(done));

        // The result appears whole.
        fs::write(&file, result.to_string())?;
        fs::rename(&file, file.with_extension("result"))?;
    }
    Ok(())
}

fn instrument(request: &[u8]) -> Result<cleave_probes::Instrumented, String> {
    let source = serde_json::from_slice(request).map_err(|_| "it is not valid Unicode")?;
    catch_unwind(|| cleave_probes::instrument(&source))
        .map_err(|_| "the parser failed")?
        .map_err(|error| error.to_string())
}
