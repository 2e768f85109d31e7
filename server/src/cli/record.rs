//! `cleave record`: runs a Python or Node.js program with a tracer, and judges or rehearses the splits of its modules.
//!
//! Invariants: once the program has started, its exit code is that of the command, unless a baseline decides it. Only the
//! program and the answer write to standard output.
//!
//! Not here: the recording itself (`cleave-record`), and the estimates and verdicts (`cleave-load-predict`).

mod rehearsal;
mod report;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use cleave_load::reports::report::EXIT_WORSE_THAN_BASELINE;
use cleave_node::demo::DataDirectory;
use cleave_protocol::api::predictions::Prediction;
use cleave_record::baseline::Baseline;
use cleave_record::completion::{complete, regroup};
use cleave_record::folder::{self, Folder};
use cleave_record::log::Log;
use cleave_record::modules::Project;
use cleave_record::probes::ProbeService;
use cleave_record::program::Program;
use cleave_record::tracers::{self, Language};

use super::error::{Error, failed};
use super::output::eprint_line;
use super::report_path;
use super::run_multi_threaded;

const OUTPUT_DEFAULT: &str = "cleave-recording";
const DELAY_MAX: Duration = Duration::from_secs(10);
/// The exit codes of a program that SIGINT or SIGTERM has ended, as is usual for a server.
const EXIT_STOPPED: [u8; 2] = [130, 143];

/// Arguments of `cleave record`.
#[derive(Debug, Args)]
#[command(after_help = "\
You do not need to change the program or install a package. Send it requests or jobs and stop it with Ctrl-C, or record
its tests. Cleave then says which module is worth a service of its own. Without COMMAND, Cleave reports on the last
recording.

The recording contains names, timings, sizes and database statements, but no values. It keeps the newest 256 MiB.

EXAMPLES:
  cleave record -- python manage.py runserver
  cleave record --split billing               the work list of this split
  cleave record --split billing -- npm start  measure it
  cleave record --modules 'cart=app/*/cart*'  regroup the last recording
  cleave record --baseline boundaries.txt -- pytest

EXIT CODES: the program's own, or 128 + N if signal N ended it · 126 or 127 it cannot be started · 1 failed before
its start · 2 usage · 5 worse than the baseline")]
pub struct RecordArgs {
    /// Folders, files or patterns that are the modules [default: the features of the project]
    #[arg(long, value_name = "[NAME=]PATH,…", value_delimiter = ',')]
    modules: Vec<String>,

    /// Modules that become one service: list the work, or with COMMAND measure the added time
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', conflicts_with_all = ["baseline", "save_baseline", "open"])]
    split: Vec<String>,

    /// With --split: modules that both sides get a copy of
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', requires = "split")]
    shared: Vec<String>,

    /// With --split and COMMAND: delay of the network in each direction, such as `1ms`
    #[arg(long, value_name = "D", requires_all = ["split", "command"], value_parser = delay)]
    delay: Option<Duration>,

    /// Fail if modules make calls or use tables that this file does not list
    #[arg(long, value_name = "FILE", conflicts_with = "save_baseline")]
    baseline: Option<PathBuf>,

    /// Write the file for --baseline
    #[arg(long, value_name = "FILE", value_parser = report_path::parser())]
    save_baseline: Option<PathBuf>,

    /// Folder of the recording; a new one with requests replaces the earlier one
    #[arg(long, short, value_name = "DIR", default_value = OUTPUT_DEFAULT)]
    output: PathBuf,

    /// Afterwards show the recording in a browser, until Ctrl-C
    #[arg(long)]
    open: bool,

    /// Also write the report as one HTML page
    #[arg(long, value_name = "FILE", value_parser = report_path::parser())]
    html: Option<PathBuf>,

    /// Print the whole report, instead of one screen
    #[arg(long)]
    details: bool,

    /// Print JSON, for scripts; the output of the program then goes to standard error
    #[arg(long)]
    json: bool,

    /// The program and its arguments
    #[arg(value_name = "COMMAND", trailing_var_arg = true)]
    command: Vec<OsString>,
}

fn delay(text: &str) -> Result<Duration, String> {
    let delay = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if delay > DELAY_MAX {
        return Err(format!("it must be at most {DELAY_MAX:?}"));
    }
    Ok(delay)
}

/// Runs the command.
pub(super) fn run(args: &RecordArgs) -> ExitCode {
    let Ok(temporary) = DataDirectory::open(None) else {
        say("cannot create a temporary directory; set TMPDIR to a writable one");
        return ExitCode::FAILURE;
    };
    run_multi_threaded(async {
        let recorded = Box::pin(record(args, temporary.path())).await;
        ExitCode::from(recorded.unwrap_or_else(|error| {
            say(&error.to_string());
            error.exit_code()
        }))
    })
}

/// Returns the exit code of the command.
async fn record(args: &RecordArgs, temporary: &Path) -> Result<u8, Error> {
    let baseline = args.baseline.as_deref().map(Baseline::read).transpose()?;
    let answer = async |prediction: Prediction| {
        report::answer(args, &prediction, baseline.as_ref())?;
        if args.open {
            report::serve(&args.output, temporary.join("data")).await?;
        }
        Ok::<_, Error>(())
    };
    if args.command.is_empty() {
        return answer(last_recording(args)?).await.map(|()| 0);
    }

    let mut project = Project::find(&args.modules)?;
    if !args.split.is_empty() {
        return rehearsal::run(args, project, temporary).await;
    }

    let mut folder = Folder::open(&args.output, say)?;
    let mut log = Log::create(&folder.path, say)?;
    let probes = ProbeService::start(&temporary.join("probes"), say)?;
    let variables = tracers::install(temporary, &project, &folder.path, &probes, None)?;
    let program = Program::start(&args.command, variables, args.json)?;
    let code = program.wait(|| {
        log.read(&project);
        folder.limit_size();
    });
    let code = code.await?;

    let mut interrupted_code = None;
    let outcome = async {
        let summary = log.summary(folder::requests(&folder.path), folder.deleted);
        log.check_seen(&project, summary.seen, code)?;
        // In a baseline without a version, a dispatcher is the caller of the views.
        let is_compatible = baseline.as_ref().is_none_or(|baseline| baseline.has_version);
        folder.resolve_dispatchers(is_compatible && log.interpreters.contains_key(&Language::Node))?;
        complete(&folder, summary, &log, &mut project, temporary, say).await?;
        interrupted_code = cleave_common::shutdown_signals::exit_code();
        let prediction = report::predict(args, &folder.path)?;
        folder.replace_earlier()?;
        answer(prediction).await
    };
    let is_for_baseline = baseline.is_some() || args.save_baseline.is_some();
    let code = if is_for_baseline && EXIT_STOPPED.contains(&code) { 0 } else { code };
    let Err(error) = outcome.await else {
        return Ok(interrupted_code.unwrap_or(code));
    };

    say(&error.to_string());
    Ok(match code {
        0 if baseline.is_some() => EXIT_WORSE_THAN_BASELINE,
        0 if args.save_baseline.is_some() => error.exit_code(),
        code => code,
    })
}

/// Predicts from the recording that the folder has. `--modules` regroups it for good.
fn last_recording(args: &RecordArgs) -> Result<Prediction, Error> {
    let recording = &args.output;
    if folder::files(recording).is_empty() {
        return Err(failed!(
            "`{}` has no recording; make one with `cleave record -- COMMAND`, or name its folder with --output",
            recording.display()
        ));
    }

    if !args.modules.is_empty() {
        regroup(recording, &args.modules)?;
        say("the recording keeps these modules, until --modules names others or you record again");
    }
    report::predict(args, recording)
}

/// Writes to standard error, which the program shares.
fn say(text: &str) {
    if !text.is_empty() {
        eprint_line(&format!("cleave record: {text}"));
    }
}
