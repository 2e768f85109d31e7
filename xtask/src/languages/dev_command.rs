//! `DevCommand`: runs `cleave dev`, waits for its output, and measures how long a saved change takes until it serves.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::command::{self, ChildGuard};
use crate::project::read_text;

/// Maximum time without a line of output, as during an installation.
const SILENCE_MAX: Duration = Duration::from_secs(600);
/// Lines that can wait to be read. Under load, `cleave dev` prints some each second, and must not block.
const LINES_MAX: usize = 100_000;

/// `cleave dev` in the directory of a project. It ends when this is dropped.
pub(super) struct DevCommand {
    _process: ChildGuard,
    output: Receiver<String>,
}

impl DevCommand {
    pub(super) fn start(
        binary: &Path,
        project: &Path,
        arguments: &[&str],
        environment: &[(String, String)],
    ) -> Result<Self> {
        // The command continues after a failed build, so errors must be in the stream that is read.
        let mut command = command::program("sh");
        command
            .args(["-c", "exec \"$0\" dev \"$@\" 2>&1"])
            .arg(binary)
            .args(arguments)
            .current_dir(project)
            .envs(environment.iter().cloned())
            .stdout(Stdio::piped());
        let mut process = ChildGuard::start(&mut command)?;
        let output = process
            .0
            .stdout
            .take()
            .context("read the output of `cleave dev`")?;

        let (sender, lines) = mpsc::sync_channel(LINES_MAX);
        std::thread::spawn(move || {
            BufReader::new(output)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        Ok(Self {
            _process: process,
            output: lines,
        })
    }

    /// Changes the greeting in a file. Returns the time until the new version serves.
    pub(super) fn measure_edit(mut self, file: &Path) -> Result<Duration> {
        let first = self.next_version()?;
        let text = read_text(file)?;
        ensure!(
            text.contains("Hello"),
            "{} has no greeting to change",
            file.display()
        );
        let began = Instant::now();
        fs::write(file, text.replace("Hello", "Hello again"))
            .with_context(|| format!("change {}", file.display()))?;
        while self.next_version()? == first {}
        Ok(began.elapsed())
    }

    /// Waits until a version serves, and returns its name.
    fn next_version(&mut self) -> Result<String> {
        self.word_after(" serves version ")
    }

    /// Waits for a line with this text, and returns the word that follows it.
    pub(super) fn word_after(&mut self, text: &str) -> Result<String> {
        let mut lines = Vec::new();
        while let Ok(line) = self.output.recv_timeout(SILENCE_MAX) {
            if let Some((_, rest)) = line.split_once(text) {
                return Ok(rest.split(' ').next().unwrap_or_default().to_owned());
            }
            let has_failed = line == "waiting for a change";
            lines.push(line);
            if has_failed {
                break;
            }
        }
        bail!("`cleave dev` did not print `{text}`:\n{}", lines.join("\n"))
    }
}
