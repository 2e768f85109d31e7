//! The process of a load test: reads its progress and stops it.

use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::{Duration, Instant};

use cleave_common::api_cpu;
use cleave_load::experiments::job::{self, Job};
use cleave_placement::NodeCommand;
use cleave_protocol::api::load_tests::{LoadFailure, LoadProgress, LoadTestState};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::progress::Progress;

/// Maximum time for a stopped test to end its lease and write its report.
const STOP_MAX: Duration = Duration::from_secs(30);
/// Longest message of a failed test.
const ERROR_CHARS_MAX: usize = 4_000;

/// The process that runs a job, and reports its progress as JSON.
pub(super) struct LoadProcess {
    pub(super) job: Job,
    /// The file with its report, if it writes one.
    pub(super) report: PathBuf,
    /// For the map's traffic, the number of running experiments.
    pub(super) pauses_for: Option<watch::Receiver<usize>>,
}

/// How a process has ended.
#[derive(Debug)]
pub(super) struct Exit {
    status: ExitStatus,
    failure: Option<LoadFailure>,
}

impl LoadProcess {
    /// Runs the command, and passes each change of its state to `update`.
    pub(super) async fn run(mut self, stop: CancellationToken, update: impl Fn(&dyn Fn(&mut Progress))) {
        let outcome = match self.pauses_for.take() {
            Some(experiments) => self.run_between(experiments, &stop, &update).await,
            None => Some(self.run_once(stop, &update).await),
        };

        let has_report = self.report.is_file();
        update(&|Progress { test, .. }| {
            test.has_report = has_report;
            test.error = match &outcome {
                None => None,
                Some(Err(error)) => Some(error.clone()),
                Some(Ok(exit)) => {
                    test.exit_code = exit.status.code();
                    test.needs_scenario = exit
                        .failure
                        .as_ref()
                        .is_some_and(|failure| failure.needs_scenario);
                    // A comparison stores its costs early, and can still fail afterwards.
                    let is_broken =
                        exit.failure.is_some() || (exit.status.code().is_none() && !test.is_traffic);
                    match (test.run.is_some() || has_report, test.is_stopped) {
                        // Whatever fails after a stop is a consequence of it.
                        (false, true) => Some("The test was stopped before it had a result.".to_owned()),
                        (has_result, _) => (is_broken || !has_result).then(|| exit.describe()),
                    }
                }
            };
            test.state = if test.error.is_some() {
                LoadTestState::Failed
            } else {
                LoadTestState::Finished
            };
        });
    }

    /// Stops the command for each experiment, and starts it again afterwards. Returns `None` if `stop` came meanwhile.
    async fn run_between(
        &self,
        mut experiments: watch::Receiver<usize>,
        stop: &CancellationToken,
        update: &impl Fn(&dyn Fn(&mut Progress)),
    ) -> Option<Result<Exit, String>> {
        loop {
            let idle = stop.run_until_cancelled(experiments.wait_for(|count| *count == 0));
            drop(idle.await?.ok()?);

            let pause = stop.child_token();
            let mut running = std::pin::pin!(self.run_once(pause.clone(), update));
            tokio::select! {
                outcome = &mut running => return Some(outcome),
                _ = experiments.wait_for(|count| *count > 0) => pause.cancel(),
            }
            // Traffic has no result.
            let _ = running.await;
        }
    }

    async fn run_once(
        &self,
        stop: CancellationToken,
        update: &impl Fn(&dyn Fn(&mut Progress)),
    ) -> Result<Exit, String> {
        // JSON has no form for a path that is not UTF-8.
        let job =
            serde_json::to_vec(&self.job).map_err(|error| format!("cannot describe the test: {error}"))?;
        let mut child = spawn().map_err(|error| format!("cannot start `cleave load`: {error}"))?;
        let pipe = child.stdin.take();
        let writing = async {
            if let Some(mut pipe) = pipe {
                // Fails only if the process has ended, and its result says why.
                let _ = pipe.write_all(&job).await;
            }
        };
        tokio::join!(writing, follow(child, stop, STOP_MAX, update)).1
    }
}

impl Exit {
    /// Says why there is no report.
    fn describe(&self) -> String {
        match &self.failure {
            Some(failure) => failure.message.chars().take(ERROR_CHARS_MAX).collect(),
            None => format!("The load generator ended before its report ({}).", self.status),
        }
    }
}

fn spawn() -> std::io::Result<Child> {
    let program = NodeCommand::current_binary()?;
    Command::new(program.path)
        .args(job::COMMAND)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
}

/// Waits until the process ends. After `stop`, it has `stop_max` to end; then it is killed.
pub(super) async fn follow(
    mut child: Child,
    stop: CancellationToken,
    stop_max: Duration,
    update: &impl Fn(&dyn Fn(&mut Progress)),
) -> Result<Exit, String> {
    let id = child.id();
    let overdue = async {
        stop.cancelled().await;
        interrupt(id);
        tokio::time::sleep(stop_max).await;
    };
    let ended = tokio::select! {
        ended = read_to_end(&mut child, update) => ended,
        () = overdue => Err("it did not stop in time and was killed".to_owned()),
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
async fn read_to_end(child: &mut Child, update: &impl Fn(&dyn Fn(&mut Progress))) -> Result<Exit, String> {
    let output = child.stderr.take().ok_or("its output cannot be read")?;
    let mut lines = BufReader::new(output).lines();
    let mut failure = None;
    while let Some(line) = lines.next_line().await.map_err(|error| error.to_string())? {
        match serde_json::from_str::<LoadProgress>(&line) {
            Ok(LoadProgress::Failed(reason)) => failure = Some(reason),
            Ok(progress) => update(&|known| known.apply(&progress, Instant::now())),
            // The other lines are for people in a terminal.
            Err(_) => {}
        }
    }

    record_cpu_time(child);
    let status = child.wait().await.map_err(|error| error.to_string())?;
    Ok(Exit { status, failure })
}

/// Sends the signal of Ctrl-C, which ends the test with a report.
fn interrupt(id: Option<u32>) {
    if let Some(id) = id.and_then(|id| rustix::process::Pid::from_raw(id.cast_signed())) {
        // Fails only if the process has ended.
        let _ = rustix::process::kill_process(id, rustix::process::Signal::INT);
    }
}
