//! Measures what a call over HTTP costs with the interpreter and the libraries of the recorded program.

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use cleave_common::shutdown_signals::ShutdownSignals;
use rustix::process::{Signal, kill_process_group};
use serde::Deserialize;
use tokio::process::Command;

use super::folder::attribute;
use super::log::Log;
use super::tracers::Language;
use super::{program, say};

/// Maximum time of a measurement, which usually takes 3 s.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
struct Measured {
    stack: String,
    /// Bytes, and the low and the high cost in ns.
    costs: Vec<[f64; 3]>,
}

/// Returns the costs as resource attributes in JSON, each with a comma after it.
pub(super) async fn measure(
    language: Language,
    log: &Log,
    tracers: &Path,
    root: &Path,
) -> Result<String, String> {
    say(&format!("measuring the cost of a call in {language}"));
    let mut interrupts = ShutdownSignals::listen().map_err(|error| error.to_string())?;
    let script = if language == Language::Python {
        "python/measure.py"
    } else {
        "node/measure.cjs"
    };
    let child = Command::new(&log.interpreters[&language])
        .arg(tracers.join(script))
        .args(log.libraries(language))
        .current_dir(root)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        // The script starts a server, which must end with it.
        .process_group(0)
        .spawn()
        .map_err(|error| error.to_string())?;
    let group = program::pid(&child);
    let output = tokio::select! {
        output = child.wait_with_output() => output.map_err(|error| error.to_string()),
        () = tokio::time::sleep(TIMEOUT) => Err(format!("no result within {TIMEOUT:?}")),
        () = interrupts.next() => Err("interrupted".to_owned()),
    };
    if let Some(group) = group {
        let _ = kill_process_group(group, Signal::KILL);
    }
    let output = output?;
    // The user's `sitecustomize.py` or libraries can print too.
    let mut lines = output.stdout.split(|byte| *byte == b'\n');
    let Some(Measured { stack, costs }) = lines.find_map(|line| serde_json::from_slice(line).ok()) else {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(errors
            .lines()
            .rfind(|line| line.contains("Error"))
            .map_or_else(|| output.status.to_string(), str::to_owned));
    };
    let costs = Vec::from_iter(
        costs
            .iter()
            .map(|[bytes, low, high]| format!("{bytes:.0}:{low:.0}:{high:.0}")),
    );
    Ok(attribute("record.call_stack", &stack) + &attribute("record.call_costs", &costs.join(",")))
}
