//! The process of a load test: reads its progress and stops it.

use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use cleave_common::api_cpu;
use cleave_placement::NodeCommand;
use cleave_protocol::api::load_tests::{LoadProgress, LoadTest, LoadTestState, SECONDS_MAX};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio_util::sync::CancellationToken;

/// Maximum time for a stopped test to restore the placement and write its report.
const STOP_MAX: Duration = Duration::from_secs(30);
/// Longest message of a failed test, in bytes.
const ERROR_BYTES_MAX: usize = 4_000;
/// Beginnings of error messages that a page does not need.
const PREFIXES: [&str; 3] = ["cleave load: ", "cleave predict: ", "error: "];
/// Beginnings of lines with advice for people in a terminal.
const ADVICE: [&str; 3] = ["stopping; ", "Usage: ", "For more information"];

/// Runs `cleave` with these arguments and this standard input, and passes each change of its state to `update`.
/// `scenario_remedy` is added to an error that asks for a scenario. A test that stores no run writes the file `report`.
pub(super) async fn run(
    arguments: &[String],
    input: Option<String>,
    scenario_remedy: Option<&str>,
    report: &Path,
    stop: CancellationToken,
    update: impl Fn(&dyn Fn(&mut LoadTest)),
) {
    let outcome = match spawn(arguments) {
        Ok(mut child) => {
            let pipe = child.stdin.take();
            let writing = async {
                if let (Some(mut pipe), Some(input)) = (pipe, input) {
                    // Fails only if the process has ended, and its output says why.
                    let _ = pipe.write_all(input.as_bytes()).await;
                }
            };
            tokio::join!(writing, follow(child, stop, STOP_MAX, &update)).1
        }
        Err(error) => Err(format!("cannot start `cleave load`: {error}")),
    };
    let has_report = report.is_file();
    update(&|test| match &outcome {
        Ok((status, _)) if test.run.is_some() || has_report => {
            test.has_report = has_report;
            test.state = LoadTestState::Finished;
            test.exit_code = status.code();
        }
        Ok((status, message)) => {
            test.state = LoadTestState::Failed;
            test.exit_code = status.code();
            test.error = Some(match (message.is_empty(), status.success()) {
                (false, _) if message.contains("--scenario") => {
                    format!("{message}{}", scenario_remedy.unwrap_or_default())
                }
                (false, _) => message.clone(),
                (true, true) => "It was stopped before its first result.".to_owned(),
                (true, false) => "No request succeeded. See the failed traces.".to_owned(),
            });
        }
        Err(error) => {
            test.state = LoadTestState::Failed;
            test.error = Some(error.clone());
        }
    });
}

fn spawn(arguments: &[String]) -> std::io::Result<Child> {
    let program = NodeCommand::current_binary()?;
    Command::new(program.path)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
}

/// Waits until the process ends. Returns its status and the lines that are not progress. After `stop`, it has `stop_max`
/// to end; then it is killed.
pub(super) async fn follow(
    mut child: Child,
    stop: CancellationToken,
    stop_max: Duration,
    update: &impl Fn(&dyn Fn(&mut LoadTest)),
) -> Result<(ExitStatus, String), String> {
    let id = child.id();
    let overdue = async {
        stop.cancelled().await;
        interrupt(id);
        tokio::time::sleep(stop_max).await;
    };
    let ended = tokio::select! {
        ended = read_to_end(&mut child, update) => ended,
        () = overdue => Err("it did not stop in time and was killed; check the placement".to_owned()),
    };
    // Only a process that is about to be killed still has its id.
    record_cpu_time(&child);
    ended
}

fn record_cpu_time(child: &Child) {
    if let Some(pid) = child.id() {
        api_cpu::add_ended_load_test(pid);
    }
}

/// Reads the progress until the process ends.
async fn read_to_end(
    child: &mut Child,
    update: &impl Fn(&dyn Fn(&mut LoadTest)),
) -> Result<(ExitStatus, String), String> {
    let output = child.stderr.take().ok_or("its output cannot be read")?;
    let mut lines = BufReader::new(output).lines();
    let mut message = String::new();
    while let Some(line) = lines.next_line().await.map_err(|error| error.to_string())? {
        match serde_json::from_str::<LoadProgress>(&line) {
            Ok(progress) => update(&|test| apply(test, &progress)),
            Err(_) if ADVICE.iter().any(|start| line.starts_with(start)) => {}
            Err(_) if message.len() + line.len() < ERROR_BYTES_MAX => {
                if !message.is_empty() {
                    message.push('\n');
                }
                let mut bare = PREFIXES.iter().filter_map(|prefix| line.strip_prefix(prefix));
                message.push_str(bare.next().unwrap_or(&line));
            }
            Err(_) => {}
        }
    }
    record_cpu_time(child);
    let status = child.wait().await.map_err(|error| error.to_string())?;
    Ok((status, message))
}

pub(super) fn apply(test: &mut LoadTest, progress: &LoadProgress) {
    match progress {
        LoadProgress::Phase(phase) => test.phase.clone_from(phase),
        LoadProgress::Notice(notice) => test.notices.push(notice.clone()),
        LoadProgress::Second(second) => {
            if test.seconds.len() == SECONDS_MAX {
                test.seconds.remove(0);
            }
            test.seconds.push(second.clone());
        }
        LoadProgress::Stored(run) => test.run = Some(*run),
    }
}

/// Sends the signal of Ctrl-C, which ends the test with a report.
fn interrupt(id: Option<u32>) {
    if let Some(id) = id.and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())) {
        // Fails only if the process has ended.
        let _ = rustix::process::kill_process(id, rustix::process::Signal::INT);
    }
}
