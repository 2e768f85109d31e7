//! `DevCommand`: measures how long a saved change takes until `cleave dev` serves it.

use std::fs;
use std::io::{BufRead as _, BufReader, Lines};
use std::path::Path;
use std::process::{ChildStdout, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};

use crate::command::{self, ChildGuard};

/// `cleave dev` in the directory of a project. It ends when this is dropped.
pub(super) struct DevCommand {
    _process: ChildGuard,
    output: Lines<BufReader<ChildStdout>>,
}

impl DevCommand {
    /// Starts the command. It deploys to the node whose API has this URL.
    pub(super) fn start(
        binary: &Path,
        project: &Path,
        server: &str,
        environment: &[(String, String)],
    ) -> Result<Self> {
        // The command continues after a failed build, so errors must be in the stream that is read.
        let mut command = command::program("sh");
        command
            .args(["-c", "exec \"$0\" dev --server \"$1\" 2>&1"])
            .arg(binary)
            .arg(server)
            .current_dir(project)
            .envs(environment.iter().cloned())
            .stdout(Stdio::piped());
        let mut process = ChildGuard::start(&mut command)?;
        let output = process
            .0
            .stdout
            .take()
            .context("read the output of `cleave dev`")?;
        Ok(Self {
            _process: process,
            output: BufReader::new(output).lines(),
        })
    }

    /// Changes the greeting in a file. Returns the time until the new version serves.
    pub(super) fn measure_edit(mut self, file: &Path) -> Result<Duration> {
        let first = self.next_version()?;
        let text = fs::read_to_string(file).with_context(|| format!("read {}", file.display()))?;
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
        let mut lines = Vec::new();
        for line in &mut self.output {
            let line = line.context("read the output of `cleave dev`")?;
            if let Some((_, served)) = line.split_once(" serves version ") {
                return Ok(served.split(' ').next().unwrap_or_default().to_owned());
            }
            let has_failed = line == "waiting for a change";
            lines.push(line);
            if has_failed {
                break;
            }
        }
        bail!("`cleave dev` serves no version:\n{}", lines.join("\n"))
    }
}
